package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/protocol"
)

func fitsPubOnce(count, size int) bool {
	return count <= protocol.MaxPubOnceCount && size <= protocol.MaxPubOnceBytes
}

// resendPeriod is how long a message may be resent after an attempt that may have stored it. The other half of the
// window is for the resend to arrive while the id is still held.
func resendPeriod(window time.Duration) time.Duration { return window / 2 }

// onceChunk is one caller's messages for one request.
type onceChunk struct {
	ctx      context.Context
	opts     *OnceOptions
	messages []protocol.OnceMessage
	size     int // the total bytes of the messages' batches

	done     chan struct{} // closed when outcomes or err is set
	outcomes []protocol.OnceOutcome
	err      error
}

func (c *onceChunk) finish(outcomes []protocol.OnceOutcome, err error) {
	c.outcomes, c.err = outcomes, err
	close(c.done)
}

// onceQueue keeps one PUB_ONCE in flight for a partition. The chunks that arrive meanwhile share the next one.
type onceQueue struct {
	share     *jobShare
	partition uint16

	mu      sync.Mutex
	waiting []*onceChunk
	sending bool  // a goroutine runs drain
	lastErr error // of the latest attempt
}

// publish queues a chunk and waits for its outcomes.
func (q *onceQueue) publish(chunk *onceChunk) ([]protocol.OnceOutcome, error) {
	if err := chunk.ctx.Err(); err != nil {
		return nil, fmt.Errorf("%w before the message was sent", err)
	}
	q.mu.Lock()
	q.waiting = append(q.waiting, chunk)
	if !q.sending {
		q.sending = true
		q.share.client.link.Go(q.drain)
	}
	q.mu.Unlock()
	select {
	case <-chunk.done:
		return chunk.outcomes, chunk.err
	case <-q.share.client.ctx.Done():
		return nil, ErrClosed
	case <-chunk.ctx.Done():
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.waiting = slices.DeleteFunc(q.waiting, func(c *onceChunk) bool { return c == chunk })
	return nil, fmt.Errorf("%w; the message may be stored", link.WithLastError(chunk.ctx.Err(), q.lastErr))
}

func (q *onceQueue) drain() {
	for chunks := q.take(); len(chunks) > 0; chunks = q.take() {
		(&onceRequest{queue: q, chunks: chunks}).send()
	}
}

// take removes the chunks for the next request. If there are none, the caller must stop sending.
func (q *onceQueue) take() (chunks []*onceChunk) {
	q.mu.Lock()
	defer q.mu.Unlock()
	count, size := 0, 0
	for _, c := range q.waiting {
		count, size = count+len(c.messages), size+c.size
		if !fitsPubOnce(count, size) {
			break
		}
		chunks = append(chunks, c)
	}
	q.waiting = slices.Delete(q.waiting, 0, len(chunks))
	q.sending = len(chunks) > 0
	return chunks
}

func (q *onceQueue) noteAttempt(err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.lastErr = err
}

// errAbandoned ends a request whose callers have all got their errors.
var errAbandoned = errors.New("no message is left to send")

// onceRequest is a PUB_ONCE through all its attempts.
type onceRequest struct {
	queue  *onceQueue
	chunks []*onceChunk // those without a result
	count  int          // the messages in the latest attempt
	sentAt time.Time    // of the attempt in flight, or zero
	// maybeStoredSince is when the first attempt was sent that may have stored the messages, or zero.
	maybeStoredSince time.Time
	lastErr          error
}

// send finishes all chunks.
func (r *onceRequest) send() {
	c := r.queue.share.client
	var result protocol.PubOnceResult
	payload, err := c.link.CallPooled(c.ctx, link.Request{Frame: r.buildFrame, Retry: r.onAttemptFailed})
	if err == nil {
		err = result.Decode(payload)
	}
	if err == nil && len(result.Outcomes) != r.count {
		err = fmt.Errorf("the broker sent %d results for %d messages", len(result.Outcomes), r.count)
	}
	if err == nil {
		r.queue.noteAttempt(nil)
	}
	for _, chunk := range r.chunks {
		switch {
		case err == nil:
			chunk.finish(result.Outcomes[:len(chunk.messages)], nil)
			result.Outcomes = result.Outcomes[len(chunk.messages):]
		case len(r.chunks) > 1 && refusesPermanently(err):
			// The cause may be another caller's message, such as one without a key for a compacted topic.
			(&onceRequest{queue: r.queue, chunks: []*onceChunk{chunk}, maybeStoredSince: r.maybeStoredSince}).send()
		case r.maybeStoredSince.IsZero():
			chunk.finish(nil, err)
		default:
			chunk.finish(nil, fmt.Errorf("%w; the message may be stored", err))
		}
	}
}

func refusesPermanently(err error) bool {
	code, refused := protocol.CodeOf(err)
	return refused && !code.Retriable() && !link.IsRedirect(err)
}

func (r *onceRequest) buildFrame(conn *link.Conn) ([]byte, error) {
	share := r.queue.share
	if err := share.checkConn(conn); err != nil {
		return nil, err
	}
	r.dropEnded(nil)
	if len(r.chunks) == 0 {
		return nil, errAbandoned
	}
	m := protocol.PubOnce{TopicID: uint32(share.topic.ID), Incarnation: share.incarnation, Partition: r.queue.partition}
	for _, chunk := range r.chunks {
		m.Messages = append(m.Messages, chunk.messages...)
	}
	r.count, r.sentAt = len(m.Messages), time.Now()
	return m.AppendFrame(nil), nil
}

func (r *onceRequest) onAttemptFailed(err error) bool {
	code, _ := protocol.CodeOf(err)
	if r.maybeStoredSince.IsZero() && !refusesAdmission(code) && !refusesPermanently(err) {
		r.maybeStoredSince = r.sentAt
	}
	if share := r.queue.share; code == protocol.CodeStorageHighWatermark && !errors.Is(r.lastErr, code) {
		share.client.cfg.Logger.Warn("publish refused", "topic", share.topic.Name, "error", err)
	}
	r.sentAt, r.lastErr = time.Time{}, link.MostInformative(r.lastErr, err)
	r.queue.noteAttempt(r.lastErr)
	r.dropEnded(err)
	return len(r.chunks) > 0
}

// dropEnded removes the chunks that must not be sent again. failure is that of the attempt that has just ended, if any.
func (r *onceRequest) dropEnded(failure error) {
	code, _ := protocol.CodeOf(failure)
	unsure := !r.maybeStoredSince.IsZero()
	r.chunks = slices.DeleteFunc(r.chunks, func(c *onceChunk) bool {
		switch {
		case c.ctx.Err() != nil: // its caller no longer waits
		case unsure && time.Since(r.maybeStoredSince) >= resendPeriod(c.opts.Window):
			err := fmt.Errorf("%w: its window of %v is too short for another attempt", ErrDeliveryTimeout, c.opts.Window)
			c.finish(nil, link.WithLastError(err, r.lastErr))
		case !unsure && c.opts.FailFast && refusesAdmission(code):
			c.finish(nil, fmt.Errorf("%w: %w", ErrNotStored, failure))
		default:
			return false
		}
		return true
	})
}
