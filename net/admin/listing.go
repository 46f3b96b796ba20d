package admin

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/protocol"
)

// listPage returns the result of a STATS request that lists topics or consumer groups.
func listPage(
	ctx context.Context, src Source, q protocol.Stats, visible func(topic, group string) bool,
) ([]byte, error) {
	follows := func(topic, group string) bool {
		return cmp.Or(cmp.Compare(topic, q.AfterTopic), cmp.Compare(group, q.AfterGroup)) > 0
	}
	snap, err := Listing(ctx, src, coord.Query{
		Topics: q.List == protocol.ListTopics, Groups: q.List == protocol.ListGroups, Topic: q.Topic, Group: q.Group,
		OmitGroupParts: true,
		Filter: &coord.Filter{Keep: func(topic, group string) bool {
			return follows(topic, group) && visible(topic, group)
		}},
	})
	if err != nil {
		return nil, err
	}
	page := stat.Listing{Spread: snap.Placement.Spans(q.Topic)}
	for _, t := range snap.Topics() {
		if t.State != "deleting" {
			page.Topics = append(page.Topics, t.Summary())
		}
	}
	for _, g := range snap.Groups() {
		if g.State != "deleting" {
			page.Groups = append(page.Groups, g.Summary())
		}
	}
	slices.SortFunc(page.Topics, func(a, b stat.TopicSummary) int { return cmp.Compare(a.Name, b.Name) })
	slices.SortFunc(page.Groups, func(a, b stat.GroupSummary) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Group, b.Group))
	})
	page.More = len(page.Topics)+len(page.Groups) > stat.MaxListed
	page.Topics = page.Topics[:min(len(page.Topics), stat.MaxListed)]
	page.Groups = page.Groups[:min(len(page.Groups), stat.MaxListed)]
	return json.Marshal(page)
}

// listKafkaGroups returns the result of a STATS request that lists the Kafka groups of a topic.
func listKafkaGroups(
	ctx context.Context, src Source, topic string, visible func(topic, group string) bool,
) ([]byte, error) {
	noNativeGroups := &coord.Filter{Keep: func(_, _ string) bool { return false }}
	snap, err := Listing(ctx, src, coord.Query{Groups: true, Topic: topic, Filter: noNativeGroups})
	if err != nil {
		return nil, err
	}
	wanted := &coord.Filter{Keep: func(read, group string) bool { return read == topic && visible(read, group) }}
	return json.Marshal(stat.Listing{
		KafkaGroups: withVisibleKafkaGroups(snap, wanted).Kafka, Spread: snap.Placement.Spans(topic),
	})
}
