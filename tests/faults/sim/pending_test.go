package sim

import (
	"slices"
	"testing"
	"time"
)

func TestCatchup_KeepsPendingRoundsUntilTheyAreReplaced(t *testing.T) {
	s := formedFrom(t, writeOnceRuns)
	w := s.w
	h := w.hosts[w.leader().id%3]
	p := &producer{w: w, r: s.r, id: 1000, topic: s.topic, limit: 20, pipeline: 1}
	p.begin(w.leader().id)
	w.run(w.now+time.Second, p.done)
	h.kill() // no later round records the commit of the last one
	s.p99(200 * time.Millisecond)
	h.start()
	copied := func() bool { return slices.ContainsFunc(h.disk.Paths(), isPending) }
	w.run(w.now+10*time.Second, copied)
	if !copied() {
		t.Fatalf("the pending round was not copied. %s", w.failed)
	}
	w.run(w.now+time.Minute, func() bool { return !copied() })
	if copied() || w.failed != "" {
		t.Errorf("the copy remains: %v. %s", copied(), w.failed)
	}
}
