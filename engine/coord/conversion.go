package coord

import (
	"fmt"

	"github.com/mortarmq/mortarmq/engine/coord/group"
	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/protocol"
)

// queueConversion makes a partitioned group a work queue, in three steps:
//
//  1. One mutation changes the settings and removes the members. The cursors need no change, so after a crash or a
//     change of leader the group is wholly of one kind or the other.
//  2. The old members give up their partitions as in a rebalance, which lets them acknowledge what they have finished.
//  3. Their subscriptions end, and they join the work queue as new members.
//
// The group counts as changing throughout, so its other requests wait.
type queueConversion struct {
	metaLog      *metaLog
	membership   *membership
	topicChanges *topicChanges
	groupChanges changeQueue[groupKey]

	group *metadata.Group
	done  func(error)
}

func (c *queueConversion) key() groupKey { return groupKey{c.group.Name, c.group.Topic} }

// start proposes the change. done is called once, later, unless start returns an error.
func (c *queueConversion) start(settings *metadata.GroupSettings) error {
	// The SUBs that wait for a new group have been accepted as members of a partitioned one, so let them join first.
	if c.membership.groupsAwaitingStart.inFlight(c.group.ID) {
		return fmt.Errorf("group %.64q is still being created; try again: %w", c.group.Name, protocol.CodeBackpressure)
	}
	runner := c.membership.groupsByID[c.group.ID]
	err := c.metaLog.propose(&metadata.GroupDeclared{Group: c.group.ID, Settings: *settings}, func(err error) {
		if err != nil {
			c.finish(err)
			return
		}
		runner.onVacated = c.replaceMembers
		c.membership.deliverGroupEvent(runner, &group.Event{Kind: group.Vacate})
	})
	if err == nil {
		runner.isRetired = true
		c.groupChanges.begin(c.key())
	}
	return err
}

func (c *queueConversion) replaceMembers() {
	m, g := c.membership, c.group
	if c.topicChanges.deletingTopicIDs[g.Topic] {
		c.finish(errDeletedTopic(g.Topic))
		return
	}
	m.endGroupSubscriptions(g.ID, fmt.Errorf("group %.64q has become a work queue: SUB again: %w",
		g.Name, protocol.CodeUnknownMember))
	m.createGroupRunner(g)
	m.loopPauser.ensurePaused().OnGroupBecameWorkQueue(g.ID)
	c.finish(nil)
}

func (c *queueConversion) finish(err error) {
	waiting := c.groupChanges.end(c.key())
	c.done(err)
	c.groupChanges.resumeWaiters(c.key(), waiting, err)
}
