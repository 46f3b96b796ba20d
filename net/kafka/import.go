package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/importwire"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

// This file has the broker's side of importing topics from a Kafka cluster. The importer adds a tagged field to
// standard Kafka requests; package importwire defines it.

// importTag returns the value of the tagged field importwire.Tag, if tags has it.
func importTag(tags *kmsg.Tags) (value []byte, found bool) {
	return importwire.FindTag(tags, importwire.Tag)
}

// requestedImport returns the import setting that the tagged fields of a topic in CreateTopics ask for. It is zero for
// an ordinary topic.
func requestedImport(tags *kmsg.Tags) (metadata.Import, refusal) {
	value, found := importTag(tags)
	if !found {
		return metadata.Import{}, refusal{}
	}
	source, err := importwire.ParseSource(value)
	if err != nil {
		return metadata.Import{}, refuse(importwire.ErrMalformed, "%v", err)
	}
	return metadata.Import{State: importwire.Copying, Source: source}, refusal{}
}

// describeImport adds the status of an import to the response, if the request asks for it.
func describeImport(
	c *api.Call, asked *kmsg.DescribeConfigsRequestResource, out *kmsg.DescribeConfigsResponseResource,
) {
	if _, found := importwire.FindTag(&asked.UnknownTags, importwire.GroupsTag); found {
		describeNativeGroups(c, out)
	}
	if _, found := importTag(&asked.UnknownTags); !found {
		return
	}
	status := importwire.Status{Enabled: true}
	if out.ErrorCode == 0 && asked.ResourceType == kmsg.ConfigResourceTypeTopic {
		if t, _ := c.Topic(asked.ResourceName); t != nil {
			status.State, status.Source = t.Settings.Import.State, t.Settings.Import.Source
		}
	}
	out.UnknownTags.Set(importwire.Tag, status.Append(nil))
	out.UnknownTags.Set(importwire.SparseTag, nil)
}

// describeNativeGroups adds a tagged field with the names of the topic's native consumer groups that the caller may
// see. No standard Kafka request lists native groups.
func describeNativeGroups(c *api.Call, out *kmsg.DescribeConfigsResponseResource) {
	if out.ErrorCode != 0 || out.ResourceType != kmsg.ConfigResourceTypeTopic {
		return
	}
	if !c.View.Writable {
		out.ErrorCode = api.ErrNotController
		return
	}
	ctx, cancel := context.WithTimeout(c.Context, slowOperationTimeout)
	defer cancel()
	stats, err := c.View.Engine.Stats(ctx, coord.Query{Groups: true, Topic: out.ResourceName})
	if err != nil {
		out.ErrorCode, out.ErrorMessage = api.ErrNotController, new(err.Error())
		return
	}
	var names []byte
	for i := range stats.Coord.Groups {
		g := &stats.Coord.Groups[i]
		if c.Session.Allowed(access.Need{Action: access.DescribeGroup, Topic: g.Topic, Group: g.Name}) {
			names = append(append(names, g.Name...), '\n')
		}
	}
	out.UnknownTags.Set(importwire.GroupsTag, names)
}

// finishImport marks the import in a topic's settings as finished. It refuses a topic that was not created by an
// import.
func finishImport(s *metadata.TopicSettings) refusal {
	if !s.Import.Imported() {
		return refuse(importwire.ErrNotCopying, "the topic was not created by an import, so there is none to finish")
	}
	s.Import.State = importwire.Finished
	return refusal{}
}

// decodeImportEntry sets b.Import from the batch's tagged field, or returns why the entry is refused. The shard checks
// the offset and the topic's state.
func (b *producedBatch) decodeImportEntry(c *api.Call) (code int16, text string) {
	entry, err := importwire.ParseEntry(b.importEntry)
	b.importEntry = nil
	switch {
	case !c.May(access.Need{Action: access.ManageTopic, Topic: b.topic}):
		return api.ErrTopicAuthorizationFailed, "an import needs the grants publish and admin for the topic"
	case err != nil:
		return importwire.ErrMalformed, err.Error()
	case entry.Gap > 0 && len(b.records) > 0:
		return importwire.ErrMalformed, "the import entry has both a gap and records: send them as two entries"
	}
	b.Import = port.Import{First: uint64(entry.Offset) + 1, TimeMs: uint64(max(entry.TimeMs, 0)), Gap: entry.Gap}
	return 0, ""
}
