package coord

import (
	"github.com/mortarmq/mortarmq/engine/coord/group"
	"github.com/mortarmq/mortarmq/protocol"
)

// A new group, or a new member of a broadcast group, is confirmed to its client only after the ledgers have committed
// the start positions of its cursors. Otherwise a crash after the response could make the cursors start at other
// positions than the client expects.

// startingMember is a member of a broadcast group whose join is committed, but whose start positions are not yet.
type startingMember struct {
	runner              *groupRunner
	memberID            uint64
	proposalBatchNumber uint64
}

// awaitStartPositions makes requests for a group wait until the start positions of its cursors are committed.
func (m *membership) awaitStartPositions(id uint16) {
	m.groupsAwaitingStart.begin(id)
	m.startingGroupOrder = append(m.startingGroupOrder, id)
}

// afterStartPositionsCommit calls f with nil once a group's start positions are committed, which may be at once. If
// they will never be committed, it calls f with the reason.
func (m *membership) afterStartPositionsCommit(id uint16, f func(error)) {
	if !m.groupsAwaitingStart.deferIfInFlight(id, f) {
		f(nil)
	}
}

func (m *membership) finishGroupStart(id uint16, err error) {
	waiting := m.groupsAwaitingStart.end(id)
	m.resetIdleTime(id) // no member could join until now, so the idle time starts here
	for _, f := range waiting {
		f(err)
	}
}

// startMemberCursors creates the cursors of a broadcast member whose join is committed. It must not run before that
// commit. The cursors may be in another journal than the join, so they could survive a crash that loses the join. The
// next member would then get the same id, and inherit cursors that are about to be dropped.
func (m *membership) startMemberCursors(h *groupRunner, ch *group.Change, batch uint64) {
	if h.isBroadcast && ch.Kind == group.Joined {
		policy := protocol.StartEarliest
		if s := m.subsByUniqueID[ch.Session]; s != nil {
			policy = s.startPolicy
		}
		m.loopPauser.pauseAndGetControl().OnBroadcastMemberJoined(h.id, ch.Member, policy)
	}
	m.startingMembers = append(m.startingMembers, startingMember{h, ch.Member, batch})
}

func (m *membership) awaitsAnyStartPositions() bool {
	return len(m.groupsAwaitingStart)+len(m.startingMembers) > 0
}

// resumeStartPositionWaiters resumes the requests of the new groups and broadcast members whose start positions have
// been committed.
func (m *membership) resumeStartPositionWaiters() {
	if len(m.groupsAwaitingStart) > 0 {
		order := m.startingGroupOrder
		m.startingGroupOrder = nil
		kept := order[:0]
		for _, id := range order {
			switch {
			case !m.groupsAwaitingStart.inFlight(id):
			case m.loopPauser.pauseAndGetControl().GroupStartCommitted(id):
				m.finishGroupStart(id, nil)
			default:
				kept = append(kept, id)
			}
		}
		m.startingGroupOrder = append(kept, m.startingGroupOrder...)
	}
	m.admitStartedMembers()
}

// admitStartedMembers completes the joins of the broadcast members whose cursors are committed.
func (m *membership) admitStartedMembers() {
	all := m.startingMembers
	m.startingMembers = nil
	for _, a := range all {
		switch {
		case a.runner.proposalBatchNumber != a.proposalBatchNumber:
		case m.loopPauser.pauseAndGetControl().MemberStartCommitted(a.runner.id, a.memberID):
			m.deliverGroupEvent(a.runner, &group.Event{Kind: group.Committed})
		default:
			m.startingMembers = append(m.startingMembers, a)
		}
	}
}

// failStartPositionWaiters fails the requests of all groups and members that wait for their start positions to commit.
// It is called after the log has failed.
func (m *membership) failStartPositionWaiters() {
	for id := range m.groupsAwaitingStart {
		m.finishGroupStart(id, m.nodeStatus.checkWritable())
	}
	all := m.startingMembers
	m.startingMembers = nil
	for _, a := range all {
		m.reportBatchRefused(a.runner, a.proposalBatchNumber)
	}
}
