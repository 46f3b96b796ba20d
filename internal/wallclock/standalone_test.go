package wallclock

import (
	"testing"
	"time"
)

func newStandalone(t *testing.T) (*world, *host) {
	w := newWorld(t, 1)
	h := w.hosts[0]
	h.newClock = NewStandalone
	h.start()
	return w, h
}

func TestStandalone_FollowsACorrectionAtOnceWithoutAgingData(t *testing.T) {
	for _, step := range []time.Duration{2 * time.Second, 4 * time.Minute, 8 * time.Hour, MaxCorrection} {
		w, h := newStandalone(t)
		h.shift = step
		if got, want := h.clock.AgingMs(time.Minute), millis(epoch+w.now); got != want {
			t.Errorf("just after a step of %v, data ages by the time %d, want %d", step, got, want)
		}
		h.wantTime(step) // before any tick
		w.pass(time.Minute)
		h.wantLag(time.Hour, step)
		h.wantLag(time.Minute, 0)
		if h.status.Skewed() || h.status.AdoptIn != 0 {
			t.Errorf("the status after a step of %v is %+v", step, h.status)
		}
	}
}

func TestStandalone_WaitsForALargeOrBackwardStep(t *testing.T) {
	for _, step := range []time.Duration{MaxCorrection + 2*time.Second, year, -time.Minute} {
		w, h := newStandalone(t)
		h.shift = step
		h.wantTime(0)
		w.pass(Grace - time.Minute)
		h.wantTime(0)
		w.pass(2 * time.Minute)
		h.wantTime(step)
		h.wantLag(day, max(step, 0))
	}
}

func TestStandalone_LimitsTheSumOfRecentCorrections(t *testing.T) {
	const step = 16 * time.Hour
	for name, tc := range map[string]struct {
		between func(*host)
		follows bool
	}{
		"at once":         {func(*host) {}, false},
		"after a restart": {func(h *host) { h.stop(); h.start() }, false},
		"after a reboot":  {func(h *host) { h.reboot(time.Minute, h.shift) }, false},
		"an hour later":   {func(h *host) { h.w.pass(Grace) }, true},
		"taken back":      {func(h *host) { h.shift = 0; h.w.pass(Interval); h.wantTime(0) }, true},
	} {
		t.Run(name, func(t *testing.T) {
			w, h := newStandalone(t)
			h.reboot(3*day, 0) // a long stop is no correction
			h.shift = step
			h.wantTime(step)
			tc.between(h)
			h.shift += step
			w.pass(time.Minute)
			if tc.follows {
				h.wantTime(h.shift)
			} else {
				h.wantTime(step)
			}
		})
	}
}

func TestStandalone_NothingIsOlderThanTheHostSays(t *testing.T) {
	w, h := newStandalone(t)
	h.shift = -8 * time.Hour
	w.pass(time.Minute)
	h.wantTime(0)
	h.wantLag(time.Second, 8*time.Hour)
}

func TestStandalone_DoubtsABootClockThatIsAheadOfTheWallClock(t *testing.T) {
	w, h := newStandalone(t)
	h.shift = time.Hour
	w.pass(Interval)
	h.stop()
	h.bootAt -= 30 * day
	h.start()
	h.wantTime(time.Hour)
	h.wantLag(day, time.Hour) // the step has not aged either
}

func TestStandalone_ARestartDoesNotAdoptAWrongClock(t *testing.T) {
	for _, shift := range []time.Duration{year, -year, -40 * time.Second} {
		w, h := newStandalone(t)
		h.stop()
		w.now += 3 * day
		h.shift = shift
		h.start()
		h.wantTime(0)
		h.wantLag(day, max(-shift, 0))
	}
}

func TestStandalone_TheFirstCorrectionAfterABootWithoutTheTimeAgesNothing(t *testing.T) {
	for _, stop := range []time.Duration{0, 10 * time.Minute, 3 * day} {
		w, h := newStandalone(t)
		h.reboot(stop, -year)
		h.wantTime(-stop)
		h.shift = 0
		w.pass(Interval)
		h.wantTime(0)
		h.wantLag(time.Minute, stop)
		h.shift = year
		w.pass(Interval)
		h.wantTime(0)
	}
}

func TestAccept_TakesAnyStepWithoutAgingData(t *testing.T) {
	for _, step := range []time.Duration{0, year, -year} {
		_, h := newStandalone(t)
		h.shift = step
		previewed := h.clock.Accept(true)
		h.wantTime(0)
		if got := h.clock.Accept(false); got != step || previewed != step {
			t.Errorf("a step of %v was previewed as %v and accepted as %v", step, previewed, got)
		}
		h.wantTime(step)
		h.reboot(time.Minute, step)
		h.wantTime(step)
		h.wantLag(day, max(step, 0))
	}
}

func TestRestore_AClusterKeepsTheStepsOfTheBackupAndAddsItsAge(t *testing.T) {
	w := newWorld(t, 3)
	for _, h := range w.hosts {
		steps := []RecordedStep{{time.Hour, 30 * day}, {-year, -year}} // the second is invalid
		h.stored = &Record{Time: epoch + w.now - time.Minute, Steps: steps, Restored: true}
		h.start()
	}
	w.pass(time.Second)
	for _, h := range w.hosts {
		h.wantLag(day, 30*day+time.Minute)
		h.wantLag(time.Hour, time.Minute)
		h.wantLag(time.Second, 0)
	}
}

func TestBootClockID_DependsOnTheTimeNamespace(t *testing.T) {
	for offsets, want := range map[string]string{
		"": "b",
		"monotonic           5         0\nboottime            0         0\n": "b",
		"monotonic           0         0\nboottime      2592000         0\n": "b+2592000.000000000",
	} {
		if got := bootClockID("b", offsets); got != want {
			t.Errorf("the id for %q is %q, want %q", offsets, got, want)
		}
	}
}
