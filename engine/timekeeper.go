package engine

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/wallclock"
)

const (
	// saveTimeEvery is how often the broker's time is saved. A jump of the time, or another change of its status, is
	// saved at once.
	saveTimeEvery = time.Minute
	// peerClockTimeout is how long after its start a node waits for its peers to confirm the time. Until then it does
	// not warn about a jump of the time, which the peers may still correct.
	peerClockTimeout = 10 * time.Second
)

// ClockStatus describes a broker's time for operators.
type ClockStatus struct {
	wallclock.Status
	// MaxRoundTrip is the longest round trip between nodes that the lease settings allow; 0 on a standalone broker.
	MaxRoundTrip time.Duration
	Future       []FutureTopic
	// FuturePartitions has the affected partitions of each topic in Future, in ascending order.
	FuturePartitions map[string][]uint16
}

// ClockStatus returns the state of a standalone broker's time. Any goroutine may call it.
func (e *Engine) ClockStatus() ClockStatus {
	if e.timekeeper == nil {
		return ClockStatus{} // in a cluster, cluster.Node.ClockStatus has the status
	}
	return e.timekeeper.Status()
}

// WallClock returns the broker's time.
func (e *Engine) WallClock() *wallclock.Clock { return e.clock }

// AcceptClock makes a standalone broker adopt its host's clock at once. It returns how far the broker's time jumps,
// which is 0 if the two agree. The jump does not count toward the age of messages. A dry run changes nothing. Any
// goroutine may call it.
func (e *Engine) AcceptClock(dryRun bool) (step time.Duration, err error) {
	if e.timekeeper == nil {
		return 0, ErrClusterTime
	}
	return e.timekeeper.AcceptHostClock(dryRun)
}

// Timekeeper maintains the broker's time for the life of a process. It periodically updates the clock, logs changes of
// its status, and saves it. In a simulated engine it has no goroutine, and its owner calls tickIfDue instead.
type Timekeeper struct {
	clock                  *wallclock.Clock
	log                    *slog.Logger
	store                  timeStore
	futureTimestampScanner futureTimestampScanner
	latestClockStatus      atomic.Pointer[wallclock.Status]
	// hasPeers is set if the broker has peers.
	hasPeers  bool
	simulated bool
	// hasLeader is set by a node's control loop.
	hasLeader atomic.Bool
	// earlyTickRequests holds a request for an early tick.
	earlyTickRequests chan struct{}

	// Owned by the goroutine that ticks.
	nextTickAt, nextFutureTopicScanAt, nextSaveAt time.Duration
	lastSavedClockStatus                          wallclock.Status // at the last save
	loggedClockJumpTotal                          time.Duration    // the sum of the clock jumps that have been logged

	cancel context.CancelFunc // nil until start
	done   chan struct{}
}

// clockConstructor is wallclock.New or wallclock.NewStandalone.
type clockConstructor func(source wallclock.Source, bootID string, last *wallclock.Record) *wallclock.Clock

// suspendAwareClock is a Clock whose host can be suspended. The simulator has one.
type suspendAwareClock interface {
	// BootTime is like Now, but keeps running during a suspend.
	BootTime() time.Duration
}

// clockSource adapts c to a wallclock.Source.
func clockSource(c Clock) wallclock.Source {
	now := c.Now
	if b, ok := c.(suspendAwareClock); ok {
		now = b.BootTime
	}
	return func() (monotonic, wall time.Duration) { return now(), time.Duration(c.WallMs()) * time.Millisecond }
}

func newTimekeeper(o *Options, log *slog.Logger, newClock clockConstructor) *Timekeeper {
	k := &Timekeeper{log: log, futureTimestampScanner: futureTimestampScanner{log: log}, simulated: o.Stepped,
		earlyTickRequests: make(chan struct{}, 1)}
	source, bootID := wallclock.System()
	if o.Clock != nil {
		source, bootID = clockSource(o.Clock), ""
	}
	k.store = &clockFile{dir: o.DataDir, log: log}
	if o.Stepped {
		to, ok := o.Clock.(ClockStore)
		if ok {
			bootID = to.BootID()
		}
		k.store = simulatedTimeStore{to}
	}
	last := k.store.load()
	if last == nil && o.Clock == nil { // file times are meaningless for an injected clock
		if last = o.timeOfRestoredBackup(); last != nil {
			k.store.save(last) // a node removes its receipt, possibly before it first saves its own time
		} else {
			last = o.estimateLastWriteTime()
		}
	}
	if last != nil {
		for _, s := range last.Steps {
			k.loggedClockJumpTotal += s.Size // an earlier process has logged these
		}
	}
	k.clock = newClock(source, bootID, last)
	k.latestClockStatus.Store(new(wallclock.Status))
	return k
}

// NewNodeTimekeeper returns the timekeeper of a cluster's node, which outlives the node's engines.
func NewNodeTimekeeper(o *Options, log *slog.Logger, hasPeers bool) *Timekeeper {
	k := newTimekeeper(o, log, wallclock.New)
	k.hasPeers = hasPeers
	return k
}

// Clock returns the broker's time.
func (k *Timekeeper) Clock() *wallclock.Clock { return k.clock }

// LastTick returns the status that the clock had at its last update. The caller must not change it.
func (k *Timekeeper) LastTick() *wallclock.Status { return k.latestClockStatus.Load() }

// OnNodeTurn is called in every turn of a node's control loop. In a simulation it also updates the clock. e may be nil.
func (k *Timekeeper) OnNodeTurn(now time.Duration, e *Engine, hasLeader bool) {
	k.hasLeader.Store(hasLeader)
	if !k.LastTick().Confirmed && (k.clock.IsConfirmed() || (hasLeader && k.clock.MarkInUse())) {
		// The time has just been confirmed or put to use, so messages may soon be stamped with it. Save it early: after
		// a crash, the node can detect a jump of its clock only by comparing with the saved time.
		k.tickSoon()
	}
	if k.simulated {
		k.tickIfDue(now, e)
	}
}

// Start starts the goroutine that updates and saves the time. The callback current returns the open engine, or nil.
func (k *Timekeeper) Start(current func() *Engine) {
	if k.simulated {
		return
	}
	began := time.Now()
	k.tick(0, current())
	ctx, cancel := context.WithCancel(context.Background())
	k.cancel, k.done = cancel, make(chan struct{})
	go func() {
		defer close(k.done)
		ticker := time.NewTicker(wallclock.Interval)
		defer ticker.Stop()
		for ctx.Err() == nil {
			now := time.Since(began)
			k.saveIfDue(now, k.tick(now, current()))
			select {
			case <-ticker.C:
			case <-k.earlyTickRequests:
			case <-ctx.Done():
			}
		}
		if k.hasTimeWorthSaving(*k.latestClockStatus.Load()) {
			k.store.save(k.clock.Record())
		}
	}()
}

// saveIfDue saves the broker's time every saveTimeEvery, and whenever the clock's status has changed.
func (k *Timekeeper) saveIfDue(now time.Duration, st wallclock.Status) {
	changed := st.Stepped != k.lastSavedClockStatus.Stepped ||
		st.Confirmed != k.lastSavedClockStatus.Confirmed ||
		st.InUse != k.lastSavedClockStatus.InUse ||
		skewChanged(st, k.lastSavedClockStatus)
	if (changed || now >= k.nextSaveAt) && k.hasTimeWorthSaving(st) {
		k.store.save(k.clock.Record())
		k.lastSavedClockStatus, k.nextSaveAt = st, now+saveTimeEvery
	}
}

// hasTimeWorthSaving reports whether the broker's time may be saved. A cluster node may save it once two nodes have
// confirmed it, or once a leader uses it unconfirmed. Before that, the node knows only its host's clock, which may be
// ahead. If such a time were saved, the next start would reject the correct time as too early.
func (k *Timekeeper) hasTimeWorthSaving(st wallclock.Status) bool {
	measuring := st.Paused && len(st.Peers) == 0
	return !k.hasPeers || st.Confirmed || (k.hasLeader.Load() && !measuring)
}

// Stop stores the time once more, and waits for that unless ctx ends first.
func (k *Timekeeper) Stop(ctx context.Context) {
	if k.cancel == nil {
		return
	}
	k.cancel()
	select {
	case <-k.done:
	case <-ctx.Done():
	}
}

// AcceptHostClock implements Engine.AcceptClock. It returns ErrClusterTime if the broker has peers.
func (k *Timekeeper) AcceptHostClock(dryRun bool) (time.Duration, error) {
	if k.hasPeers {
		return 0, ErrClusterTime
	}
	step := k.clock.Accept(dryRun)
	k.tickSoon() // to log and store the step
	return step, nil
}

// tickSoon brings the next tick forward. Any goroutine may call it, except in a simulation.
func (k *Timekeeper) tickSoon() {
	if k.simulated {
		k.nextTickAt = 0
		return
	}
	select {
	case k.earlyTickRequests <- struct{}{}:
	default:
	}
}

// tickIfDue updates the clock if wallclock.Interval has passed since the last update. Only simulations use it.
func (k *Timekeeper) tickIfDue(now time.Duration, e *Engine) {
	if now >= k.nextTickAt {
		k.nextTickAt = now + wallclock.Interval
		k.saveIfDue(now, k.tick(now, e))
	}
}

// tick updates the clock and logs what has changed. e may be nil.
func (k *Timekeeper) tick(now time.Duration, e *Engine) wallclock.Status {
	st := k.clock.Tick()
	was := k.latestClockStatus.Swap(&st)
	k.logChanges(was, &st)
	if !k.hasPeers && (st.Stepped < was.Stepped || skewChanged(*was, st)) {
		k.nextFutureTopicScanAt = now // the time may have gone back
	}
	if k.hasPeers && !st.Confirmed && (now < peerClockTimeout || st.Paused) {
		return st // do not warn yet: the peers may still correct the time, or confirm how long this node was down
	}
	if step := st.Stepped - k.loggedClockJumpTotal; step > 0 {
		k.log.Warn("the time has advanced by a long stop, a restore or a clock step; "+
			"that does not count toward the age of data for one retention period",
			logevent.ClockStepped.Attr(), "by", step.Round(time.Second))
	}
	k.loggedClockJumpTotal = st.Stepped
	if e != nil && now >= k.nextFutureTopicScanAt {
		k.nextFutureTopicScanAt = now + futureTimestampScanInterval
		k.futureTimestampScanner.startScan(e)
	}
	return st
}

func skewChanged(a, b wallclock.Status) bool { return (a.Skew - b.Skew).Abs() > wallclock.Tolerance }

func (k *Timekeeper) logChanges(was, st *wallclock.Status) {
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

// Status returns the state of the broker's time. Any goroutine may call it.
func (k *Timekeeper) Status() ClockStatus {
	st := ClockStatus{Status: *k.latestClockStatus.Load()}
	st.Future, st.FuturePartitions = k.futureTimestampScanner.affectedTopics()
	return st
}

// ErrClusterTime is the error of AcceptClock on a node that has peers.
var ErrClusterTime = errors.New("a cluster uses the time on which two of its nodes agree: correct the hosts' clocks")
