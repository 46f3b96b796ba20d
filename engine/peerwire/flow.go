package peerwire

import (
	"fmt"
	"time"
)

const (
	// FlowWindow bounds the bytes of a catch-up that were sent and not acknowledged.
	FlowWindow = 8 << 20
	// FlowMinRate and FlowMaxRate bound the pace of a catch-up in bytes per second.
	FlowMinRate = 16 << 20
	FlowMaxRate = 2 << 30

	// flowBurst is the time for which the pace may be saved up.
	flowBurst = 20 * time.Millisecond
	// flowPeriod is the time over which a gap is watched before the pace is changed.
	flowPeriod = 250 * time.Millisecond
	// flowAckTimeout is how long a follower may acknowledge nothing before publishers are no longer slowed down for it.
	flowAckTimeout = 2 * time.Second
)

// Bucket saves up what a pace allows, for up to 20 ms. The zero value begins empty at time 0.
type Bucket struct {
	saved int64
	last  time.Duration
}

// Fill returns how many bytes a pace of rate bytes per second allows at the time now; below 0 after a large piece.
func (b *Bucket) Fill(now time.Duration, rate uint64) int64 {
	if since := min(now-b.last, time.Second); since > 0 {
		b.saved = min(b.saved+int64(rate)*int64(since)/int64(time.Second), int64(rate)*int64(flowBurst)/int64(time.Second))
		b.last = now
	}
	return b.saved
}

// Take takes n bytes, which may be more than there are.
func (b *Bucket) Take(n int) { b.saved -= int64(n) }

// Flow is the sender's side of a catch-up: it says how much may be sent when, so that live traffic keeps its latency and the
// follower still arrives.
//
// What was sent and is not durable at the receiver stays within a window; and the pace begins at its minimum, so that
// reading and sending take a small part of disk and network. Each quarter of a second it is raised by a half where the gap
// between the leader and the follower did not shrink, by at least a quarter of what was published meanwhile; otherwise it is lowered by a
// quarter where live traffic suffers, and raised by a quarter where it does not. Where the maximum isn't enough, publishers are slowed
// down: Limit.
//
// The zero value is a flow that begins at time 0.
type Flow struct {
	rate   uint64 // bytes per second; 0 = the minimum
	bucket Bucket
	sent   uint64
	acked  uint64
	// What was known at the time judged, if there was one.
	known      bool
	judged     time.Duration
	gap        uint64
	published  uint64
	taken      uint64 // acked
	live       uint64 // bytes published per second
	limit      uint64
	leastLimit uint64
}

// Rate returns the pace in bytes per second.
func (f *Flow) Rate() uint64 { return max(f.rate, FlowMinRate) }

// Limit returns how many bytes per second publishers may add so that the follower arrives; 0 is as many as they like. It is at least half
// of what they added before, so that a follower that is much slower than the others stays behind instead of holding up everybody.
func (f *Flow) Limit() uint64 { return f.limit }

// Again returns the flow for a follower that fell behind again before it had joined the live stream: the pace is as it was, and publishers
// are slowed down.
func (f *Flow) Again() Flow {
	next := Flow{rate: f.rate, live: f.live, limit: f.limit, leastLimit: f.leastLimit}
	if f.live > 0 {
		next.slow()
	}
	return next
}

// Unacknowledged returns the bytes that were sent and not acknowledged.
func (f *Flow) Unacknowledged() uint64 { return f.sent - f.acked }

// Room returns how many bytes may be sent at the time now: any piece may be sent while it is above 0. Where it is 0, wait is
// the time until the pace allows some; 0 if an acknowledgement has to come first.
func (f *Flow) Room(now time.Duration) (bytes int, wait time.Duration) {
	saved := f.bucket.Fill(now, f.Rate())
	if f.Unacknowledged() >= FlowWindow {
		return 0, 0
	}
	if saved <= 0 {
		return 0, time.Duration((1-saved)*int64(time.Second)/int64(f.Rate())) + 1
	}
	return int(min(saved, int64(FlowWindow-f.Unacknowledged()))), 0
}

// Sent says that a piece of n bytes was handed to the transport.
func (f *Flow) Sent(n int) {
	f.sent += uint64(n)
	f.bucket.Take(n)
}

// Acked takes a CATCHUP_ACK. It returns an error where it acknowledges what was never sent.
func (f *Flow) Acked(bytes uint64) error {
	if bytes > f.sent {
		return fmt.Errorf("%w: %v: %d bytes are acknowledged, %d were sent", ErrBody, KindCatchupAck, bytes, f.sent)
	}
	f.acked = max(f.acked, bytes)
	return nil
}

// Progress takes the bytes by which the follower is behind at the time now, those published so far, and whether live traffic suffers. It
// may be called as often as one likes.
func (f *Flow) Progress(now time.Duration, gap, published uint64, suffers bool) {
	since := now - f.judged
	if f.known && f.acked == f.taken { // it takes nothing, whatever the pace
		if since > flowAckTimeout {
			f.limit = 0
		}
		return
	}
	if f.known && since < flowPeriod {
		return
	}
	rate, added := f.Rate(), published-min(f.published, published)
	if f.known {
		f.live = uint64(float64(added) / since.Seconds())
	}
	switch {
	case !f.known:
	case gap+added/4 >= f.gap:
		if rate == FlowMaxRate {
			f.slow()
		}
		f.rate = min(rate+rate/2, FlowMaxRate)
	case suffers:
		f.rate = max(rate-rate/4, FlowMinRate)
	default:
		f.rate = min(rate+rate/4, FlowMaxRate)
	}
	f.known, f.judged, f.gap, f.published, f.taken = true, now, gap, published, f.acked
}

// slow lowers the limit by an eighth; it begins with what is published per second.
func (f *Flow) slow() {
	if f.limit == 0 {
		f.limit, f.leastLimit = f.live, max(f.live/2, FlowMinRate)
	}
	f.limit = max(f.limit-f.limit/8, f.leastLimit)
}
