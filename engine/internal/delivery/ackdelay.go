package delivery

import "time"

// A client that waits for each confirmation sends ACK rather than ACK_RANGES. ACK_RANGES can therefore be delayed to
// share one flush where flushes would dominate the cost: in a fan-out and in a fast backlog. The limits below bound the
// harm to a client that does wait for them.

const (
	// fanOutAckDelay is how long an ACK_RANGES may wait if its consumer gets frequent deliveries.
	fanOutAckDelay = 15 * time.Millisecond
	// After a ledger record is proposed, later ACK_RANGES wait ackDelayPerMessage for each message that the record
	// acknowledged, up to maxBacklogAckDelay. At fewer than 2.5 million messages per second, each delay collects fewer
	// ACKs than the previous one, so the delay shrinks until it disappears.
	ackDelayPerMessage = 400 * time.Nanosecond
	minBacklogAckDelay = time.Millisecond // a shorter delay is not worth a timer
	maxBacklogAckDelay = 8 * time.Millisecond
	// maxDelayedAcks is the most ACK requests that may be delayed. Once that many wait, they are proposed at once.
	maxDelayedAcks = 512
)

// mixedTrafficClient is an optional interface of a Client. Mixed reports whether the connection also publishes or
// reads. The ACKs of such a connection are not delayed, because responses are sent in order, and a delayed response
// would hold up the responses to those other requests.
type mixedTrafficClient interface{ Mixed() bool }

// ackDelay decides when queued ACKs are proposed. Its times are on the lease clock.
type ackDelay struct {
	earliestProposeBy time.Duration // the earliest deadline among the queued requests
	queuedAckCount    int           // the number of messages in the queued ACK_RANGES
	// backlogDeadline is the time until which ACK_RANGES may wait after a record with many ACKs, or 0.
	backlogDeadline time.Duration
}

// addAcks counts an ACK_RANGES for n messages, and returns the time by which it must be proposed.
func (k *ackDelay) addAcks(con *consumer, client Client, n int, clock *turnTime) time.Duration {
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
