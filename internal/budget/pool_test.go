package budget

import (
	"bytes"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func fill(s *Share) int64 {
	for s.TryAdd(1) {
	}
	return s.Used()
}

func TestPool_EachCrowdLeavesMemoryForTheNext(t *testing.T) {
	p := NewPool(6400, nil)
	for i, want := range []int64{4800, 1200, 300, 200, 200} { // the last two have the floor
		if got := fill(p.Open(Spec{Max: 1 << 20})); got != want {
			t.Errorf("crowd %d got %d bytes, want %d", i, got, want)
		}
	}
	if got := p.Open(Spec{Kind: Priority, Max: 1 << 20}).Limit(); got != 4800 {
		t.Errorf("a share with priority may take %d bytes", got)
	}
	if got := p.Open(Spec{Kind: Fixed, Max: 9000}).Limit(); got != 9000 {
		t.Errorf("a fixed share may take %d bytes", got)
	}
}

func TestPool_AnEarlierCrowdYieldsAsItDrains(t *testing.T) {
	p := NewPool(7000, nil)
	first, second := p.Open(Spec{Max: 1 << 20}), p.Open(Spec{Max: 1 << 20})
	for range 10 {
		for _, s := range []*Share{first, second} {
			s.Add(-s.Used())
			fill(s)
		}
	}
	if a, b := first.Used(), second.Used(); max(a, b) > 3050 || min(a, b) < 2950 {
		t.Errorf("the crowds hold %d and %d bytes, want about 3000 each", a, b)
	}
}

func TestShare_AdmitsAnySizeBelowItsLimitButNotBeyondItsMaximum(t *testing.T) {
	s := NewPool(100, nil).Open(Spec{Max: 1000})
	if !s.TryAdd(10) || s.TryAdd(991) || !s.TryAdd(990) {
		t.Errorf("got %+v", s.Usage())
	}
	s.Add(-900)
	if s.TryAdd(1) {
		t.Errorf("a share above its limit grew: %+v", s.Usage())
	}
}

func TestShare_WarnsOnlyIfItStaysFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		b := New(NewPool(1000, slog.New(slog.NewTextHandler(&log, nil))), "test", Elastic, testLimits)
		greedy, late := open(b, "greedy"), open(b, "late")
		warningsAfter := func(d time.Duration) int {
			time.Sleep(d)
			synctest.Wait()
			return strings.Count(log.String(), "budget=test used_bytes=700")
		}
		greedy.mustTake(t, 700)
		late.ask(700)
		late.Withdraw()
		if n := warningsAfter(2 * alarmDelay); n != 0 {
			t.Errorf("a burst was reported: %s", &log)
		}
		for range 10 {
			late.Withdraw()
			late.ask(700)
			warningsAfter(2 * alarmDelay)
		}
		if n := warningsAfter(alarmInterval); n != 1 || !strings.Contains(log.String(), "holder=greedy") {
			t.Errorf("want one warning that names the holder: %s", &log)
		}
	})
}

// Each job passes some budgets in their order, and keeps its memory in each until it ends. Sizes exceed the whole pool,
// which also changes its size. Every job must end, and the total must stay within the pool's bound.
func TestPool_RandomJobsAcrossBudgetsNeverDeadlock(t *testing.T) {
	for seed := *firstSeed; seed < *firstSeed+300; seed++ {
		if err := runRandomJobs(rand.New(rand.NewPCG(seed, 1))); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
	}
}

func runRandomJobs(r *rand.Rand) error {
	const largestPool, largestJob = 8000, 9000
	p := NewPool(largestPool, nil)
	budgets := make([]*Budget, 2+r.IntN(5))
	for i := range budgets {
		budgets[i] = New(p, fmt.Sprint(i), Elastic, Limits{Shared: 1 << 20, Reserve: 50, Small: 10})
	}
	type stage struct {
		client
		bytes int64
	}
	type job struct {
		stages []stage
		next   int
	}
	jobs := make([]*job, 60)
	for i := range jobs {
		jobs[i] = new(job)
		for _, b := range budgets {
			if r.IntN(2) == 0 {
				size := 1 + r.Int64N([]int64{10, 300, 300, largestJob}[r.IntN(4)])
				jobs[i].stages = append(jobs[i].stages, stage{open(b, "job"), size})
			}
		}
	}
	bound := largestPool + int64(len(budgets))*largestJob
	for len(jobs) > 0 {
		p.Resize(1 + r.Int64N(largestPool))
		r.Shuffle(len(jobs), func(a, b int) { jobs[a], jobs[b] = jobs[b], jobs[a] })
		progressed, unfinished := false, jobs[:0]
		for _, j := range jobs {
			if j.next == len(j.stages) {
				for _, s := range j.stages {
					s.Release(s.bytes)
				}
				progressed = true
				continue
			}
			s := j.stages[j.next]
			s.ask(s.bytes)
			if s.Collect() > 0 {
				j.next, progressed = j.next+1, true
			}
			unfinished = append(unfinished, j)
			if p.Used() > bound {
				return fmt.Errorf("%d bytes are in use: %+v", p.Used(), p.Usage())
			}
		}
		jobs = unfinished
		if !progressed {
			return fmt.Errorf("%d jobs are stuck: %+v", len(jobs), p.Usage())
		}
	}
	if p.Used() != 0 {
		return fmt.Errorf("%d bytes were not returned", p.Used())
	}
	return nil
}

// The admin port lists the budgets while the listeners still open theirs.
func TestPool_ListsABudgetOnlyWhenItIsComplete(t *testing.T) {
	for range 200 {
		p := NewPool(1<<20, nil)
		listed := make(chan []Usage)
		go func() {
			var list []Usage
			for len(list) == 0 {
				list = p.Usage()
				runtime.Gosched()
			}
			listed <- list
		}()
		New(p, "test", Elastic, Limits{Shared: 100, Reserve: 10})
		if got, want := (<-listed)[0], (Usage{Name: "test", Limit: 110}); got != want {
			t.Fatalf("got %+v, want %+v", got, want)
		}
	}
}
