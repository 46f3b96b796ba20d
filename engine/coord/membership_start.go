package coord

import (
	"github.com/mortarmq/mortarmq/engine/group"
	"github.com/mortarmq/mortarmq/protocol"
)

// A new group, or a new member of a broadcast group, is confirmed to its client only when the ledgers have committed
// where its cursors start. If the broker died between the response and that record, they would start elsewhere.

// arrival is a member of a broadcast group whose join is committed and whose cursors are not yet.
type arrival struct {
	h      *groupHost
	member uint64
	batch  uint64
}

// awaitStart makes requests for a group wait until its start is committed.
func (m *membership) awaitStart(id uint16) {
	m.starting.begin(id)
	m.startOrder = append(m.startOrder, id)
}

// whenStarted calls f once a group's start is committed, which may be at once, or with the reason why it never will be.
func (m *membership) whenStarted(id uint16, f func(error)) {
	if !m.starting.wait(id, f) {
		f(nil)
	}
}

func (m *membership) endStart(id uint16, err error) {
	waiting := m.starting.end(id)
	m.used(id) // nobody could join until now
	for _, f := range waiting {
		f(err)
	}
}

// arrive starts the cursors of a member whose join is committed. It must not run earlier: the cursors may be in another
// journal, and if they survived a lost join, the next member would get the same id and cursors about to be dropped.
func (m *membership) arrive(h *groupHost, ch *group.Change, batch uint64) {
	if h.broadcast && ch.Kind == group.Joined {
		policy := protocol.StartEarliest
		if s := m.byHandle[ch.Session]; s != nil {
			policy = s.policy
		}
		m.loops.control().MemberJoined(h.id, ch.Member, policy)
	}
	m.arrivals = append(m.arrivals, arrival{h, ch.Member, batch})
}

func (m *membership) awaitsLedger() bool { return len(m.starting)+len(m.arrivals) > 0 }

// checkStarts continues with the groups and members whose starts have committed.
func (m *membership) checkStarts() {
	if len(m.starting) > 0 {
		order := m.startOrder
		m.startOrder = nil
		kept := order[:0]
		for _, id := range order {
			switch {
			case !m.starting.busy(id):
			case m.loops.control().GroupStarted(id):
				m.endStart(id, nil)
			default:
				kept = append(kept, id)
			}
		}
		m.startOrder = append(kept, m.startOrder...)
	}
	m.admitArrivals()
}

func (m *membership) admitArrivals() {
	all := m.arrivals
	m.arrivals = nil
	for _, a := range all {
		switch {
		case a.h.batch != a.batch:
		case m.loops.control().MemberStarted(a.h.id, a.member):
			m.step(a.h, &group.Event{Kind: group.Committed})
		default:
			m.arrivals = append(m.arrivals, a)
		}
	}
}

// failStarts fails every start in flight, after the log has failed.
func (m *membership) failStarts() {
	for id := range m.starting {
		m.endStart(id, m.status.writable())
	}
	all := m.arrivals
	m.arrivals = nil
	for _, a := range all {
		m.refuseBatch(a.h, a.batch)
	}
}
