package coord

import (
	"errors"
	"fmt"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/delivery"
	"github.com/mortarmq/mortarmq/internal/headroom"
	"github.com/mortarmq/mortarmq/protocol"
)

// The heap that the metadata costs a leader. A partition costs nothing until it has a group or a message.
const (
	topicBytes          = 600
	groupBytes          = 2000
	groupPartitionBytes = 24
	idleCursorBytes     = 880
	// cursorReserveBytes is kept free for what cannot be refused later: a cursor's consumer, backlog, statistics,
	// checkpoint and deletion.
	cursorReserveBytes = 512
)

// memoryAdmission refuses topics, groups and cursors that do not fit in memory. It is consulted only before a proposal,
// so recovery and followers apply whatever was committed.
type memoryAdmission struct {
	meta           *metadata.State
	gate           *headroom.Gate
	topics, groups *headroom.Account
	// proposed returns what uncommitted proposals will add.
	proposed func() metadata.Counts

	reportedCommitted, reportedProposed metadata.Counts
}

func newMemoryAdmission(gate *headroom.Gate, meta *metadata.State, proposed func() metadata.Counts) *memoryAdmission {
	return &memoryAdmission{
		meta: meta, gate: gate, proposed: proposed,
		topics: gate.Open("delete unused topics or groups"), groups: gate.Open("delete unused groups or topics"),
	}
}

// groupMemory returns what groups hold while they are idle, and what is kept free for them.
func groupMemory(n metadata.Counts) (heldBytes, reserveBytes int64) {
	held := n.Groups*groupBytes + n.GroupPartitions*groupPartitionBytes + n.Cursors*idleCursorBytes
	return int64(held), int64(n.Cursors * cursorReserveBytes)
}

// report brings the accounts up to date.
func (a *memoryAdmission) report() { a.reportWithCursors(0) }

// reportWithCursors is like report, but assumes at least so many cursors. Recovery reads the ledger before the
// metadata, and the warning that they do not fit must precede their allocation.
func (a *memoryAdmission) reportWithCursors(cursors int) {
	committed, proposed := a.meta.Counts(), a.proposed()
	committed.Cursors = max(committed.Cursors, cursors)
	if a.gate == nil || (committed == a.reportedCommitted && proposed == a.reportedProposed) {
		return
	}
	a.reportedCommitted, a.reportedProposed = committed, proposed
	held, reserve := groupMemory(committed)
	proposedHeld, proposedReserve := groupMemory(proposed)
	a.groups.Set(held, reserve+proposedHeld+proposedReserve)
	heldByTopics := int64(committed.Topics * topicBytes)
	a.topics.Set(heldByTopics, int64(proposed.Topics*topicBytes))
	a.gate.Expect(held + heldByTopics)
}

// release empties the accounts, because the gate outlives the coordinator.
func (a *memoryAdmission) release() {
	a.groups.Set(0, 0)
	a.topics.Set(0, 0)
}

func (a *memoryAdmission) checkTopic(name string) error {
	if delivery.IsHiddenTopic(name) {
		return nil // there are only two, and retention needs them
	}
	a.report()
	return a.topics.Check(fmt.Sprintf("topic %.64q", name), topicBytes)
}

// checkGrowth checks the partitions and cursors that the groups of t would gain.
func (a *memoryAdmission) checkGrowth(t *metadata.Topic, added uint16, cursors int) error {
	return a.checkGroupMemory(fmt.Sprintf("%d more partitions in each group of topic %.64q", added, t.Name),
		metadata.Counts{GroupPartitions: int(added) * len(t.Groups()), Cursors: cursors})
}

func (a *memoryAdmission) checkGroup(name string, partitions, cursors int) error {
	return asAssignmentLimit(a.checkGroupMemory(fmt.Sprintf("group %.64q", name),
		metadata.Counts{Groups: 1, GroupPartitions: partitions, Cursors: cursors}))
}

func (a *memoryAdmission) checkBroadcastMember(g *metadata.Group) error {
	return asAssignmentLimit(a.checkGroupMemory(fmt.Sprintf("another member of broadcast group %.64q", g.Name),
		metadata.Counts{Cursors: len(g.Parts)}))
}

func (a *memoryAdmission) checkGroupMemory(what string, added metadata.Counts) error {
	a.report()
	held, reserve := groupMemory(added)
	return a.groups.Check(what, held+reserve)
}

// asAssignmentLimit gives a refusal the code of the fixed limit on cursors. A new consumer reports that at once,
// whereas it would keep retrying after QUOTA_EXCEEDED.
func asAssignmentLimit(err error) error {
	if refusal, ok := errors.AsType[*headroom.Error](err); ok {
		return fmt.Errorf("%s: %w", refusal.Text, protocol.CodeGroupAssignmentLimit)
	}
	return err
}
