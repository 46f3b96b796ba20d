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

	// maxBurstDuration is how long a Bucket may accumulate unused tokens.
	maxBurstDuration = 20 * time.Millisecond
	// rateAdjustInterval is the minimum time between adjustments of the rate.
	rateAdjustInterval = 250 * time.Millisecond
	// throttleLiftTimeout is how long a follower may go without acknowledging data before the limit on
	// publishers is lifted.
	throttleLiftTimeout = 2 * time.Second
)

// Bucket is a token bucket that limits a rate of bytes. It holds at most the tokens that are earned in 20 ms. The zero
// value begins empty at time 0.
type Bucket struct {
	tokens       int64
	lastRefillAt time.Duration
}

// Fill adds the tokens earned until now at rate bytes per second, and returns the balance, which may be negative.
func (b *Bucket) Fill(now time.Duration, rate uint64) int64 {
	if since := min(now-b.lastRefillAt, time.Second); since > 0 {
		b.tokens = min(b.tokens+int64(rate)*int64(since)/int64(time.Second),
			int64(rate)*int64(maxBurstDuration)/int64(time.Second))
		b.lastRefillAt = now
	}
	return b.tokens
}

// Take removes n tokens. It may leave the balance negative.
func (b *Bucket) Take(n int) { b.tokens -= int64(n) }

// Flow is the sender's flow control for a catch-up. It limits the rate so that live traffic keeps its latency and the
// follower still catches up.
//
// Sending stops while FlowWindow bytes are not yet durable at the receiver. The rate begins at FlowMinRate, and is
// adjusted every quarter of a second. The follower is gaining if its lag has shrunk by more than a quarter of what was
// published in that time. If it is not gaining, the rate rises by half. If it is gaining, the rate falls by a quarter
// when live traffic is delayed, and otherwise rises by a quarter. If FlowMaxRate is not enough, publishers are
// throttled; see Limit.
//
// The zero value is a flow that begins at time 0.
type Flow struct {
	sendRate   uint64 // bytes per second; 0 = the minimum
	sendBucket Bucket
	sentBytes  uint64
	ackedBytes uint64
	// The next five fields describe the last sample that Progress took. They are valid if hasSample is set.
	hasSample           bool
	sampledAt           time.Duration
	lastLagBytes        uint64
	lastPublishedBytes  uint64
	lastAckedBytes      uint64
	publishRate         uint64 // bytes published per second
	publishRateLimit    uint64
	minPublishRateLimit uint64
}

// Rate returns the pace in bytes per second.
func (f *Flow) Rate() uint64 { return max(f.sendRate, FlowMinRate) }

// Limit returns how many bytes per second publishers may add so that the follower catches up, or 0 for no limit. The
// limit is never below half of their unthrottled rate. A very slow follower therefore keeps lagging instead of stalling
// the cluster.
func (f *Flow) Limit() uint64 { return f.publishRateLimit }

// Again returns the Flow for a second catch-up of a follower that fell behind again before it had joined live
// replication. The new Flow keeps the send rate, and throttles publishers from the start.
func (f *Flow) Again() Flow {
	next := Flow{sendRate: f.sendRate, publishRate: f.publishRate, publishRateLimit: f.publishRateLimit,
		minPublishRateLimit: f.minPublishRateLimit}
	if f.publishRate > 0 {
		next.throttlePublishers()
	}
	return next
}

// Unacknowledged returns the bytes that were sent and not acknowledged.
func (f *Flow) Unacknowledged() uint64 { return f.sentBytes - f.ackedBytes }

// Room returns how many bytes may be sent now. If the number is above 0, one frame of any size may be sent. Otherwise
// the result wait is the time until the rate allows more, or 0 if an acknowledgement must arrive first.
func (f *Flow) Room(now time.Duration) (bytes int, wait time.Duration) {
	tokens := f.sendBucket.Fill(now, f.Rate())
	if f.Unacknowledged() >= FlowWindow {
		return 0, 0
	}
	if tokens <= 0 {
		return 0, time.Duration((1-tokens)*int64(time.Second)/int64(f.Rate())) + 1
	}
	return int(min(tokens, int64(FlowWindow-f.Unacknowledged()))), 0
}

// Sent records that n bytes were passed to the transport.
func (f *Flow) Sent(n int) {
	f.sentBytes += uint64(n)
	f.sendBucket.Take(n)
}

// Acked records a CATCHUP_ACK. It returns an error if more bytes are acknowledged than were sent.
func (f *Flow) Acked(bytes uint64) error {
	if bytes > f.sentBytes {
		return fmt.Errorf("%w: %v: %d bytes are acknowledged, %d were sent",
			ErrBody, KindCatchupAck, bytes, f.sentBytes)
	}
	f.ackedBytes = max(f.ackedBytes, bytes)
	return nil
}

// Progress adjusts the rate, at most once per rateAdjustInterval. The parameter gap is the follower's lag in bytes, and
// published is the total bytes published so far. liveDelayed is true if the catch-up is slowing live traffic.
func (f *Flow) Progress(now time.Duration, gap, published uint64, liveDelayed bool) {
	since := now - f.sampledAt
	if f.hasSample && f.ackedBytes == f.lastAckedBytes { // the follower is stalled, so no rate would help
		if since > throttleLiftTimeout {
			f.publishRateLimit = 0
		}
		return
	}
	if f.hasSample && since < rateAdjustInterval {
		return
	}
	rate, added := f.Rate(), published-min(f.lastPublishedBytes, published)
	if f.hasSample {
		f.publishRate = uint64(float64(added) / since.Seconds())
	}
	switch {
	case !f.hasSample:
	case gap+added/4 >= f.lastLagBytes:
		if rate == FlowMaxRate {
			f.throttlePublishers()
		}
		f.sendRate = min(rate+rate/2, FlowMaxRate)
	case liveDelayed:
		f.sendRate = max(rate-rate/4, FlowMinRate)
	default:
		f.sendRate = min(rate+rate/4, FlowMaxRate)
	}
	f.hasSample, f.sampledAt, f.lastLagBytes, f.lastPublishedBytes, f.lastAckedBytes =
		true, now, gap, published, f.ackedBytes
}

// throttlePublishers lowers the publish limit by an eighth, down to its minimum. If there is no limit yet, it starts
// from the current publish rate.
func (f *Flow) throttlePublishers() {
	if f.publishRateLimit == 0 {
		f.publishRateLimit, f.minPublishRateLimit = f.publishRate, max(f.publishRate/2, FlowMinRate)
	}
	f.publishRateLimit = max(f.publishRateLimit-f.publishRateLimit/8, f.minPublishRateLimit)
}
