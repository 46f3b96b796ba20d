package group

import (
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// timerModel is what the model knows about handovers and idle time. A restart clears it.
type timerModel struct {
	// deadlines has, by notice id, the timeout of each REVOKE in progress.
	deadlines map[uint64]revocation
	used      time.Duration // when the group last had a member or new settings
}

type revocation struct {
	partition uint16
	deadline  time.Duration
}

func (m *model) drawTimers() {
	m.opts.Handover = time.Duration(m.rng.IntN(3)) * 4 * time.Second
	m.opts.IdleExpiry = time.Duration(m.rng.IntN(3)) * time.Second
}

// checkTimers checks the effects of a step. A remaining member loses a partition only by confirming, or exactly at the
// deadline that was set when the REVOKE began. Each timeout is reported once, and the group never expires early.
func (m *model) checkTimers(ev *Event) {
	if len(m.state.Members) > 0 || ev.Kind == Configure || ev.Kind == Committed {
		m.timers.used = m.now
	}
	overdue := make(map[uint16]int)
	for _, e := range m.fx.List {
		if e.Kind == Overdue {
			overdue[e.Partition]++
		}
		if e.Kind == Expire && (m.opts.IdleExpiry == 0 || len(m.log) > 0 || m.now < m.timers.used+m.opts.IdleExpiry) {
			m.fail("expired at %v, last used at %v, expiry %v", m.now, m.timers.used, m.opts.IdleExpiry)
		}
	}
	for id, r := range m.timers.deadlines {
		switch p := m.m.partitionStates[r.partition]; {
		case p.pendingNotice != nil && p.pendingNotice.NoticeID == id && m.now <= r.deadline:
			continue
		case p.pendingNotice != nil && p.pendingNotice.NoticeID == id:
			m.fail("%+v is still waiting at %v", r, m.now)
		case ev.Kind == Confirm && ev.Ack.NoticeID == id:
			if ev.Ack.Result == protocol.ControlError {
				overdue[r.partition]--
			}
		case m.now == r.deadline && overdue[r.partition] > 0:
			overdue[r.partition]--
		case !m.m.memberByID(p.owner).leaving:
			m.fail("%+v ended at %v without a confirmation or a reported timeout", r, m.now)
		}
		delete(m.timers.deadlines, id)
	}
	for partition, n := range overdue {
		if n != 0 {
			m.fail("partition %d: the reported timeouts are off by %d", partition, n)
		}
	}
	m.noteRevocations()
}

func (m *model) noteRevocations() {
	for _, p := range m.m.partitionStates {
		if !p.awaitsRevoke() {
			continue
		}
		if _, known := m.timers.deadlines[p.pendingNotice.NoticeID]; !known {
			m.timers.deadlines[p.pendingNotice.NoticeID] = revocation{p.partition, m.now + m.opts.Handover + RevokeTimeout}
		}
	}
}
