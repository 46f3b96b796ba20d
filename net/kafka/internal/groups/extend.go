package groups

import (
	"slices"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

// GroupsReading returns the sorted groups that have offsets or subscriptions on a topic. It reports false if this node
// cannot tell now.
func (co *Coordinator) GroupsReading(topic string) (groups []string, ok bool) {
	ok = co.forEachGroupReading(topic, func(_ *leaderTerm, _ *offsetStore, group string) {
		groups = append(groups, group)
	})
	return groups, ok
}

// PrepareTopicGrowth prepares the groups that read a topic for the topic's new partitions. The parameter total is the
// new partition count. It commits offset 0 in each new partition, unless the group already has an offset there.
// Otherwise a consumer might start at the end of a new partition, and miss what producers have already written.
//
// PrepareTopicGrowth returns how many offsets it added, and reports whether all are committed.
func (co *Coordinator) PrepareTopicGrowth(topic *port.Topic, total int) (added int, ok bool) {
	full := false
	ok = co.forEachGroupReading(topic.Name, func(t *leaderTerm, o *offsetStore, group string) {
		starts := map[partition]committedOffset{}
		for index := api.TotalPartitionCount(topic); int(index) < total; index++ {
			p, _ := partitionOf(topic, index)
			if _, committed := o.offsetsOf(group)[p]; !committed {
				starts[p] = committedOffset{nextOffset: 0, leaderEpoch: noOffset.leaderEpoch}
			}
		}
		switch {
		case len(starts) == 0, o.isCorrupt(group):
		case o.commit(group, "", starts):
			added += len(starts)
		default:
			t.warnOffsetsFull(group)
			full = true
		}
	})
	return added, ok && !full
}

// forEachGroupReading calls f, within leaderTerm.withOffsets, for each group that has offsets or subscriptions on a
// topic.
func (co *Coordinator) forEachGroupReading(topic string, f func(t *leaderTerm, o *offsetStore, group string)) bool {
	t, v := co.refreshTerm(), co.view()
	if t == nil || !isCoordinator(&v) || t.loadClassicGroups() != 0 {
		return false
	}
	code := t.withOffsets(func(o *offsetStore) {
		all := t.viewGroups(o, v.Registry)
		for _, group := range all.names() {
			if slices.Contains(all.summarize(group).topics, topic) {
				f(t, o, group)
			}
		}
	})
	return code == 0
}
