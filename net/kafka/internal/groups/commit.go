package groups

import (
	"cmp"
	"maps"
	"slices"
	"time"
	"unicode/utf16"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/importwire"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/net/kafka/internal/membership"
)

// authorize returns 0 if the caller may perform the given action on a group's offsets in a topic. Otherwise it returns
// GROUP_AUTHORIZATION_FAILED if the caller may read the topic, and TOPIC_AUTHORIZATION_FAILED if not.
func authorize(c *api.Call, action access.Action, group, topic string) int16 {
	switch {
	case c.May(access.Need{Action: action, Topic: topic, Group: group}):
		return 0
	case c.Session.Allowed(access.Need{Action: access.Read, Topic: topic}):
		return api.ErrGroupAuthorizationFailed
	}
	return api.ErrTopicAuthorizationFailed
}

// locatePartition returns the partition of topic with the given index, or an error code. The parameter code is the
// error from looking up the topic. If it is not 0, locatePartition returns it.
func locatePartition(topic *port.Topic, code int16, index int32) (partition, int16) {
	if code != 0 {
		return partition{}, code
	}
	p, exists := partitionOf(topic, index)
	if !exists {
		return p, api.ErrUnknownTopicOrPartition
	}
	return p, 0
}

func (co *Coordinator) offsetCommit(c *api.Call, req *kmsg.OffsetCommitRequest) kmsg.Response {
	resp, commits := kmsg.NewPtrOffsetCommitResponse(), map[partition]committedOffset{}
	t, refused := co.termForGroup(c, req.Group)
	var reset []string // the topics in which the commit is an administrator's reset
	var located []*kmsg.OffsetCommitResponseTopicPartition
	for _, rt := range req.Topics {
		action := access.Join
		if req.Generation < 0 && c.Session.Allowed(access.Need{Action: access.ManageGroup, Topic: rt.Topic, Group: req.Group}) {
			action = access.ManageGroup // an administrator resets the group
			reset = append(reset, rt.Topic)
		}
		denied := authorize(c, action, req.Group, rt.Topic)
		topic, missing := c.Topic(rt.Topic)
		out := make([]kmsg.OffsetCommitResponseTopicPartition, len(rt.Partitions))
		for i, rp := range rt.Partitions {
			p, code := locatePartition(topic, cmp.Or(denied, refused, missing), rp.Partition)
			out[i].Partition, out[i].ErrorCode = rp.Partition, code
			if code != 0 {
				continue
			}
			if located = append(located, &out[i]); metadataTooLong(stringOrEmpty(rp.Metadata)) {
				out[i].ErrorCode = codeOffsetMetadataTooLarge
			} else {
				commits[p] = offsetToStore(c, p, committedOffset{rp.Offset, rp.LeaderEpoch, stringOrEmpty(rp.Metadata)})
			}
		}
		resp.Topics = append(resp.Topics, kmsg.OffsetCommitResponseTopic{Topic: rt.Topic, Partitions: out})
	}
	if len(located) == 0 {
		return resp
	}
	_, yields := importwire.FindTag(&req.UnknownTags, importwire.Tag)
	code := t.commitOffsets(req.Group, committer{
		Identity: identity(req.MemberID, req.InstanceID), epoch: req.Generation,
		predatesConsumerProtocol: req.Version < firstVersionWithMemberEpochs,
		topicSource:              topicSourceOf(&c.View), fromImporter: yields,
	}, commits)
	// A consumer that assigns partitions itself also commits with a negative generation, and does so all the time. So
	// the commit is audited as a reset only if the user has no grant to consume in the group.
	for _, topic := range reset {
		if code == 0 && len(commits) > 0 && !c.Session.Allowed(access.Need{Action: access.Join, Topic: topic, Group: req.Group}) {
			c.Session.Changed(access.Change{Op: "group.reset", Topic: topic, Group: req.Group, Detail: "protocol=kafka"})
		}
	}
	for _, out := range located {
		out.ErrorCode = cmp.Or(code, out.ErrorCode)
	}
	return resp
}

func metadataTooLong(metadata string) bool {
	units := 0
	for _, r := range metadata {
		units += utf16.RuneLen(r)
	}
	return units > maxMetadataLen
}

// commitOffsets checks that the group accepts offsets from the sender, and stores them. It returns 0 once they are
// committed, or an error code.
func (t *leaderTerm) commitOffsets(group string, from committer, commits map[partition]committedOffset) int16 {
	var refused int16
	failed := t.changeOffsets(func(o *offsetStore) (retry <-chan struct{}) {
		if from.fromImporter {
			dropConflictingImports(commits, o.offsetsOf(group))
		}
		var protocolType string
		protocolType, refused = t.admitCommit(o, group, from, commits)
		growth := o.growthBy(group, commits)
		if refused == 0 && t.admission.checkOffsets(t, group, growth) != nil {
			refused = codeInvalidCommitOffsetSize
		}
		if refused == 0 && o.canGrowBy(growth) {
			retry = t.stagedOffsetAccess.overrideStaged(o, group, commits, nil)
		}
		if refused != 0 || retry != nil || o.commit(group, protocolType, commits) {
			return retry
		}
		refused = codeInvalidCommitOffsetSize
		t.warnOffsetsFull(group)
		return nil
	})
	return cmp.Or(failed, refused)
}

// warnOffsetsFull logs, at most once a minute, that a group's offsets did not fit. The caller holds mu.
func (t *leaderTerm) warnOffsetsFull(group string) {
	if time.Since(t.warnedOffsetsFullAt) > time.Minute {
		t.warnedOffsetsFullAt = time.Now()
		t.log.Warn("Kafka offsets are at their size limit; delete unused groups", logevent.KafkaOffsetsFull.Attr(),
			"group", group, "limit_bytes", maxTotalOffsetBytes)
	}
}

func (co *Coordinator) offsetDelete(c *api.Call, req *kmsg.OffsetDeleteRequest) kmsg.Response {
	resp := kmsg.NewPtrOffsetDeleteResponse()
	t, refused := co.termForGroup(c, req.Group)
	resp.ErrorCode = refused
	if refused != 0 {
		return resp
	}
	toDelete := map[string][]partition{} // by topic
	authorized := false
	for _, rt := range req.Topics {
		denied := authorize(c, access.ManageGroup, req.Group, rt.Topic)
		authorized = authorized || denied == 0
		topic, missing := c.Topic(rt.Topic)
		out := kmsg.OffsetDeleteResponseTopic{Topic: rt.Topic}
		for _, rp := range rt.Partitions {
			p, code := locatePartition(topic, cmp.Or(denied, missing), rp.Partition)
			if code == 0 {
				toDelete[rt.Topic] = append(toDelete[rt.Topic], p)
			}
			out.Partitions = append(out.Partitions, kmsg.OffsetDeleteResponseTopicPartition{Partition: rp.Partition, ErrorCode: code})
		}
		resp.Topics = append(resp.Topics, out)
	}
	if !authorized {
		return resp
	}
	subscribed, code := t.deleteOffsets(c, req.Group, toDelete)
	if code != 0 {
		resp.ErrorCode, resp.Topics = code, nil
		return resp
	}
	for _, out := range resp.Topics {
		for i := range out.Partitions {
			if p := &out.Partitions[i]; p.ErrorCode == 0 && subscribed[out.Topic] {
				p.ErrorCode = codeGroupSubscribedToTopic
			}
		}
	}
	for topic := range toDelete {
		if !subscribed[topic] {
			c.Session.Changed(access.Change{Op: "group.delete_offsets", Topic: topic, Group: req.Group, Detail: "protocol=kafka"})
		}
	}
	return resp
}

// deleteOffsets deletes a group's offsets in the given partitions. It skips the topics that a member subscribes to, and
// marks those as true in subscribed.
func (t *leaderTerm) deleteOffsets(
	c *api.Call, group string, toDelete map[string][]partition,
) (subscribed map[string]bool, code int16) {
	subscribed = map[string]bool{}
	failed := t.changeOffsets(func(o *offsetStore) (retry <-chan struct{}) {
		g := t.classicGroups[group]
		exists := t.groupExists(group, o) || (c.FromOperator && o.starts.of(group) != nil)
		if !exists || t.typeOf(group) == shareType {
			code = codeGroupIDNotFound
			return nil
		}
		if g != nil && g.State() != membership.Empty {
			if protocolType, _ := g.Protocol(); protocolType != consumerProtocolType {
				code = codeNonEmptyGroup // its members' subscriptions cannot be decoded
				return nil
			}
		}
		var consumed []string
		if consumers := t.catalog.nonEmptyConsumerGroup(group); consumers != nil {
			consumed = consumers.Topics()
		}
		gone := map[partition]bool{}
		for topic, partitions := range toDelete {
			_, found := slices.BinarySearch(consumed, topic)
			if subscribed[topic] = found || (g != nil && g.IsSubscribedTo(topic)); subscribed[topic] {
				continue
			}
			for _, p := range partitions {
				gone[p] = true
			}
		}
		if retry = t.stagedOffsetAccess.overrideStaged(o, group, nil, slices.Collect(maps.Keys(gone))); retry == nil {
			o.removeOffsets(group, func(p partition) bool { return gone[p] })
			o.starts.remove(group, func(p partition) bool { return gone[p] })
		}
		return retry
	})
	return subscribed, cmp.Or(failed, code)
}
