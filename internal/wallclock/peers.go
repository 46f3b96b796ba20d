package wallclock

import (
	"cmp"
	"slices"
	"time"
)

const (
	// measuredFor is how long a measurement of a peer's clock counts. It equals the idle timeout of a peer connection.
	measuredFor = 3 * time.Second
	// confirmedFor is how long an agreement lets data age. It covers the time that a third node takes to hear of it.
	confirmedFor = 4 * Interval
	// maxRoundTrip is the longest round trip whose measurement replaces an earlier one. After a longer one, a process
	// was probably paused.
	maxRoundTrip = 2 * time.Second
	// roundTrips is how many of a peer's latest round trips are kept. The least of them leaves out local pauses.
	roundTrips = 4
	// burstGap separates two measurements. Reports that arrive closer together have waited for the same pause.
	burstGap = Interval / 2
)

// Report is what a node tells a peer about its clocks. Monotonic times are sent plus one, so that 0 means none.
type Report struct {
	// Sent is the sender's monotonic time.
	Sent time.Duration
	// Echo is the Sent of the receiver's latest report, plus the time for which the sender has had it. The receiver
	// learns the round trip from it. It is 0 if there was no such report on this connection.
	Echo time.Duration
	// Host and Broker are the sender's host clock and its broker's time, since the Unix epoch.
	Host, Broker time.Duration
	// ConfirmedAgo is how long ago two nodes last agreed on Broker. It is negative if they never did.
	ConfirmedAgo time.Duration
	// Steps are the forward steps that led to Broker, the oldest first.
	Steps []RecordedStep
}

// peer is what is known of a connected node's clocks.
type peer struct {
	id uint16
	// sent is the Sent of its latest report, which arrived at receivedAt.
	sent, receivedAt time.Duration
	// reported is this node's offset in its latest report to the peer.
	reported time.Duration

	// host and broker are the offsets of its clocks from this node's monotonic time. Each may be wrong by margin.
	host, broker, margin time.Duration
	// measuredAt and confirmedAt are on this node's monotonic clock, or never.
	measuredAt, confirmedAt time.Duration
	roundTrips              []time.Duration // the oldest first
	lastRoundTripAt         time.Duration   // when the newest of them was added
	steps                   Steps           // on this node's monotonic clock
}

// Report returns what to send to a peer now.
func (c *Clock) Report(to uint16) Report {
	c.mu.Lock()
	defer c.mu.Unlock()
	now, wall := c.source()
	r := Report{Sent: now + 1, Host: wall, Broker: now + c.offset, ConfirmedAgo: -1}
	r.Steps = c.lastingSteps().recorded(now)
	if c.confirmedAt != never {
		r.ConfirmedAgo = now - c.confirmedAt
	}
	if i, found := c.findPeer(to); found {
		r.Echo = c.peers[i].sent + now - c.peers[i].receivedAt
		c.peers[i].reported = c.offset
	}
	return r
}

// Receive takes a peer's report. It returns true if the peer needs a response at once: to measure this node's clock,
// or because this node's time has stepped. The peer thus learns of the step before it gets this node's vote.
func (c *Clock) Receive(from uint16, r Report) (respond bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now, wall := c.source()
	i, found := c.findPeer(from)
	if !found {
		c.peers = slices.Insert(c.peers, i, peer{id: from, measuredAt: never, confirmedAt: never})
	}
	p := &c.peers[i]
	p.sent, p.receivedAt = r.Sent, now
	if r.Echo != 0 {
		p.measure(now, &r)
		c.decide(now, wall-now)
	}
	return r.Echo == 0 || !found || (c.offset-p.reported).Abs() > Tolerance
}

// Disconnected forgets a peer's clock.
func (c *Clock) Disconnected(id uint16) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if i, found := c.findPeer(id); found {
		c.peers = slices.Delete(c.peers, i, i+1)
	}
}

func (c *Clock) findPeer(id uint16) (int, bool) {
	return slices.BinarySearchFunc(c.peers, id, func(p peer, id uint16) int { return cmp.Compare(p.id, id) })
}

// measured returns the peers whose clocks are known. The pointers are valid while mu is held.
func (c *Clock) measured(now time.Duration) (peers []*peer) {
	for i := range c.peers {
		if now-c.peers[i].measuredAt <= measuredFor {
			peers = append(peers, &c.peers[i])
		}
	}
	return peers
}

// measure takes the clocks from a report that was sent at some point of the round trip that ends now.
func (p *peer) measure(now time.Duration, r *Report) {
	roundTrip := max(now+1-r.Echo, 0)
	p.addRoundTrip(now, roundTrip)
	if roundTrip > maxRoundTrip && p.measuredAt != never {
		return
	}
	p.measuredAt, p.margin = now, roundTrip/2
	p.host, p.broker = r.Host+p.margin-now, r.Broker+p.margin-now
	p.steps = restoreSteps(now-roundTrip, r.Steps) // the earliest that they can be, so that passing them on renews none
	p.confirmedAt = never
	if r.ConfirmedAgo >= 0 {
		// The earliest that it can be. Otherwise two nodes could keep an agreement fresh by passing it back and forth.
		p.confirmedAt = now - roundTrip - r.ConfirmedAgo - time.Millisecond
	}
}

// addRoundTrip records a round trip. A burst counts once, or a single pause would look like a slow network.
func (p *peer) addRoundTrip(now, roundTrip time.Duration) {
	if last := len(p.roundTrips) - 1; last >= 0 && now-p.lastRoundTripAt < burstGap {
		p.roundTrips[last] = min(p.roundTrips[last], roundTrip)
		return
	}
	p.roundTrips, p.lastRoundTripAt = append(p.roundTrips, roundTrip), now
	if len(p.roundTrips) > roundTrips {
		p.roundTrips = slices.Delete(p.roundTrips, 0, 1)
	}
}

// differs reports whether the peer's host clock is certainly more than limit from another clock.
func (p *peer) differs(offset, limit time.Duration) bool {
	return (p.host - offset).Abs() > limit+p.margin
}

// brokerOffset returns the peer's time. A measurement has a margin of error, so this node's host clock is the better
// estimate if it lies within that margin.
func (p *peer) brokerOffset(host time.Duration) time.Duration {
	if (p.broker - host).Abs() <= min(p.margin+confirmedTolerance, Tolerance) {
		return host
	}
	return p.broker
}

// brokerWithinMargin reports whether the measurement cannot tell the peer's time from another.
func (p *peer) brokerWithinMargin(offset time.Duration) bool {
	return (p.broker - offset).Abs() <= p.margin+confirmedTolerance
}

// delayed reports whether the measurement took much longer than the network needs, as when the peer was paused. Its
// margin would let a wrong clock pass as agreeing.
func (p *peer) delayed() bool {
	slowNetwork := len(p.roundTrips) == roundTrips && p.margin <= slices.Min(p.roundTrips)
	return p.margin > Tolerance/2 && !slowNetwork
}

// majority returns an offset on which two host clocks agree. It prefers this node's own, which is exact.
func majority(host time.Duration, peers []*peer) (offset time.Duration, ok bool) {
	peers = slices.DeleteFunc(slices.Clone(peers), (*peer).delayed)
	if slices.ContainsFunc(peers, func(p *peer) bool { return !p.differs(host, Tolerance) }) {
		return host, true
	}
	for i, p := range peers {
		for _, q := range peers[i+1:] {
			if p.differs(q.host, Tolerance+q.margin) {
				continue
			}
			if q.margin < p.margin {
				return q.host, true
			}
			return p.host, true
		}
	}
	// Hosts that are not synchronized drift apart. That must not stop retention for ever.
	if all := sortedOffsets(host, peers); len(all) == 3 && min(all[1]-all[0], all[2]-all[1]) <= MaxLeaderSkew {
		return all[1], true
	}
	return 0, false
}

func sortedOffsets(host time.Duration, peers []*peer) []time.Duration {
	offsets := []time.Duration{host}
	for _, p := range peers {
		offsets = append(offsets, p.host)
	}
	slices.Sort(offsets)
	return offsets
}

// earliestPlausible returns the earliest host clock that is not before floor, or else the latest. Early is the safer
// error: a timestamp in the future stays with its partition until that time has come.
func earliestPlausible(host time.Duration, peers []*peer, floor time.Duration) time.Duration {
	offsets := sortedOffsets(host, peers)
	i, _ := slices.BinarySearch(offsets, floor-Tolerance)
	return offsets[min(i, len(offsets)-1)]
}
