package client

import (
	"math/rand/v2"
	"slices"
	"time"
)

const (
	// maxRun is normally the longest that consecutive keyless messages go to one replica group. It bounds what a group that has just stopped can take.
	maxRun = 10 * time.Millisecond
	// A run to a group with bulkBacklog messages in flight lasts maxBulkRun instead, because larger commits cost the broker less per message.
	bulkBacklog = 256
	maxBulkRun  = 40 * time.Millisecond
	// slowFactor is how many times a group must cost as much as another to lose its turn.
	slowFactor = 2
	// latencyFloor and backlogFloor keep the noise in small values out of a group's cost.
	latencyFloor = 5 * time.Millisecond
	backlogFloor = 64
	// turnSlack is how far a group's backlog may exceed the shortest before it has to wait for its turn.
	turnSlack = 16
	// stallAfter is how long a group may leave all requests without a response before it counts as down.
	stallAfter = time.Second
	// probeAfter is how long a slow or refusing group is avoided before one message tests it. It doubles with each refused probe, up to maxProbeAfter.
	probeAfter    = time.Second
	maxProbeAfter = 32 * time.Second
)

var balanceEpoch = time.Now()

// balanceClock reads only the monotonic clock, which is cheaper than time.Now.
func balanceClock() time.Duration { return time.Since(balanceEpoch) }

// groupHealth is what a Producer has observed of one replica group: a latency estimate and a circuit breaker. Times are from balanceClock.
//
// The breaker opens when the connection is lost or a publish is refused. It closes when a new connection has reached the leader, or a publish is
// stored. The messages that still await a response are retried anyway and serve as probes; a new one is risked only
// when there are none.
type groupHealth struct {
	connected bool
	refusing  bool
	openedAt  time.Duration // when the breaker last opened
	probeAt   time.Duration // when a refusing group may get a probe
	probeWait time.Duration
	storedAt  time.Duration

	// One message at a time is timed, from its acceptance to its result.
	ahead     int // results until that of the timed message; 0 if there is none
	timedFrom time.Duration
	latency   time.Duration // moving average
	sampledAt time.Duration
	samples   uint64

	credit int // for the balancer's weighted round robin
}

func (h *groupHealth) closed() bool { return h.connected && !h.refusing }

func (h *groupHealth) connect() {
	h.connected, h.refusing, h.storedAt = true, false, balanceClock()
}

func (h *groupHealth) disconnect() {
	if h.closed() {
		h.openedAt = h.downSince(balanceClock())
	}
	h.connected = false
}

func (h *groupHealth) stored() { h.refusing, h.storedAt = false, balanceClock() }

// refused reports whether the refusal has opened the breaker.
func (h *groupHealth) refused() (opened bool) {
	now := balanceClock()
	switch opened = !h.refusing; {
	case opened:
		h.refusing, h.openedAt, h.probeWait = true, now, probeAfter
	case now >= h.probeAt:
		h.probeWait = min(2*h.probeWait, maxProbeAfter)
	}
	h.probeAt = now + h.probeWait
	return opened
}

// accepted is called for each new message, with the backlog that includes it.
func (h *groupHealth) accepted(backlog int) {
	if h.ahead == 0 {
		h.ahead, h.timedFrom = backlog, balanceClock()
	}
}

// completed is called for the results of n messages.
func (h *groupHealth) completed(n int) {
	if h.ahead == 0 {
		return
	}
	h.ahead = max(h.ahead-n, 0)
	if h.ahead > 0 {
		return
	}
	now := balanceClock()
	if sample := now - h.timedFrom; h.samples == 0 || h.timedFrom-h.sampledAt >= probeAfter {
		h.latency = sample // the average is out of date
	} else {
		h.latency += (sample - h.latency) / 4
	}
	h.sampledAt = now
	h.samples++
}

// works reports whether the breaker is closed and the group has not stalled.
func (h *groupHealth) works(now time.Duration) bool {
	return h.closed() && (h.ahead == 0 || now-max(h.timedFrom, h.storedAt) <= stallAfter)
}

// downSince returns when the group stopped working, or now if it works.
func (h *groupHealth) downSince(now time.Duration) time.Duration {
	switch {
	case h.works(now):
		return now
	case h.closed():
		return max(h.timedFrom, h.storedAt)
	default:
		return h.openedAt
	}
}

// needsProbe reports whether the group has been left alone for long enough to be tested with one message.
func (h *groupHealth) needsProbe(now time.Duration, backlog int) bool {
	if h.refusing {
		return h.connected && backlog == 0 && now >= h.probeAt
	}
	return h.connected && backlog == 0 && now-h.sampledAt >= probeAfter
}

// cost grows with the time that the next message can expect to wait.
func (h *groupHealth) cost(now time.Duration, backlog int) float64 {
	latency := max(h.latency, latencyFloor)
	if h.ahead > 0 {
		latency = max(latency, now-h.timedFrom)
	}
	return float64(latency) * float64(backlog+backlogFloor)
}

// balancer chooses the replica group for messages without key.
//
// Groups take turns in proportion to their partitions. The one whose turn it is is compared with another at random, and loses the turn if it
// is clearly slower. A turn is a run of messages that lasts one round trip: about what a single group would commit together. So batches stay
// large, while a sender that waits for each result still reaches another group each time.
type balancer struct {
	current *producerSession // has the turn; nil if nobody does
	samples uint64           // of current when the run began
	began   time.Duration
	ready   []*producerSession // scratch
}

// pick returns the session for a message of size bytes. It is full only if no working group has capacity.
func (b *balancer) pick(sessions []*producerSession, size int, now time.Duration) *producerSession {
	if s := b.current; s != nil && b.runLasts(now) && s.share.health.closed() && s.hasRoom(size) {
		return s
	}
	b.current, b.ready = nil, b.ready[:0]
	for _, s := range sessions {
		if h := &s.share.health; s.hasRoom(size) && (h.works(now) || h.needsProbe(now, s.backlog)) {
			b.ready = append(b.ready, s)
		}
	}
	if len(b.ready) == 0 {
		return leastBad(sessions, now)
	}
	turn := b.takeTurn()
	s := b.ready[turn]
	if others := len(b.ready) - 1; others > 0 {
		rival := b.ready[(turn+1+rand.IntN(others))%len(b.ready)]
		if rival.share.health.closed() && s.cost(now) > slowFactor*rival.cost(now) {
			if s.share.health.needsProbe(now, s.backlog) {
				return s // for this message only
			}
			s = rival
		}
	}
	b.current, b.samples, b.began = s, s.share.health.samples, now
	return s
}

// runLasts reports whether the current run may go on.
func (b *balancer) runLasts(now time.Duration) bool {
	if b.current.backlog >= bulkBacklog {
		return now-b.began < maxBulkRun
	}
	return now-b.began < maxRun && b.current.share.health.samples == b.samples
}

// takeTurn returns an index in ready, by smooth weighted round robin over the groups with the shortest backlogs: a fixed number of senders would
// otherwise queue at one group while another is idle. Ties fall at random, so that producers do not all begin at one group.
func (b *balancer) takeTurn() int {
	start := rand.IntN(len(b.ready))
	shortest := slices.MinFunc(b.ready, func(x, y *producerSession) int { return x.backlog - y.backlog }).backlog
	best, total := -1, 0
	for n := range b.ready {
		i := (start + n) % len(b.ready)
		s := b.ready[i]
		if s.backlog > shortest+turnSlack {
			continue
		}
		total += len(s.owned)
		s.share.health.credit += len(s.owned)
		if best < 0 || s.share.health.credit > b.ready[best].share.health.credit {
			best = i
		}
	}
	b.ready[best].share.health.credit -= total
	return best
}

// leastBad returns the cheapest working session or, if all are down, the one that worked last: it is the likeliest to be in a mere failover.
func leastBad(sessions []*producerSession, now time.Duration) *producerSession {
	best := sessions[0]
	for _, s := range sessions[1:] {
		since, bestSince := s.share.health.downSince(now), best.share.health.downSince(now)
		if s.endErr == nil && (best.endErr != nil || since > bestSince || since == bestSince && s.cost(now) < best.cost(now)) {
			best = s
		}
	}
	return best
}

func (s *producerSession) cost(now time.Duration) float64 { return s.share.health.cost(now, s.backlog) }

// hasRoom reports whether some partition of the session is within the limits for a message of size bytes.
func (s *producerSession) hasRoom(size int) bool {
	n := len(s.owned)
	return s.backlog == 0 || s.backlog < maxPublishes && !s.batcher.fills(s.backlog, s.bytes, n) &&
		s.bytes+size <= s.opts.MaxBufferedBytes
}
