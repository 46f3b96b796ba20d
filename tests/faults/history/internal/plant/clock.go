package plant

import (
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/tests/faults/history/check"
)

// clockError is more than a wrong clock may cost.
const clockError = 2500 * time.Millisecond

// stampAhead gives messages a timestamp from after the run.
func (t *trial) stampAhead() []fault {
	return t.restamp(func(*check.Message) check.Time { return t.Read + clockError })
}

// stampBehind gives messages a timestamp from before they were sent.
func (t *trial) stampBehind() []fault {
	return t.restamp(func(m *check.Message) check.Time { return m.Sent - clockError })
}

func (t *trial) restamp(stamp func(*check.Message) check.Time) (faults []fault) {
	for i, e := range t.Log {
		if m := t.messages[e.ID()]; t.victims[e.ID()] && e.Stored != 0 && stamp(m) != 0 {
			t.Log[i].Stored = stamp(m)
			faults = append(faults, fault{rule: check.Mistimed, words: m.String()})
		}
	}
	return faults
}

// deliverEarly starts the jobs of delayed messages as soon as those are sent.
func (t *trial) deliverEarly() (faults []fault) {
	for i, j := range t.Jobs {
		m := t.messages[j.ID()]
		waits := func(g *check.Group) bool { return g.Name == j.Group && !g.ByOffset && !g.Checker }
		if !t.victims[j.ID()] || m.Delay == 0 || !slices.ContainsFunc(t.Groups, waits) {
			continue
		}
		early := *j
		early.Started, t.Jobs[i] = m.Sent, &early
		excusable := m.Delay < clockError && len(t.Shifts) > 0
		faults = append(faults, fault{check.Early, j.Worker + " got " + m.ID(), excusable})
	}
	return faults
}
