package delivery

import "time"

// Clients that wait for a confirmation send ACK, so ACK_RANGES may gather for one flush where flushes would otherwise
// be a large part of the cost: in a fan-out and in a fast backlog. Each rule limits the harm to a client that waits
// nevertheless.

const (
	// fanOutAckDelay is how long the ACK of a consumer with a steady cadence waits.
	fanOutAckDelay = 15 * time.Millisecond
	// After a record, ACKs wait restPerAck for each message that it acknowledged, up to maxAckRest. Below 2.5 million
	// messages per second, the rest shrinks from each record to the next.
	restPerAck = 400 * time.Nanosecond
	minAckRest = time.Millisecond // a shorter one is not worth a timer
	maxAckRest = 8 * time.Millisecond
	// maxDelayedAcks is how many requests may wait.
	maxDelayedAcks = 512
)

// mixedClient is an optional interface of a Client. Mixed reports whether the connection also publishes or reads, so
// that those responses would queue after a delayed one.
type mixedClient interface{ Mixed() bool }

// ackDelay decides when the gathered ACKs are proposed. Its times are on the clock of leases.
type ackDelay struct {
	due       time.Duration // the earliest limit among the gathered requests
	acked     int           // the messages of the gathered ACK_RANGES
	restUntil time.Duration
}

// limit counts an ACK_RANGES for n messages, and returns until when it may wait.
func (k *ackDelay) limit(con *consumer, client Client, n int, clock *turnTime) time.Duration {
	k.acked += n
	if c, ok := client.(mixedClient); ok && c.Mixed() {
		return 0
	}
	if _, ok := con.expectsDelivery(n, clock.real); ok {
		return clock.now + fanOutAckDelay
	}
	return k.restUntil
}

// proposed notes that a record has taken the gathered ACKs.
func (k *ackDelay) proposed(now time.Duration) {
	rest := time.Duration(k.acked) * restPerAck
	if *k = (ackDelay{}); rest >= minAckRest {
		k.restUntil = now + min(rest, maxAckRest)
	}
}
