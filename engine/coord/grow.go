package coord

import (
	"fmt"
	"maps"
	"slices"

	"github.com/mortarmq/mortarmq/engine/coord/group"
	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/protocol"
)

// FixedCountClient is an optional interface of a Client. It identifies clients of releases that assume that a topic's
// partition count never changes.
type FixedCountClient interface {
	// AssumesFixedCount reports whether the client may believe that partition counts never change. That is assumed of
	// every client until it has sent a PARTITIONS request.
	AssumesFixedCount() bool
}

// growTopic adds partitions to t, which is nil if the topic does not exist. No data moves: the shard of a partition
// depends only on the topic's id and its own number.
func (c *catalog) growTopic(d *declareRequest, t *metadata.Topic) error {
	if t == nil {
		return c.nodeStatus.notFoundError(errUnknownTopic(d.topicName))
	}
	if !d.hasAwaitedCommits && d.partitionCount > t.Partitions {
		d.hasAwaitedCommits = true
		c.growthGuard.afterCommits(func(err error) {
			if err == nil && d.needsResponse() {
				err = c.declare(d)
			}
			d.respondIfError(err)
		})
		return nil
	}
	cursors, err := c.meta.CheckGrowth(t, d.partitionCount, c.pendingPartitionCount, c.membership.reservedCursorCount)
	if err != nil {
		return err
	}
	result := protocol.GrowResult{DeclareResult: existingTopicResult(t), Added: d.partitionCount - t.Partitions}
	result.Partitions = d.partitionCount
	respond := func(err error) {
		d.respondIfError(err)
		if from, awaited := c.sessions.unpark(d.parkedRequestKey); awaited {
			c.sessions.respond(from, result.AppendOK(c.sessions.frameBuffer()))
		}
	}
	if result.Added > 0 {
		err = c.checkGrowth(d, t)
	}
	if err == nil {
		err = c.admission.checkGrowth(t, result.Added, cursors)
	}
	if err == nil && result.Added > 0 {
		err = c.growthGuard.check(d, t)
	}
	if err != nil || result.Added == 0 || d.hasFlag(protocol.DeclareFlagDryRun) {
		respond(err)
		return nil
	}
	err = c.proposeChange(d, &metadata.TopicGrown{Topic: t.ID, Partitions: d.partitionCount}, func(err error) {
		c.pendingPartitionCount -= int(result.Added)
		c.membership.reservedCursorCount -= cursors
		if err == nil {
			c.opts.Logger.Info("partitions added; keys are now spread over all of them",
				logevent.PartitionsAdded.Attr(), "topic", t.Name, "partitions", t.Partitions, "added", result.Added)
			c.membership.growTopic(t)
			if c.opts.OnTopicGrown != nil {
				c.opts.OnTopicGrown(t.ID, t.Partitions)
			}
		}
		respond(err)
	})
	if err == nil {
		c.pendingPartitionCount += int(result.Added)
		c.membership.reservedCursorCount += cursors
	}
	return err
}

// checkGrowth returns why partitions may not be added to t, or nil. The reason can be a large broadcast group
// or an outdated client.
func (c *catalog) checkGrowth(d *declareRequest, t *metadata.Topic) error {
	for _, g := range t.Groups() {
		if g.Settings.Broadcast && len(g.Members)*int(d.partitionCount) > group.MaxBroadcastAssignments {
			return fmt.Errorf("broadcast group %.64q has %d members, and members times partitions may not exceed %d: %w",
				g.Name, len(g.Members), group.MaxBroadcastAssignments, protocol.CodeInvalidPartitions)
		}
	}
	if c.opts.FixedCountUser == nil || d.hasFlag(protocol.DeclareFlagForce) {
		return nil
	}
	if who := c.opts.FixedCountUser(t.ID, t.Name); who != "" {
		return fmt.Errorf("%s uses topic %.64q with a client that cannot follow added partitions: upgrade or stop it, "+
			"or use \"mortarmq topics update --partitions --force\" and then restart it: %w",
			who, t.Name, protocol.CodeOutdatedClient)
	}
	return nil
}

// growTopic extends the groups of t to its new partitions. It first ends the subscriptions whose clients assume a fixed
// partition count, so that they are never assigned a new partition. It must run in the same pause of the delivery loops
// as the change of the metadata.
func (m *membership) growTopic(t *metadata.Topic) {
	const text = "partitions were added to the topic, and this client cannot follow that: restart it"
	for _, handle := range slices.Sorted(maps.Keys(m.subsByUniqueID)) {
		s := m.subsByUniqueID[handle]
		if s == nil || s.Topic != t.ID {
			continue
		}
		switch old, ok := s.client.(FixedCountClient); {
		case !ok || !old.AssumesFixedCount():
		case s.established:
			m.endSub(s, protocol.CodeUnknownMember, text, true)
			m.notifySessionClosed(s)
		default:
			m.refuseWaitingSub(handle, fmt.Errorf("%s: %w", text, protocol.CodeOutdatedClient))
		}
	}
	for _, h := range m.groupsOfTopic(t.ID) {
		m.loopPauser.ensurePaused().OnPartitionsAdded(h.id)
		m.deliverGroupEvent(h, &group.Event{Kind: group.Grow, Partitions: int(t.Partitions)})
	}
}
