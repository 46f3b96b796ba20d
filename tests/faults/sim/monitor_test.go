package sim

import (
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/engine/coord"
)

func TestMonitor_OnlyANewLeaderMayLowerTheCountOfAGroupThatNeverHadAMember(t *testing.T) {
	for _, tc := range []struct {
		joins, elections uint32
		fails            bool
	}{{0, 0, true}, {1, 0, true}, {1, 1, true}, {0, 1, false}} {
		m, h := newMonitor(new(world)), &host{id: 1}
		m.checkPublished(h, &coord.GroupStats{ID: 1, MembershipEpoch: tc.joins, Published: 2})
		m.epoch += tc.elections
		m.checkPublished(h, &coord.GroupStats{ID: 1, MembershipEpoch: tc.joins, Published: 1})
		if strings.Contains(m.w.failed, "decreased to 1 from 2") != tc.fails {
			t.Errorf("%+v: the failure is %q", tc, m.w.failed)
		}
	}
}
