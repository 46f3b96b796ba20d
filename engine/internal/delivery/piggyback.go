package delivery

import (
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/internal/container"
)

// In a fan-out each delivery costs two writes to a socket: the message, and the response to its ACK. So the responses
// to a consumer's ACK_RANGES and CREDIT wait for its next message, while messages are frequent. Only the flush
// waits, so any other output of the connection takes them along.

const (
	// fanOutReaders is how many cursors a partition needs for its responses to wait.
	fanOutReaders = 8
	// maxPiggyback is how long after a consumer's last delivery a response waits at most.
	maxPiggyback = 20 * time.Millisecond
	// steadyAfter is how long deliveries must have been less than maxPiggyback apart. A wait in vain restarts it, so an
	// application that publishes only after a response loses at most a tenth of its time.
	steadyAfter = 10 * maxPiggyback
	// caughtUpLeases is the most leases of a consumer whose responses wait. One with more may be waiting for each
	// response, and would never catch up.
	caughtUpLeases = 4
)

// cadence predicts a streaming consumer's next delivery. Its times are monotonic.
type cadence struct {
	since, last time.Duration // of the frequent deliveries; guarded by consumer.mu
	// until is when the next delivery is overdue. A flush of the connection follows each change.
	until atomic.Int64
}

func (c *cadence) delivered(now time.Duration) {
	if now-c.last >= maxPiggyback {
		c.since = now
	}
	if c.last = now; now-c.since >= steadyAfter {
		c.until.Store(int64(now + maxPiggyback))
	}
}

// expectsDelivery reports whether the consumer keeps up with frequent messages, and by when the next one should come.
// ended is how many of its leases have just ended. Any loop may call it.
func (con *consumer) expectsDelivery(ended int, now time.Duration) (until time.Duration, ok bool) {
	until = time.Duration(con.cadence.until.Load())
	return until, now < until && int(con.held.Load())-ended <= caughtUpLeases
}

// piggyback has the connections with responses that wait for a delivery, oldest first.
type piggyback struct {
	replies *responder
	waiting container.Deque[waitingReply]
}

type waitingReply struct {
	client  Client
	cadence *cadence
	until   time.Duration
}

// reply completes a request of con, and flushes the response in this turn unless it may wait.
func (p *piggyback) reply(con *consumer, client Client, req uint64, frame []byte, now time.Duration) {
	client.Complete(req, frame) // before until is read, since another loop may be delivering
	if until, ok := con.expectsDelivery(0, now); ok {
		p.waiting.Push(waitingReply{client, &con.cadence, until})
	} else {
		p.replies.flushLater(client)
	}
}

// expire flushes the responses that no delivery has taken along by now.
func (p *piggyback) expire(now time.Duration) {
	for ; p.waiting.Len() > 0; p.waiting.Take() {
		switch w := p.waiting.Front(); {
		case w.cadence.until.Load() != int64(w.until):
		case now < w.until:
			return
		default:
			p.replies.flushLater(w.client)
		}
	}
}

// next returns when expire is due, or 0.
func (p *piggyback) next() time.Duration {
	if p.waiting.Len() == 0 {
		return 0
	}
	return p.waiting.Front().until
}
