// Package wallclock keeps the broker's time, which stamps messages and decides when they are due or old. It follows the
// host's wall clock only while there is no reason to doubt that clock.
//
// The time is the monotonic clock plus an offset, so a step of the host's clock does not move it. These rules, in
// order, change the offset:
//
//  1. Two connected nodes whose host clocks agree set the time for all. The time is then confirmed. So is the
//     median of three clocks that only nearly agree.
//  2. Otherwise a node with peers keeps the time that was confirmed last, on any of them. Nothing ages meanwhile.
//  3. If none has a confirmed time, they choose the earliest clock that is not before the stored time.
//  4. A broker without peers that report their clocks adopts a step of its host's clock after Grace.
//  5. A standalone broker does not wait for a forward step of up to MaxCorrection; see NewStandalone.
//
// All of these can be wrong together, so a forward step never makes data old at once; see Steps. Nodes share their
// steps, so that it does not matter which of them leads.
//
// The package does no I/O, apart from System. docs/internals/time.md lists every use of the time.
package wallclock

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/internal/mutant"
)

const (
	// Tolerance is how far two clocks may differ and still agree. Smaller steps of the host's clock are followed.
	Tolerance = time.Second
	// Grace is how long a step of the host's clock must last before a broker adopts it without confirmation.
	Grace = time.Hour
	// MaxLeaderSkew is how wrong a node's clock may be before it leaves the leadership to another.
	MaxLeaderSkew = time.Minute
	// Interval is how often a cluster node calls Tick, and sends each peer a Report.
	Interval = 500 * time.Millisecond

	// confirmedTolerance is how far the host's clock may be from a confirmed time for readers to get it. That time may
	// already be off by Tolerance, and the two errors would add up.
	confirmedTolerance = 10 * time.Millisecond
	// doubtFor is how long a forward step may be taken back without waiting for Grace.
	doubtFor = 24 * time.Hour
	// never is a monotonic time before any other. Subtracting it does not overflow.
	never = time.Duration(-1 << 62)
)

// Source reads a host's clocks: a monotonic time, and the wall clock as the time since the Unix epoch. Any goroutine
// may call it.
type Source func() (monotonic, wall time.Duration)

// Clock is the broker's time. Any goroutine may call its methods.
type Clock struct {
	source Source
	bootID string
	// standalone: the broker is configured without peers.
	standalone bool
	// published is what readers need, so that they take no lock.
	published atomic.Pointer[reading]

	mu sync.Mutex
	// offset is the broker's time minus the monotonic time. All clocks are compared by such offsets.
	offset time.Duration
	// stored is the time of the Record that the clock began with, or 0.
	stored time.Duration
	// guessed: the host's clock was before the stored time at the start, so offset is only a lower bound.
	guessed bool
	// confirmedAt is when two nodes last agreed on the time, or never.
	confirmedAt time.Duration
	// pending is the step of the host's clock that waits for Grace. Its since is never if there is none.
	pending struct{ offset, since time.Duration }
	steps   Steps
	// corrections are the steps that count toward MaxCorrection.
	corrections Steps
	// settled is a copy of steps without the provisional ones. Those were taken before the first confirmation, while no
	// leader used the time. It is nil once all steps count.
	settled *Steps
	// rebootedAt is when the clock resumed from the Record of another boot, or never.
	rebootedAt time.Duration
	peers      []peer
	// paused: there are peers, but no two clocks agree.
	paused bool
}

// reading is an immutable copy of a Clock's state.
type reading struct {
	offset time.Duration
	steps  Steps
	// correctionLimit is the largest forward step that the next Tick would follow.
	correctionLimit time.Duration
	// confirmed: two nodes have agreed on the time at some point.
	confirmed bool
	// While paused, ages count only up to the time agedUntil.
	paused    bool
	agedUntil time.Duration
}

// New returns a clock that continues from last, which is nil if nothing was stored. bootID names the current boot of
// the host; it is empty if the monotonic clock does not outlive the process.
func New(source Source, bootID string, last *Record) *Clock {
	c := &Clock{source: source, bootID: bootID}
	c.begin(last)
	return c
}

func (c *Clock) begin(last *Record) {
	now, wall := c.source()
	c.offset, c.settled = wall-now, new(Steps)
	c.confirmedAt, c.pending.since, c.rebootedAt = never, never, never
	if last != nil {
		c.resume(now, last)
	}
	c.decide(now, wall-now)
}

// Ms returns the time in Unix milliseconds.
func (c *Clock) Ms() uint64 { return millis(c.read()) }

// Now returns the time, without a monotonic reading. A nil Clock returns the host's.
func (c *Clock) Now() time.Time {
	if c == nil {
		return time.Now().Round(0)
	}
	return time.Unix(0, int64(c.read()))
}

// Confirmed returns the time if two nodes have confirmed it, and otherwise the host's. It is for checks against another
// system's clock that must follow a correction of the host's at once.
func (c *Clock) Confirmed() time.Time {
	if c == nil || c.published.Load().confirmed {
		return c.Now()
	}
	_, wall := c.source()
	return time.Unix(0, int64(wall))
}

// IsConfirmed reports whether two nodes have agreed on the time at some point.
func (c *Clock) IsConfirmed() bool { return c.published.Load().confirmed }

// AgingMs returns the time in Unix milliseconds by which data ages that is kept for the given time. It equals Ms unless
// the time has recently stepped forward, the nodes disagree about it, or a standalone broker's host clock is behind.
func (c *Clock) AgingMs(kept time.Duration) uint64 {
	// The time and its steps come from one reading. A correction cancels a step and the time that it led to together.
	r := c.published.Load()
	now, wall := c.source()
	t := r.timeAt(now, wall)
	if r.paused {
		t = min(t, r.agedUntil)
	}
	t -= r.steps.Within(now, kept)
	if c.standalone {
		t = min(t, wall)
	}
	return millis(t)
}

// read returns the broker's time.
func (c *Clock) read() time.Duration {
	r := c.published.Load()
	now, wall := c.source()
	if step := wall - now - r.offset; step > Tolerance && step <= r.correctionLimit {
		// Waiting for the next tick would stamp the first messages after a correction early, and cut their delays.
		c.Tick()
		r = c.published.Load()
	}
	return r.timeAt(now, wall)
}

// timeAt returns the broker's time for a reading of the host's clocks.
func (r *reading) timeAt(now, wall time.Duration) time.Duration {
	tolerance := Tolerance
	if r.confirmed {
		tolerance = confirmedTolerance
	}
	if (wall-now-r.offset).Abs() <= tolerance || mutant.Is("stamp-host-clock") {
		return wall
	}
	return now + r.offset
}

func millis(d time.Duration) uint64 { return uint64(max(d.Milliseconds(), 0)) }

// Tick applies the rules to the host's clock and the peers' latest reports, and returns the result.
func (c *Clock) Tick() Status {
	c.mu.Lock()
	defer c.mu.Unlock()
	now, wall := c.source()
	c.decide(now, wall-now)
	return c.status(now, wall-now)
}

// MarkInUse records that this node has a leader, which may stamp messages with a time that is not confirmed yet. A
// later correction then counts as a step, so that those messages do not age early. It returns true if that is new,
// and the Record should be stored.
func (c *Clock) MarkInUse() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	now, _ := c.source()
	// A node that rejoins can hear of the leader just before it measures the leader's clock. Its own time is not used.
	if !c.provisional() || !c.paused || len(c.measured(now)) == 0 {
		return false
	}
	c.settled = nil
	return true
}

// provisional reports whether the time is neither confirmed nor in use.
func (c *Clock) provisional() bool { return c.confirmedAt == never && c.settled != nil }

// inUse reports whether messages may have been stamped with a time that is not confirmed.
func (c *Clock) inUse() bool { return c.confirmedAt == never && c.settled == nil }

// lastingSteps returns the steps that remain if the current time is confirmed. A confirmation shows how long this node
// was stopped. The stop is then no step, and it counts toward the age of earlier steps. Otherwise each reboot would
// extend them for the whole cluster.
func (c *Clock) lastingSteps() Steps {
	switch {
	case !c.provisional():
		return c.steps
	case c.rebootedAt == never:
		return *c.settled
	}
	stopped := max(c.rebootedAt+c.offset-c.stored, 0)
	return restoreSteps(c.rebootedAt-stopped, c.settled.recorded(c.rebootedAt))
}

// decide chooses the offset and publishes it. host is the offset of the host's clock.
func (c *Clock) decide(now, host time.Duration) {
	peers, reporting := c.measured(now), len(c.peers) > 0
	if mutant.Is("trust-own-clock") {
		peers, reporting = nil, false
	}
	if c.standalone {
		c.followCorrection(now, host)
	}
	if len(peers) == 0 {
		c.followHost(now, host)
	} else {
		// With a peer's clock to go by, the time is no longer a guess that the host's next step may replace.
		c.pending.since, c.guessed = never, false
		c.followPeers(now, host, peers)
		c.learnSteps(now, peers)
	}
	c.paused = reporting && now-c.confirmedAt > confirmedFor

	r := &reading{offset: c.offset, steps: c.steps, confirmed: c.confirmedAt != never, paused: c.paused}
	r.agedUntil, r.correctionLimit = c.stored, c.correctionLimit(now)
	if r.confirmed {
		r.agedUntil = c.confirmedAt + c.offset
	}
	c.published.Store(r)
}

// followHost applies rule 4.
func (c *Clock) followHost(now, host time.Duration) {
	step := host - c.offset
	if c.pending.since == never || (host-c.pending.offset).Abs() > Tolerance {
		c.pending.since = now
	}
	c.pending.offset = host
	switch {
	case step.Abs() <= Tolerance && c.confirmedAt != never:
		// Small steps add up. A node that has lost its peers would pass their sum on as a confirmed time.
		c.pending.since = never
		return
	case step.Abs() <= Tolerance:
	case now-c.pending.since >= Grace:
		c.confirmedAt = never
	case c.guessed && step > 0:
		// The host has learned the time after its boot. The step is the length of the stop.
		c.guessed, c.offset, c.pending.since = false, host, never
		c.countStop(now, step)
		return
	case c.confirmedAt == never && step < 0 && -step <= c.steps.Within(now, doubtFor)+Tolerance:
		// The host takes back a step that the broker adopted. Waiting would stamp more messages in the future.
		c.corrections = c.corrections.With(now, step)
	default:
		return
	}
	c.pending.since = never
	c.moveTo(now, host)
}

// followPeers applies rules 1 to 3.
func (c *Clock) followPeers(now, host time.Duration, peers []*peer) {
	if agreed, ok := majority(host, peers); ok {
		c.confirm(now, agreed, now)
		return
	}
	for _, p := range peers {
		if c.confirmedAt != never && p.delayed() && p.brokerWithinMargin(c.offset) {
			// After a pause, the difference may be all error. Following it, and then the next report, would be a step.
			continue
		}
		if p.confirmedAt > c.confirmedAt {
			c.confirm(now, p.brokerOffset(host), p.confirmedAt)
		}
	}
	if c.confirmedAt == never {
		c.moveTo(now, earliestPlausible(host, peers, c.stored-now))
	}
}

// learnSteps merges the peers' steps into this node's. It follows the choice of the offset, so that a step which both
// nodes take counts once.
func (c *Clock) learnSteps(now time.Duration, peers []*peer) {
	for _, p := range peers {
		// A peer that is ahead has steps that this node has taken back or has yet to take. They are left out.
		lead := c.offset - p.broker
		if !c.inUse() || lead <= Tolerance+p.margin {
			lead = min(lead, 0)
		}
		// A positive lead remains only under rule 3, where the peer may be stamping messages with its earlier time.
		c.steps = c.steps.merge(p.steps.With(now, lead))
	}
}

// confirm adopts an offset on which two nodes agreed at the given time.
func (c *Clock) confirm(now, offset, at time.Duration) {
	c.moveTo(now, offset)
	c.steps = c.lastingSteps()
	c.confirmedAt, c.settled = at, nil
}

func (c *Clock) moveTo(now, offset time.Duration) {
	if step := offset - c.offset; step.Abs() > Tolerance {
		c.steps, c.guessed = c.steps.With(now, step), false
	}
	c.offset = offset
}
