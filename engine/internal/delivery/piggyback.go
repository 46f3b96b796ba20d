package delivery

import (
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/internal/container"
)

// When many groups read one partition, each delivery costs two socket writes: one for the message, and one for the
// response to its ACK. While messages are frequent, the responses to a consumer's ACK_RANGES and CREDIT therefore wait,
// and are "piggybacked" on the write of its next message. Only the flush is delayed, so any other output on the
// connection sends the responses too.

const (
	// minReadersForPiggyback is how many readers a partition must have before responses to its consumers may wait.
	minReadersForPiggyback = 8
	// maxPiggybackDelay is the longest that a response waits, counted from the consumer's last delivery.
	maxPiggybackDelay = 20 * time.Millisecond
	// piggybackWarmupTime is how long a consumer's deliveries must have been less than maxPiggybackDelay apart before
	// its responses begin to wait. A wait that times out restarts the warm-up. An application that publishes its next
	// message only after it gets the response therefore loses at most a tenth of its time.
	piggybackWarmupTime = 10 * maxPiggybackDelay
	// maxLeasesForPiggyback is the most leases that a consumer may hold for its responses to wait. A consumer with more
	// leases has a backlog. If it blocks on each response, delaying the responses would keep it from catching up.
	maxLeasesForPiggyback = 4
)

// deliveryCadence tracks whether a streaming consumer gets messages often enough for a response to wait and share a
// socket write with the next one. Its times are monotonic.
type deliveryCadence struct {
	// steadySince and lastDeliveryAt are the times of the first and the latest delivery in the current series of
	// frequent deliveries. They are guarded by consumer.mu.
	steadySince, lastDeliveryAt time.Duration
	// nextDeliveryBy is the time until which responses may wait for the next delivery. Only a delivery changes it, and
	// every delivery flushes the connection. If the value has changed, the responses that waited under the old value
	// have therefore been sent.
	nextDeliveryBy atomic.Int64
}

func (c *deliveryCadence) noteDelivery(now time.Duration) {
	if now-c.lastDeliveryAt >= maxPiggybackDelay {
		c.steadySince = now
	}
	c.lastDeliveryAt = now
	if now-c.steadySince >= piggybackWarmupTime {
		c.nextDeliveryBy.Store(int64(now + maxPiggybackDelay))
	}
}

// expectsDelivery reports whether the consumer gets frequent messages and keeps up with them. It also returns the time
// by which the next delivery is expected. The parameter ended is how many leases have just ended but are still counted
// in heldLeaseCount. Any loop may call it.
func (con *consumer) expectsDelivery(ended int, now time.Duration) (until time.Duration, ok bool) {
	until = time.Duration(con.deliveryCadence.nextDeliveryBy.Load())
	return until, now < until && int(con.heldLeaseCount.Load())-ended <= maxLeasesForPiggyback
}

// piggybackQueue has the connections with responses that wait for a delivery, oldest first.
type piggybackQueue struct {
	responder      *responder
	delayedFlushes container.Deque[delayedFlush]
}

type delayedFlush struct {
	client        Client
	cadence       *deliveryCadence
	flushDeadline time.Duration
}

// respond completes a request of con, and flushes the response in this turn unless it may wait.
func (p *piggybackQueue) respond(con *consumer, client Client, req uint64, frame []byte, now time.Duration) {
	// The response is queued before the deadline is read. A concurrent delivery on another loop then either flushes the
	// response, or has already set the new deadline.
	client.Complete(req, frame)
	if until, ok := con.expectsDelivery(0, now); ok {
		p.delayedFlushes.Push(delayedFlush{client, &con.deliveryCadence, until})
	} else {
		p.responder.flushLater(client)
	}
}

// flushExpired flushes the responses whose deadline has passed without a delivery.
func (p *piggybackQueue) flushExpired(now time.Duration) {
	for ; p.delayedFlushes.Len() > 0; p.delayedFlushes.Take() {
		switch w := p.delayedFlushes.Front(); {
		case w.cadence.nextDeliveryBy.Load() != int64(w.flushDeadline):
		case now < w.flushDeadline:
			return
		default:
			p.responder.flushLater(w.client)
		}
	}
}

// nextDeadline returns when flushExpired is due, or 0.
func (p *piggybackQueue) nextDeadline() time.Duration {
	if p.delayedFlushes.Len() == 0 {
		return 0
	}
	return p.delayedFlushes.Front().flushDeadline
}
