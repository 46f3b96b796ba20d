package engine

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/wallclock"
)

const (
	// saveTimeEvery is how often the broker's time is stored if it has not stepped.
	saveTimeEvery = time.Minute
	// awaitPeersFor is how long a node waits for its peers' clocks before it warns of what its own implies.
	awaitPeersFor = 10 * time.Second
)

// ClockStatus describes a broker's time for operators.
type ClockStatus struct {
	wallclock.Status
	// MaxRoundTrip is the longest round trip between nodes that the lease settings allow; 0 on a standalone broker.
	MaxRoundTrip time.Duration
	Future       []FutureTopic
}

// ClockStatus returns the state of a standalone broker's time. Any goroutine may call it.
func (e *Engine) ClockStatus() ClockStatus {
	if e.timekeeper == nil {
		return ClockStatus{} // the node has it
	}
	return e.timekeeper.status()
}

// WallClock returns the broker's time.
func (e *Engine) WallClock() *wallclock.Clock { return e.clock }

// timekeeper maintains the broker's time for the life of a process: it ticks the clock, logs what changes, and stores
// it. A stepped engine has no goroutine for that, so its owner calls tickIfDue, and nothing is stored.
type timekeeper struct {
	clock  *wallclock.Clock
	log    *slog.Logger
	file   *clockFile // nil if stepped
	future futureTopics
	latest atomic.Pointer[wallclock.Status]
	// clustered: the broker has peers.
	clustered bool

	// Owned by the goroutine that ticks.
	tickAt, scanAt time.Duration
	loggedSteps    time.Duration // Status.Stepped as far as it was logged

	cancel context.CancelFunc // nil until start
	done   chan struct{}
}

func newTimekeeper(o *Options, log *slog.Logger) *timekeeper {
	k := &timekeeper{log: log, future: futureTopics{log: log}}
	source, bootID := wallclock.System()
	if c := o.Clock; c != nil {
		bootID = ""
		source = func() (monotonic, wall time.Duration) { return c.Now(), time.Duration(c.WallMs()) * time.Millisecond }
	}
	var last *wallclock.Record
	if !o.Stepped {
		k.file = &clockFile{dir: o.DataDir, log: log}
		last = k.file.load()
	}
	if last != nil {
		for _, s := range last.Steps {
			k.loggedSteps += s.Size // by an earlier process
		}
	}
	k.clock = wallclock.New(source, bootID, last)
	k.latest.Store(new(wallclock.Status))
	return k
}

// start begins to tick and to store the time. engine returns the open engine, or nil.
func (k *timekeeper) start(engine func() *Engine) {
	if k.file == nil {
		return
	}
	began := time.Now()
	k.tick(0, engine())
	ctx, cancel := context.WithCancel(context.Background())
	k.cancel, k.done = cancel, make(chan struct{})
	go func() {
		defer close(k.done)
		ticker := time.NewTicker(wallclock.Interval)
		defer ticker.Stop()
		var saved wallclock.Status
		for saveAt := time.Duration(0); ctx.Err() == nil; {
			now := time.Since(began)
			st := k.tick(now, engine())
			if now >= saveAt || st.Stepped != saved.Stepped || st.Confirmed != saved.Confirmed || skewChanged(st, saved) {
				k.file.save(k.clock.Record())
				saved, saveAt = st, now+saveTimeEvery
			}
			select {
			case <-ticker.C:
			case <-ctx.Done():
			}
		}
		k.file.save(k.clock.Record())
	}()
}

// stop stores the time once more, and waits for that unless ctx ends first.
func (k *timekeeper) stop(ctx context.Context) {
	if k.cancel == nil {
		return
	}
	k.cancel()
	select {
	case <-k.done:
	case <-ctx.Done():
	}
}

// tickIfDue ticks a stepped engine's clock every wallclock.Interval.
func (k *timekeeper) tickIfDue(now time.Duration, e *Engine) {
	if now >= k.tickAt {
		k.tickAt = now + wallclock.Interval
		k.tick(now, e)
	}
}

// tick updates the clock and logs what has changed. e may be nil.
func (k *timekeeper) tick(now time.Duration, e *Engine) wallclock.Status {
	st := k.clock.Tick()
	k.logChanges(k.latest.Swap(&st), &st)
	if k.clustered && !st.Confirmed && (now < awaitPeersFor || st.Paused) {
		return st // the peers may yet correct the time, and confirm the length of the stop
	}
	if step := st.Stepped - k.loggedSteps; step > 0 {
		k.log.Warn("the time has advanced by a long stop or a clock step; "+
			"that does not count toward the age of data for one retention period",
			logevent.ClockStepped.Attr(), "by", step.Round(time.Second))
	}
	k.loggedSteps = st.Stepped
	if e != nil && now >= k.scanAt {
		k.scanAt = now + futureScanEvery
		k.future.scan(e)
	}
	return st
}

func skewChanged(a, b wallclock.Status) bool { return (a.Skew - b.Skew).Abs() > wallclock.Tolerance }

func (k *timekeeper) logChanges(was, st *wallclock.Status) {
	switch {
	case st.Skewed() && (!was.Skewed() || skewChanged(*was, *st)):
		attrs := []any{logevent.ClockSkewed.Attr(), "host_ahead_by", st.Skew.Round(time.Millisecond)}
		if st.AdoptIn > 0 {
			attrs = append(attrs, "adopted_in", st.AdoptIn.Round(time.Second))
		}
		k.log.Warn("the host's clock differs from the broker's time and is not used; check its synchronization", attrs...)
	case !st.Skewed() && was.Skewed():
		k.log.Info("the host's clock agrees with the broker's time again", logevent.ClockAgrees.Attr())
	}
	switch {
	case st.Paused && !was.Paused:
		k.log.Warn("no two connected nodes agree on the time; removal by age is paused", logevent.ClockDisputed.Attr())
	case !st.Paused && was.Paused && len(st.Peers) > 0:
		k.log.Info("two nodes agree on the time again; removal by age resumes", logevent.ClockAgrees.Attr())
	}
}

func (k *timekeeper) status() ClockStatus {
	return ClockStatus{Status: *k.latest.Load(), Future: k.future.list()}
}
