package client

import (
	"math/rand/v2"
	"slices"
	"time"
)

const (
	// maxTurnTime is normally the longest that consecutive keyless messages go to one replica group. It bounds what a
	// group that has just stopped can take.
	maxTurnTime = 10 * time.Millisecond
	// The turn of a group with bulkBacklog messages in flight lasts maxBulkTurnTime instead, because larger commits
	// cost the broker less per message.
	bulkBacklog     = 256
	maxBulkTurnTime = 40 * time.Millisecond
	// A group loses its turn if its cost exceeds slowFactor times that of one other, which is picked at random.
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
	connected       bool
	refusing        bool
	breakerOpenedAt time.Duration // when the breaker last opened
	probeAt         time.Duration // when a refusing group may get a probe
	probeWait       time.Duration
	storedAt        time.Duration

	// One message at a time is timed, from its acceptance to its result.
	resultsUntilSample int // results until that of the timed message; 0 if there is none
	sampleStart        time.Duration
	latency            time.Duration // moving average
	sampledAt          time.Duration
	samples            uint64

	currentWeight int // for the balancer's weighted round robin
}

func (h *groupHealth) breakerClosed() bool { return h.connected && !h.refusing }

func (h *groupHealth) onConnect() {
	h.connected, h.refusing, h.storedAt = true, false, balanceClock()
}

func (h *groupHealth) onDisconnect() {
	if h.breakerClosed() {
		h.breakerOpenedAt = h.downSince(balanceClock())
	}
	h.connected = false
}

func (h *groupHealth) onStored() { h.refusing, h.storedAt = false, balanceClock() }

// onRefused records a refused publish, and reports whether the group had been accepting them until now.
func (h *groupHealth) onRefused() (opened bool) {
	now := balanceClock()
	switch opened = !h.refusing; {
	case opened:
		h.refusing, h.breakerOpenedAt, h.probeWait = true, now, probeAfter
	case now >= h.probeAt:
		h.probeWait = min(2*h.probeWait, maxProbeAfter)
	}
	h.probeAt = now + h.probeWait
	return opened
}

// onAccepted is called for each new message, with the backlog that includes it.
func (h *groupHealth) onAccepted(backlog int) {
	if h.resultsUntilSample == 0 {
		h.resultsUntilSample, h.sampleStart = backlog, balanceClock()
	}
}

// onCompleted is called for the results of n messages.
func (h *groupHealth) onCompleted(n int) {
	if h.resultsUntilSample == 0 {
		return
	}
	h.resultsUntilSample = max(h.resultsUntilSample-n, 0)
	if h.resultsUntilSample > 0 {
		return
	}
	now := balanceClock()
	if sample := now - h.sampleStart; h.samples == 0 || h.sampleStart-h.sampledAt >= probeAfter {
		h.latency = sample // the average is out of date
	} else {
		h.latency += (sample - h.latency) / 4
	}
	h.sampledAt = now
	h.samples++
}

// isHealthy reports whether the breaker is closed and the group has not stalled.
func (h *groupHealth) isHealthy(now time.Duration) bool {
	return h.breakerClosed() && (h.resultsUntilSample == 0 || now-max(h.sampleStart, h.storedAt) <= stallAfter)
}

// downSince returns when the group stopped working, or now if it works.
func (h *groupHealth) downSince(now time.Duration) time.Duration {
	switch {
	case h.isHealthy(now):
		return now
	case h.breakerClosed():
		return max(h.sampleStart, h.storedAt)
	default:
		return h.breakerOpenedAt
	}
}

// needsProbe reports whether the group has been left alone for long enough to be tested with one message.
func (h *groupHealth) needsProbe(now time.Duration, backlog int) bool {
	if h.refusing {
		return h.connected && backlog == 0 && now >= h.probeAt
	}
	return h.connected && backlog == 0 && now-h.sampledAt >= probeAfter
}

// cost returns a score that grows with the time that the next message can expect to wait.
func (h *groupHealth) cost(now time.Duration, backlog int) float64 {
	latency := max(h.latency, latencyFloor)
	if h.resultsUntilSample > 0 {
		latency = max(latency, now-h.sampleStart)
	}
	return float64(latency) * float64(backlog+backlogFloor)
}

// balancer chooses the replica group for messages without key.
//
// Groups take turns in proportion to their partitions. The one whose turn it is is compared with another at random, and loses the turn if it
// is clearly slower. A turn is a run of messages that lasts one round trip: about what a single group would commit together. So batches stay
// large, while a sender that waits for each result still reaches another group each time.
type balancer struct {
	current        *producerSession // the session whose turn it is, or nil
	samplesAtStart uint64           // its count of latency samples when the turn began
	turnStart      time.Duration
	candidates     []*producerSession // scratch space for pick
}

// pick returns the session for a message of size bytes. It is full only if no working group has capacity.
func (b *balancer) pick(sessions []*producerSession, size int, now time.Duration) *producerSession {
	if s := b.current; s != nil && b.turnContinues(now) && s.share.health.breakerClosed() && s.hasCapacity(size) {
		return s
	}
	b.current, b.candidates = nil, b.candidates[:0]
	for _, s := range sessions {
		if h := &s.share.health; s.hasCapacity(size) && (h.isHealthy(now) || h.needsProbe(now, s.backlog)) {
			b.candidates = append(b.candidates, s)
		}
	}
	if len(b.candidates) == 0 {
		return fallbackSession(sessions, now)
	}
	turn := b.takeTurn()
	s := b.candidates[turn]
	if others := len(b.candidates) - 1; others > 0 {
		rival := b.candidates[(turn+1+rand.IntN(others))%len(b.candidates)]
		if rival.share.health.breakerClosed() && s.cost(now) > slowFactor*rival.cost(now) {
			if s.share.health.needsProbe(now, s.backlog) {
				return s // for this message only
			}
			s = rival
		}
	}
	b.current, b.samplesAtStart, b.turnStart = s, s.share.health.samples, now
	return s
}

// turnContinues reports whether the current session keeps its turn.
func (b *balancer) turnContinues(now time.Duration) bool {
	if b.current.backlog >= bulkBacklog {
		return now-b.turnStart < maxBulkTurnTime
	}
	return now-b.turnStart < maxTurnTime && b.current.share.health.samples == b.samplesAtStart
}

// takeTurn returns an index in candidates, by smooth weighted round robin over the groups with the shortest backlogs. A
// fixed number of senders would otherwise queue at one group while another is idle. Ties are broken at random, so that
// producers do not all begin at one group.
func (b *balancer) takeTurn() int {
	start := rand.IntN(len(b.candidates))
	shortest := slices.MinFunc(b.candidates, func(x, y *producerSession) int { return x.backlog - y.backlog }).backlog
	best, total := -1, 0
	for n := range b.candidates {
		i := (start + n) % len(b.candidates)
		s := b.candidates[i]
		if s.backlog > shortest+turnSlack {
			continue
		}
		total += len(s.ownParts)
		s.share.health.currentWeight += len(s.ownParts)
		if best < 0 || s.share.health.currentWeight > b.candidates[best].share.health.currentWeight {
			best = i
		}
	}
	b.candidates[best].share.health.currentWeight -= total
	return best
}

// fallbackSession returns the healthy session with the lowest cost. If all are down, it returns the one that failed
// last, which is the likeliest to be in a short failover.
func fallbackSession(sessions []*producerSession, now time.Duration) *producerSession {
	best := sessions[0]
	for _, s := range sessions[1:] {
		since, bestSince := s.share.health.downSince(now), best.share.health.downSince(now)
		if s.endErr == nil && (best.endErr != nil || since > bestSince || (since == bestSince && s.cost(now) < best.cost(now))) {
			best = s
		}
	}
	return best
}

func (s *producerSession) cost(now time.Duration) float64 { return s.share.health.cost(now, s.backlog) }

// hasCapacity reports whether some partition of the session is within the limits for a message of size bytes.
func (s *producerSession) hasCapacity(size int) bool {
	n := len(s.ownParts)
	return s.backlog == 0 || (s.backlog < maxPublishes && !s.batcher.fillsWindows(s.backlog, s.bytes, n) &&
		s.bytes+size <= s.opts.MaxBufferedBytes)
}
