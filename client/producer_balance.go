package client

import (
	"math/rand/v2"
	"slices"
	"time"
)

const (
	// maxTurnTime is the usual limit on a turn, which is a period in which all keyless messages go to one replica
	// group. It bounds how many messages go to a replica group that has just stopped responding.
	maxTurnTime = 10 * time.Millisecond
	// A replica group with at least bulkBacklogMessages in flight keeps getting the keyless messages for
	// maxBulkTurnTime instead, because larger commits cost the broker less per message.
	bulkBacklogMessages = 256
	maxBulkTurnTime     = 40 * time.Millisecond
	// A replica group is passed over if its expectedWaitCost is more than slowCostFactor times that of another,
	// randomly chosen one.
	slowCostFactor = 2
	// expectedWaitCost raises a replica group's latency to at least latencyFloor, and adds backlogCostOffset to its
	// backlog. That keeps random variation in small values from changing the cost much.
	latencyFloor      = 5 * time.Millisecond
	backlogCostOffset = 64
	// A replica group is passed over if its backlog exceeds the shortest one by more than maxBacklogExcess messages.
	maxBacklogExcess = 16
	// replicaGroupStallTimeout is how long a group may leave all requests without a response before it counts as down.
	replicaGroupStallTimeout = time.Second
	// initialProbeDelay is how long a slow or refusing group is avoided before one message is sent to test it. The wait
	// doubles with each refused probe, up to maxProbeDelay.
	initialProbeDelay = time.Second
	maxProbeDelay     = 32 * time.Second
)

var balanceClockStart = time.Now()

// balanceClock reads only the monotonic clock, which is cheaper than time.Now.
func balanceClock() time.Duration { return time.Since(balanceClockStart) }

// replicaGroupHealth is what a Producer has observed of one replica group: a latency estimate and a circuit breaker.
// Times are from balanceClock.
//
// The breaker opens when the connection is lost or a publish is refused. It closes when a new connection has reached
// the leader, or a publish is stored. While it is open, the messages that await a response are retried anyway, and so
// test the group. A new message is sent as a probe only if there are no such messages.
type replicaGroupHealth struct {
	connected       bool
	refusing        bool
	breakerOpenedAt time.Duration // when the breaker last opened
	nextProbeAt     time.Duration // when a refusing group may get a probe
	probeWait       time.Duration
	lastStoredAt    time.Duration

	// To measure the latency, one message at a time is timed from its acceptance to its result.
	resultsUntilSample int // results still to come, up to that of the timed message; 0 if none is timed
	sampleStart        time.Duration
	latency            time.Duration // moving average
	sampledAt          time.Duration
	sampleCount        uint64

	currentWeight int // for the balancer's weighted round robin
}

func (h *replicaGroupHealth) breakerClosed() bool { return h.connected && !h.refusing }

func (h *replicaGroupHealth) onConnect() {
	h.connected, h.refusing, h.lastStoredAt = true, false, balanceClock()
}

func (h *replicaGroupHealth) onDisconnect() {
	if h.breakerClosed() {
		h.breakerOpenedAt = h.downSince(balanceClock())
	}
	h.connected = false
}

func (h *replicaGroupHealth) onStored() { h.refusing, h.lastStoredAt = false, balanceClock() }

// onRefused records a refused publish, and reports whether the group had been accepting them until now.
func (h *replicaGroupHealth) onRefused() (opened bool) {
	now := balanceClock()
	switch opened = !h.refusing; {
	case opened:
		h.refusing, h.breakerOpenedAt, h.probeWait = true, now, initialProbeDelay
	case now >= h.nextProbeAt:
		h.probeWait = min(2*h.probeWait, maxProbeDelay)
	}
	h.nextProbeAt = now + h.probeWait
	return opened
}

// onAccepted is called for each new message, and starts to time it unless another is being timed. backlog is the
// session's number of pending messages, including this one.
func (h *replicaGroupHealth) onAccepted(backlog int) {
	if h.resultsUntilSample == 0 {
		h.resultsUntilSample, h.sampleStart = backlog, balanceClock()
	}
}

// onCompleted is called for the results of n messages.
func (h *replicaGroupHealth) onCompleted(n int) {
	if h.resultsUntilSample == 0 {
		return
	}
	h.resultsUntilSample = max(h.resultsUntilSample-n, 0)
	if h.resultsUntilSample > 0 {
		return
	}
	now := balanceClock()
	if sample := now - h.sampleStart; h.sampleCount == 0 || h.sampleStart-h.sampledAt >= initialProbeDelay {
		h.latency = sample // the average is out of date
	} else {
		h.latency += (sample - h.latency) / 4
	}
	h.sampledAt = now
	h.sampleCount++
}

// isHealthy reports whether the breaker is closed and the group has not stalled.
func (h *replicaGroupHealth) isHealthy(now time.Duration) bool {
	return h.breakerClosed() && (h.resultsUntilSample == 0 ||
		now-max(h.sampleStart, h.lastStoredAt) <= replicaGroupStallTimeout)
}

// downSince returns when the group stopped working, or now if it works.
func (h *replicaGroupHealth) downSince(now time.Duration) time.Duration {
	switch {
	case h.isHealthy(now):
		return now
	case h.breakerClosed():
		return max(h.sampleStart, h.lastStoredAt)
	default:
		return h.breakerOpenedAt
	}
}

// needsProbe reports whether the group has been avoided for long enough that one message should be sent to test it.
func (h *replicaGroupHealth) needsProbe(now time.Duration, backlog int) bool {
	if h.refusing {
		return h.connected && backlog == 0 && now >= h.nextProbeAt
	}
	return h.connected && backlog == 0 && now-h.sampledAt >= initialProbeDelay
}

// expectedWaitCost returns a score that grows with the time that the next message can expect to wait.
func (h *replicaGroupHealth) expectedWaitCost(now time.Duration, backlog int) float64 {
	latency := max(h.latency, latencyFloor)
	if h.resultsUntilSample > 0 {
		latency = max(latency, now-h.sampleStart)
	}
	return float64(latency) * float64(backlog+backlogCostOffset)
}

// balancer chooses the replica group for messages without key.
//
// The groups take turns, in proportion to their numbers of partitions. During its turn, a replica group gets all those
// messages. The next group in line is compared with a random other group, and loses the turn if it is clearly slower. A
// turn lasts one round trip, so it covers about as many messages as the group would commit together. That keeps batches
// large, while a sender that waits for each result still reaches a different group each time.
type balancer struct {
	currentSession         *producerSession // the session whose turn it is, or nil
	sampleCountAtTurnStart uint64           // its count of latency samples when the turn began
	turnStart              time.Duration
	candidates             []*producerSession // scratch space for pick
}

// pick returns the session for a keyless message of size bytes. It returns a session without capacity only if no
// working group has capacity.
func (b *balancer) pick(sessions []*producerSession, size int, now time.Duration) *producerSession {
	if s := b.currentSession; s != nil && b.turnContinues(now) &&
		s.placement.health.breakerClosed() && s.hasCapacity(size) {
		return s
	}
	b.currentSession, b.candidates = nil, b.candidates[:0]
	for _, s := range sessions {
		if h := &s.placement.health; s.hasCapacity(size) && (h.isHealthy(now) || h.needsProbe(now, s.backlogCount)) {
			b.candidates = append(b.candidates, s)
		}
	}
	if len(b.candidates) == 0 {
		return fallbackSession(sessions, now)
	}
	turn := b.pickByRoundRobin()
	s := b.candidates[turn]
	if others := len(b.candidates) - 1; others > 0 {
		rival := b.candidates[(turn+1+rand.IntN(others))%len(b.candidates)]
		if rival.placement.health.breakerClosed() &&
			s.expectedWaitCost(now) > slowCostFactor*rival.expectedWaitCost(now) {
			if s.placement.health.needsProbe(now, s.backlogCount) {
				return s // this message is a probe, so it does not start a turn
			}
			s = rival
		}
	}
	b.currentSession, b.sampleCountAtTurnStart, b.turnStart = s, s.placement.health.sampleCount, now
	return s
}

// turnContinues reports whether messages without a key should keep going to b.currentSession.
func (b *balancer) turnContinues(now time.Duration) bool {
	if b.currentSession.backlogCount >= bulkBacklogMessages {
		return now-b.turnStart < maxBulkTurnTime
	}
	return now-b.turnStart < maxTurnTime && b.currentSession.placement.health.sampleCount == b.sampleCountAtTurnStart
}

// pickByRoundRobin returns the index in candidates of the group whose turn is next. It uses smooth weighted round
// robin, among the groups with the shortest backlogs only. Without that restriction, a fixed number of senders could
// queue at one group while another is idle. Ties are broken at random, so that producers do not all begin with the same
// group.
func (b *balancer) pickByRoundRobin() int {
	start := rand.IntN(len(b.candidates))
	shortest := slices.MinFunc(b.candidates,
		func(x, y *producerSession) int { return x.backlogCount - y.backlogCount }).backlogCount
	best, total := -1, 0
	for n := range b.candidates {
		i := (start + n) % len(b.candidates)
		s := b.candidates[i]
		if s.backlogCount > shortest+maxBacklogExcess {
			continue
		}
		total += len(s.ownPartitions)
		s.placement.health.currentWeight += len(s.ownPartitions)
		if best < 0 || s.placement.health.currentWeight > b.candidates[best].placement.health.currentWeight {
			best = i
		}
	}
	b.candidates[best].placement.health.currentWeight -= total
	return best
}

// fallbackSession returns the healthy session with the lowest cost. If all are down, it returns the one that failed
// last, which is the likeliest to be in a short failover.
func fallbackSession(sessions []*producerSession, now time.Duration) *producerSession {
	best := sessions[0]
	for _, s := range sessions[1:] {
		since, bestSince := s.placement.health.downSince(now), best.placement.health.downSince(now)
		if s.endErr == nil &&
			(best.endErr != nil || since > bestSince ||
				(since == bestSince && s.expectedWaitCost(now) < best.expectedWaitCost(now))) {
			best = s
		}
	}
	return best
}

func (s *producerSession) expectedWaitCost(now time.Duration) float64 {
	return s.placement.health.expectedWaitCost(now, s.backlogCount)
}

// hasCapacity reports whether some partition of the session is within the limits for a message of size bytes.
func (s *producerSession) hasCapacity(size int) bool {
	n := len(s.ownPartitions)
	return s.backlogCount == 0 || (s.backlogCount < maxPublishesInFlight &&
		!s.batcher.reachesWindowLimit(s.backlogCount, s.backlogBytes, n) &&
		s.backlogBytes+size <= s.opts.MaxBufferedBytes)
}
