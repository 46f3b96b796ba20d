package sim

import "testing"

func TestMonitor_ExcusesOnlyAnUnconfirmedPurge(t *testing.T) {
	for name, c := range map[string]struct {
		topic       uint16
		first, then uint64
		excused     bool
	}{
		"within the unconfirmed bound": {2, 20, 10, true},
		"beyond it":                    {2, 21, 20, false},
		"before the confirmed bound":   {2, 20, 9, false},
		"another topic":                {1, 20, 10, false},
	} {
		m := newMonitor(&world{})
		m.compacted = &compacted{topic: 2, purgeAsked: 20, purged: confirmedPurge{before: 10}}
		m.begins(&host{}, figure{owner: c.topic}, c.first)
		m.begins(&host{}, figure{owner: c.topic}, c.then)
		if (m.w.failed == "") != c.excused {
			t.Errorf("%s: the monitor says %q", name, m.w.failed)
		}
	}
}
