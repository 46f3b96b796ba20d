package loopwatch

import (
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"
)

// untilStalled checks until a loop is reported, for at most limit, and returns how long that took, or 0.
func untilStalled(w *Watcher, limit time.Duration, between func(), loops ...Loop) time.Duration {
	for took := time.Duration(0); took <= limit; took += CheckEvery {
		if stalled, _ := w.Check(loops); len(stalled) > 0 {
			return took
		}
		between()
	}
	return 0
}

func TestWatcher_ReportsOnlyTheBlockedLoop(t *testing.T) {
	var w Watcher
	var idle, busy, blocked Pulse
	loops := []Loop{
		{Name: "idle", Pulse: &idle, Wake: idle.Beat},
		{Name: "busy", Pulse: &busy, Wake: func() { t.Error("a busy loop is woken") }},
		{Name: "blocked", Pulse: &blocked, Wake: func() {}},
	}
	if took := untilStalled(&w, time.Hour, busy.Beat, loops...); took != StallAfter {
		t.Errorf("reported after %v", took)
	}
	busy.Beat()
	if untilStalled(&w, time.Hour, busy.Beat, loops...) != 0 || !slices.Equal(w.Stalled(), []string{"blocked"}) {
		t.Errorf("stalled: %q", w.Stalled())
	}
	blocked.Beat()
	if _, recovered := w.Check(loops); len(recovered) != 1 || w.Stalled() != nil {
		t.Errorf("recovered: %v, stalled: %q", recovered, w.Stalled())
	}
}

func TestWatcher_AllowsLongerForAWaitOnAnotherLoop(t *testing.T) {
	var w Watcher
	var p Pulse
	p.WaitFor(func() {
		if took := untilStalled(&w, time.Hour, func() {}, Loop{Pulse: &p}); took != MaxWait {
			t.Errorf("reported after %v", took)
		}
	})
	if took := untilStalled(&w, time.Hour, func() {}, Loop{Pulse: &p}); took != StallAfter {
		t.Errorf("after the wait it is reported after %v", took)
	}
}

func TestWatcher_ForgetsAnEndedLoopButNotAStalledOne(t *testing.T) {
	var w Watcher
	var ended, blocked Pulse
	w.Check([]Loop{{Name: "ended", Pulse: &ended}})
	untilStalled(&w, time.Hour, func() {}, Loop{Name: "blocked", Pulse: &blocked})
	untilStalled(&w, time.Minute, func() {})
	if !slices.Equal(w.Stalled(), []string{"blocked"}) {
		t.Errorf("stalled: %q", w.Stalled())
	}
	blocked.Beat()
	w.Check(nil)
	if untilStalled(&w, time.Minute, func() {}) != 0 || len(w.watched) != 0 {
		t.Errorf("it still watches %d loops", len(w.watched))
	}
}

//go:noinline
func blockOn(release <-chan struct{}) { <-release }

func TestLoop_StacksShowWhereItIsBlocked(t *testing.T) {
	release := make(chan struct{})
	defer close(release)
	go blockOn(release)
	var stacks string
	for stacks == "" {
		runtime.Gosched()
		stacks = Loop{Frame: "loopwatch.blockOn"}.Stacks()
	}
	if !strings.HasPrefix(stacks, "loopwatch.blockOn (watcher_test.go:") || strings.Contains(stacks, "tRunner") {
		t.Errorf("stacks: %s", stacks)
	}
}

func TestWatcher_AWaitLastsAsLongAsTheAwaitedLoopMakesProgress(t *testing.T) {
	var w Watcher
	var waiter, worker Pulse
	loop := Loop{Pulse: &waiter, Awaits: []*Pulse{&worker}}
	waiter.WaitFor(func() {
		if took := untilStalled(&w, time.Hour, worker.Beat, loop); took != 0 {
			t.Errorf("reported after %v", took)
		}
		if took := untilStalled(&w, time.Hour, func() {}, loop); took != MaxWait {
			t.Errorf("once the work has stopped, it is reported after %v", took)
		}
	})
	if took := untilStalled(&w, time.Hour, worker.Beat, loop); took != StallAfter {
		t.Errorf("a loop that does not wait is reported after %v", took)
	}
}
