package httpapi

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestPauseMeter_CountsOnlyLongGaps(t *testing.T) {
	now := time.Now()
	m := pauseMeter{until: now.Add(time.Minute), due: now.Add(pauseTick)}
	for _, late := range []time.Duration{0, shortestPause - 1, 3 * time.Second, 0, shortestPause} {
		now = now.Add(pauseTick + late)
		m.tick(now)
	}
	if want := 3*time.Second + shortestPause; m.total != want {
		t.Errorf("got %v, want %v", m.total, want)
	}
}

func TestPauseMeter_TicksOnlyUntilTheLongestWatchEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var m pauseMeter
		wantTicks := func(want bool) {
			t.Helper()
			synctest.Wait()
			m.mu.Lock()
			defer m.mu.Unlock()
			if m.due.IsZero() == want {
				t.Errorf("ticking is %t", !want)
			}
		}
		m.read(t.Context(), 0)
		wantTicks(false)
		for range 2 {
			m.read(t.Context(), 10*time.Second)
			m.read(t.Context(), time.Second)
			time.Sleep(9 * time.Second)
			wantTicks(true)
			time.Sleep(time.Minute)
			wantTicks(false)
		}
		if got := m.read(t.Context(), 0); got != 0 {
			t.Errorf("the time between watches counts as a pause of %v", got)
		}
	})
}
