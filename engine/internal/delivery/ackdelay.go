package delivery

import "time"

// The broker may delay ACK_RANGES requests so that many of them share one disk flush. It does so when many groups read
// the same messages (a fan-out), and when a consumer works quickly through a backlog. This is normally harmless,
// because a client that waits for each confirmation sends ACK instead. The limits below protect a client that does wait
// for ACK_RANGES.

const (
	// fanOutAckDelay is how long an ACK_RANGES may wait if its consumer gets frequent deliveries.
	fanOutAckDelay = 15 * time.Millisecond
	// ackDelayPerMessage sets how long ACK_RANGES may wait in a backlog. The wait is this value times the number of
	// messages that the previous ledger record acknowledged, up to maxBacklogAckDelay. Below 2.5 million messages per
	// second, each wait collects fewer ACKs than the previous one, so the wait shrinks to nothing.
	ackDelayPerMessage = 400 * time.Nanosecond
	minBacklogAckDelay = time.Millisecond // a shorter delay is not worth a timer
	maxBacklogAckDelay = 8 * time.Millisecond
	// maxDelayedAckRequests is the most ACK requests that may be delayed. At this limit they are proposed at once.
	maxDelayedAckRequests = 512
)

// mixedTrafficClient is an optional interface of a Client. Mixed reports whether the connection also publishes or
// reads. The ACKs of such a connection are not delayed, because responses are sent in order, and a delayed response
// would hold up the responses to those other requests.
type mixedTrafficClient interface{ Mixed() bool }

// ackDelay decides when queued ACKs are proposed. Its times are on the lease clock.
type ackDelay struct {
	earliestDeadline time.Duration // the earliest deadline among the queued requests
	queuedAckCount   int           // the number of messages in the queued ACK_RANGES
	// backlogDeadline is the time until which ACK_RANGES may wait after a record with many ACKs, or 0.
	backlogDeadline time.Duration
}

// addAcksAndGetDeadline counts an ACK_RANGES for n messages, and returns the time by which it must be proposed.
func (k *ackDelay) addAcksAndGetDeadline(con *consumer, client Client, n int, clock *turnTime) time.Duration {
	k.queuedAckCount += n
	if c, ok := client.(mixedTrafficClient); ok && c.Mixed() {
		return 0
	}
	if _, ok := con.expectsDelivery(n, clock.monotonicNow); ok {
		return clock.leaseNow + fanOutAckDelay
	}
	return k.backlogDeadline
}

// onProposed starts a new delay after the queued ACKs have gone into a ledger record.
func (k *ackDelay) onProposed(now time.Duration) {
	delay := time.Duration(k.queuedAckCount) * ackDelayPerMessage
	if *k = (ackDelay{}); delay >= minBacklogAckDelay {
		k.backlogDeadline = now + min(delay, maxBacklogAckDelay)
	}
}
