package groups

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/net/kafka/internal/reconcile"
)

// noteClassicAssignment is noteAssignment for the assignment in a SyncGroup response.
func (co *Coordinator) noteClassicAssignment(c *api.Call, t *leaderTerm, group string, encoded []byte) {
	var assignment kmsg.ConsumerMemberAssignment
	if assignment.ReadFrom(encoded) != nil {
		return
	}
	t.mu.Lock()
	subscribed := t.subscribedTopics(group)
	t.mu.Unlock()
	slices.Sort(subscribed)
	assigned := map[partition]bool{}
	for _, at := range assignment.Topics {
		// A member writes the assignment, so it can name any topic. Only the subscriptions were authorized.
		if _, found := slices.BinarySearch(subscribed, at.Topic); !found {
			continue
		}
		topic, missing := c.Topic(at.Topic)
		for _, index := range at.Partitions {
			if p, code := locatePartition(topic, missing, index); code == 0 {
				assigned[p] = true
			}
		}
	}
	co.noteAssignment(c, t, group, assigned)
}

// noteConsumerAssignment is noteAssignment for the assignment in a response of the consumer protocol.
func (co *Coordinator) noteConsumerAssignment(c *api.Call, t *leaderTerm, group string, list []reconcile.Partition) {
	t.mu.Lock()
	subscribed := t.subscribedTopics(group)
	t.mu.Unlock()
	topics, assigned := topicSourceOf(&c.View).byID(subscribed), map[partition]bool{}
	for _, p := range list {
		if topic := topics[p.TopicID]; topic != nil {
			assigned[partition{topic.Incarnation, topic.ID, uint16(p.Index)}] = true
		}
	}
	co.noteAssignment(c, t, group, assigned)
}

// noteAssignment gives a start to each of a member's partitions that has neither one nor an offset. It runs before the
// member learns of them, so every message that is stored afterwards counts. It modifies assigned.
func (co *Coordinator) noteAssignment(c *api.Call, t *leaderTerm, group string, assigned map[partition]bool) {
	if t.loadOffsets() == nil {
		return
	}
	t.expectFirstFetches(group, assigned)
	for p := range assigned {
		if end, known := co.endOf(c, p.findTopic(c.View.Registry), int32(p.index)); known {
			t.noteAssigned(group, p, end)
		}
	}
	t.expectFirstFetches(group, assigned) // for the new starts
}

// expectFirstFetches records that a member is about to read these partitions. It removes those from assigned that have
// a start or an offset.
func (t *leaderTerm) expectFirstFetches(group string, assigned map[partition]bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	o := t.offsets
	o.noteUse(group)
	for p := range assigned {
		o.starts.expectFirstFetch(group, p, o.now())
		if _, started := o.starts.of(group)[p]; started || o.hasOffset(group, p) {
			delete(assigned, p)
		}
	}
	t.storeStarts()
}

// endOf returns the offset of the next message of a partition, which may be in another replica group.
func (co *Coordinator) endOf(c *api.Call, topic *port.Topic, index int32) (end int64, known bool) {
	if topic.Route == nil || c.HoldsPartition(topic, index) {
		return c.ReadPartitionEnd(topic, index)
	}
	extent, known, _ := co.lookUpRemoteExtent(&topic.Route.TopicRoute, int(index))
	return int64(extent.LastSeq), known
}

// noteAssigned does nothing if the members have left while the partition's end was read, since the group may be deleted.
// It leaves the write to storeStarts, so that the partitions of an assignment share one.
func (t *leaderTerm) noteAssigned(group string, p partition, end int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if o := t.cachedOffsets(); o != nil && t.catalog.usable() && t.hasMembers(group) {
		o.starts.noteAssigned(group, p, end, o.now())
	}
}

// storeStarts submits the changes to the starts, and does not wait for them. The caller holds mu.
func (t *leaderTerm) storeStarts() {
	if o := t.cachedOffsets(); o != nil && t.ctx.Err() == nil {
		o.submitChanges()
	}
}

// noteInheritedAssignments gives starts to the members that a new leader has taken over, which do not ask for their
// assignments again. Describing a group does that.
func (co *Coordinator) noteInheritedAssignments(t *leaderTerm, l leadership) {
	t.loadClassicGroups()
	t.loadCatalog()
	t.mu.Lock()
	hasMembers := len(t.classicGroups) > 0 || (t.catalog.usable() && len(t.catalog.consumerGroups) > 0)
	t.mu.Unlock()
	if hasMembers && t.loadOffsets() != nil {
		_, _ = co.nonShareGroupStats(t.ctx, l.engine, coord.Query{}) // after a failure, the next statistics do it
	}
}
