package coord

import (
	"github.com/mortarmq/mortarmq/engine/group"
	"github.com/mortarmq/mortarmq/protocol"
)

// A new group, or a new member of a broadcast group, is confirmed to its client only when the ledgers have committed
// where its cursors start. If the broker died between the response and that record, they would start elsewhere.

// startingMember is a member of a broadcast group whose join is committed and whose cursors are not yet.
type startingMember struct {
	host   *groupHost
	member uint64
	batch  uint64
}

// awaitStart makes requests for a group wait until its start is committed.
func (m *membership) awaitStart(id uint16) {
	m.startingGroups.begin(id)
	m.startOrder = append(m.startOrder, id)
}

// whenStarted calls f once a group's start is committed, which may be at once, or with the reason why it never will be.
func (m *membership) whenStarted(id uint16, f func(error)) {
	if !m.startingGroups.deferIfInFlight(id, f) {
		f(nil)
	}
}

func (m *membership) endStart(id uint16, err error) {
	waiting := m.startingGroups.end(id)
	m.markUsed(id) // nobody could join until now
	for _, f := range waiting {
		f(err)
	}
}

// startMemberCursors starts the cursors of a member whose join is committed. It must not run earlier: the cursors may
// be in another journal, and if they survived a lost join, the next member would get the same id and cursors about to
// be dropped.
func (m *membership) startMemberCursors(h *groupHost, ch *group.Change, batch uint64) {
	if h.broadcast && ch.Kind == group.Joined {
		policy := protocol.StartEarliest
		if s := m.byHandle[ch.Session]; s != nil {
			policy = s.policy
		}
		m.loops.pausedDeliverer().MemberJoined(h.id, ch.Member, policy)
	}
	m.startingMembers = append(m.startingMembers, startingMember{h, ch.Member, batch})
}

func (m *membership) awaitsLedger() bool { return len(m.startingGroups)+len(m.startingMembers) > 0 }

// checkStarts continues with the groups and members whose starts have committed.
func (m *membership) checkStarts() {
	if len(m.startingGroups) > 0 {
		order := m.startOrder
		m.startOrder = nil
		kept := order[:0]
		for _, id := range order {
			switch {
			case !m.startingGroups.inFlight(id):
			case m.loops.pausedDeliverer().GroupStarted(id):
				m.endStart(id, nil)
			default:
				kept = append(kept, id)
			}
		}
		m.startOrder = append(kept, m.startOrder...)
	}
	m.admitStartedMembers()
}

// admitStartedMembers completes the joins of the broadcast members whose cursors are committed.
func (m *membership) admitStartedMembers() {
	all := m.startingMembers
	m.startingMembers = nil
	for _, a := range all {
		switch {
		case a.host.batch != a.batch:
		case m.loops.pausedDeliverer().MemberStarted(a.host.id, a.member):
			m.step(a.host, &group.Event{Kind: group.Committed})
		default:
			m.startingMembers = append(m.startingMembers, a)
		}
	}
}

// failStarts fails every start in flight, after the log has failed.
func (m *membership) failStarts() {
	for id := range m.startingGroups {
		m.endStart(id, m.status.checkWritable())
	}
	all := m.startingMembers
	m.startingMembers = nil
	for _, a := range all {
		m.refuseBatch(a.host, a.batch)
	}
}
