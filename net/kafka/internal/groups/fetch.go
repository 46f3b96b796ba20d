package groups

import (
	"cmp"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

// offsetFetch serves OffsetFetch. It returns each stored offset only once even if the request repeats a group or a
// partition, so that a request cannot inflate the response.
func (co *Coordinator) offsetFetch(c *api.Call, req *kmsg.OffsetFetchRequest) kmsg.Response {
	resp := kmsg.NewPtrOffsetFetchResponse()
	if req.Version >= 8 {
		seen := map[string]bool{}
		for _, g := range req.Groups {
			if !seen[g.Group] {
				seen[g.Group] = true
				resp.Groups = append(resp.Groups, co.fetchGroupOffsets(c, g, req.RequireStable))
			}
		}
		return resp
	}

	g := kmsg.OffsetFetchRequestGroup{Group: req.Group}
	if req.Topics != nil || req.Version < 2 {
		g.Topics = make([]kmsg.OffsetFetchRequestGroupTopic, len(req.Topics))
	}
	for i, rt := range req.Topics {
		g.Topics[i].Topic, g.Topics[i].Partitions = rt.Topic, rt.Partitions
	}
	fetched := co.fetchGroupOffsets(c, g, req.RequireStable)
	resp.ErrorCode = fetched.ErrorCode
	for _, ft := range fetched.Topics {
		out := kmsg.OffsetFetchResponseTopic{Topic: ft.Topic}
		for _, fp := range ft.Partitions {
			out.Partitions = append(out.Partitions, kmsg.OffsetFetchResponseTopicPartition(fp))
		}
		resp.Topics = append(resp.Topics, out)
	}
	return resp
}

// fetchGroupOffsets returns a group's offsets in the requested partitions, or all its offsets if req.Topics is nil. An
// error that concerns the whole group is repeated in each partition. Version 1 has no other field for it, and a client
// must not mistake the error for a missing offset.
func (co *Coordinator) fetchGroupOffsets(
	c *api.Call, req kmsg.OffsetFetchRequestGroup, requireStable bool,
) kmsg.OffsetFetchResponseGroup {
	var stored map[partition]committedOffset
	var staged map[string]bool
	var hasMembers bool
	t, code := co.termForGroup(c, req.Group)
	if code == 0 {
		failed := t.withOffsets(func(o *offsetStore) {
			code = t.admitOffsetFetch(req.Group, stringOrEmpty(req.MemberID), req.MemberEpoch)
			if o.isCorrupt(req.Group) { // a missing offset would make the consumer reset its position
				code = t.unavailableCode()
			}
			if code != 0 {
				return
			}
			stored = copyRequestedOffsets(c, req.Topics, o.offsetsOf(req.Group))
			hasMembers = t.hasMembers(req.Group)
			if requireStable {
				staged, code = stagedOffsetKeys(c, req.Group)
			}
		})
		code = cmp.Or(failed, code)
	}
	namesPartitions := req.Topics != nil // as consumers do
	if !namesPartitions && code == 0 {
		req.Topics = visiblePartitions(c, req.Group, stored)
		if len(req.Topics) == 0 && !MayAccess(c, access.DescribeGroup, req.Group, nil) {
			code = api.ErrGroupAuthorizationFailed
		}
	}
	resp := kmsg.OffsetFetchResponseGroup{Group: req.Group, ErrorCode: code}
	sent := map[partition]bool{}
	for _, rt := range req.Topics {
		denied := authorize(c, access.DescribeGroup, req.Group, rt.Topic)
		topic, missing := c.Topic(rt.Topic)
		mayConsume := namesPartitions && c.Session.Allowed(access.Need{Action: access.Join, Topic: rt.Topic, Group: req.Group})
		out := kmsg.OffsetFetchResponseGroupTopic{Topic: rt.Topic}
		for _, index := range rt.Partitions {
			found, errorCode := noOffset, cmp.Or(denied, code)
			if p, failed := locatePartition(topic, cmp.Or(denied, code, missing), index); failed == 0 {
				if sent[p] {
					continue
				}
				if len(staged) > 0 && staged[offsetKey(req.Group, p)] {
					errorCode = codeUnstableOffsetCommit
				} else if o, ok := stored[p]; ok {
					found, sent[p] = o, true
				}
				// A lookup finds the group's start, or shows that a group without members is still in use.
				if mayConsume && errorCode == 0 && (found.nextOffset < 0 || !hasMembers) {
					co.Lookups.begin(c, req.Group, p, found.nextOffset)
				}
			}
			out.Partitions = append(out.Partitions, kmsg.OffsetFetchResponseGroupTopicPartition{
				Partition: index, Offset: found.nextOffset, LeaderEpoch: found.leaderEpoch,
				Metadata: &found.metadata, ErrorCode: errorCode,
			})
		}
		resp.Topics = append(resp.Topics, out)
	}
	return resp
}

// copyRequestedOffsets returns a group's offsets in the given partitions, or all of them if topics is nil. After a
// rebalance all members ask at once, each for a small part.
func copyRequestedOffsets(
	c *api.Call, topics []kmsg.OffsetFetchRequestGroupTopic, all map[partition]committedOffset,
) map[partition]committedOffset {
	if topics == nil {
		return maps.Clone(all)
	}
	requested := map[partition]committedOffset{}
	for _, rt := range topics {
		topic, missing := c.Topic(rt.Topic)
		for _, index := range rt.Partitions {
			p, code := locatePartition(topic, missing, index)
			if offset, ok := all[p]; ok && code == 0 {
				requested[p] = offset
			}
		}
	}
	return requested
}

// visiblePartitions lists, in order, the partitions with offsets that the caller may see.
func visiblePartitions(c *api.Call, group string, stored map[partition]committedOffset) (list []kmsg.OffsetFetchRequestGroupTopic) {
	byTopic := map[string][]int32{}
	for p := range stored {
		// Skip partitions that do not exist yet. PrepareTopicGrowth stores their offsets just before they are created.
		if t := p.findTopic(c.View.Registry); t != nil && int32(p.index) < api.TotalPartitionCount(t) {
			byTopic[t.Name] = append(byTopic[t.Name], int32(p.index))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(byTopic)) {
		if c.Session.Allowed(access.Need{Action: access.DescribeGroup, Topic: name, Group: group}) {
			slices.Sort(byTopic[name])
			list = append(list, kmsg.OffsetFetchRequestGroupTopic{Topic: name, Partitions: byTopic[name]})
		}
	}
	return list
}
