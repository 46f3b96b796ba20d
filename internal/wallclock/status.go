package wallclock

import (
	"slices"
	"time"
)

// Status describes a Clock for operators.
type Status struct {
	// Skew is the host's clock minus the broker's time.
	Skew time.Duration
	// AdoptIn is how long the host's clock must stay as it is before the broker adopts it, or 0 if no step is pending.
	AdoptIn time.Duration
	// Confirmed: two nodes have agreed on the time at some point.
	Confirmed bool
	// InUse: the time is not confirmed, but messages may have been stamped with it.
	InUse bool
	// Paused: nothing ages, because no two connected nodes agree.
	Paused bool
	// Wrong: the host's clock is more than MaxLeaderSkew from the confirmed time, so the node should not lead.
	Wrong bool
	// Stepped is the sum of the forward steps that data does not age by yet; see Steps.
	Stepped time.Duration
	// Peers are the connected nodes that report their clocks, by id.
	Peers []PeerStatus
}

// Skewed reports whether the host's clock is too far off to be used.
func (s *Status) Skewed() bool { return s.Skew.Abs() > Tolerance }

// PeerStatus describes a peer's clock.
type PeerStatus struct {
	ID uint16
	// Ahead is the peer's host clock minus this node's.
	Ahead time.Duration
	// Differs: that is more than Tolerance, even allowing for the network's delay.
	Differs bool
	// RoundTrip is the least of the latest round trips, or 0 until there are enough of them.
	RoundTrip time.Duration
}

func (c *Clock) status(now, host time.Duration) Status {
	s := Status{Skew: host - c.offset, Confirmed: c.confirmedAt != never, InUse: c.inUse(), Paused: c.paused}
	s.Wrong = s.Confirmed && s.Skew.Abs() > MaxLeaderSkew
	s.Stepped = c.steps.Within(now, now-never)
	if c.pending.since != never {
		s.AdoptIn = c.pending.since + Grace - now
	}
	for _, p := range c.measured(now) {
		ps := PeerStatus{ID: p.id, Ahead: p.host - host, Differs: p.differs(host, Tolerance)}
		if len(p.roundTrips) == roundTrips {
			ps.RoundTrip = slices.Min(p.roundTrips)
		}
		s.Peers = append(s.Peers, ps)
	}
	return s
}
