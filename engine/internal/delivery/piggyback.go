package delivery

import (
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/internal/container"
)

// In a fan-out each delivery costs two writes to a socket: the message, and the response to its ACK. While messages are
// frequent, the responses to a consumer's ACK_RANGES and CREDIT therefore wait for its next message. Only the flush is
// delayed, so any other output on the connection sends them too.

const (
	// minReadersForPiggyback is how many cursors a partition needs for its responses to wait.
	minReadersForPiggyback = 8
	// maxPiggybackDelay is how long after a consumer's last delivery a response waits at most.
	maxPiggybackDelay = 20 * time.Millisecond
	// piggybackWarmup is how long deliveries must have been less than maxPiggybackDelay apart before responses wait. A
	// wait that times out restarts this period, so an application that publishes only after a response loses at most a
	// tenth of its time.
	piggybackWarmup = 10 * maxPiggybackDelay
	// maxLeasesForPiggyback is the most leases of a consumer whose responses wait. One with more may be waiting for
	// each response, and would never catch up.
	maxLeasesForPiggyback = 4
)

// deliveryCadence tracks whether a streaming consumer gets messages often enough for a response to wait and share a
// socket write with the next one. Its times are monotonic.
type deliveryCadence struct {
	steadySince, lastDeliveryAt time.Duration // start and end of the current series of deliveries; guarded by consumer.mu
	// nextDeliveryBy is how long responses may wait for the next delivery. Only a delivery changes it, and that flushes
	// the connection, so responses that waited under an earlier value need no flush of their own.
	nextDeliveryBy atomic.Int64
}

func (c *deliveryCadence) noteDelivery(now time.Duration) {
	if now-c.lastDeliveryAt >= maxPiggybackDelay {
		c.steadySince = now
	}
	c.lastDeliveryAt = now
	if now-c.steadySince >= piggybackWarmup {
		c.nextDeliveryBy.Store(int64(now + maxPiggybackDelay))
	}
}

// expectsDelivery reports whether the consumer keeps up with frequent messages, and by when the next one should come.
// ended is how many of its leases have just ended. Any loop may call it.
func (con *consumer) expectsDelivery(ended int, now time.Duration) (until time.Duration, ok bool) {
	until = time.Duration(con.cadence.nextDeliveryBy.Load())
	return until, now < until && int(con.heldLeases.Load())-ended <= maxLeasesForPiggyback
}

// piggybackQueue has the connections with responses that wait for a delivery, oldest first.
type piggybackQueue struct {
	replies *responder
	waiting container.Deque[heldResponse]
}

type heldResponse struct {
	client  Client
	cadence *deliveryCadence
	until   time.Duration
}

// respond completes a request of con, and flushes the response in this turn unless it may wait.
func (p *piggybackQueue) respond(con *consumer, client Client, req uint64, frame []byte, now time.Duration) {
	client.Complete(req, frame) // before until is read, since another loop may be delivering
	if until, ok := con.expectsDelivery(0, now); ok {
		p.waiting.Push(heldResponse{client, &con.cadence, until})
	} else {
		p.replies.flushLater(client)
	}
}

// flushExpired flushes the responses whose deadline has passed without a delivery.
func (p *piggybackQueue) flushExpired(now time.Duration) {
	for ; p.waiting.Len() > 0; p.waiting.Take() {
		switch w := p.waiting.Front(); {
		case w.cadence.nextDeliveryBy.Load() != int64(w.until):
		case now < w.until:
			return
		default:
			p.replies.flushLater(w.client)
		}
	}
}

// nextDeadline returns when flushExpired is due, or 0.
func (p *piggybackQueue) nextDeadline() time.Duration {
	if p.waiting.Len() == 0 {
		return 0
	}
	return p.waiting.Front().until
}
