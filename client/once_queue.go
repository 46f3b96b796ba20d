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

// resendPeriod returns how long a message may be resent after an attempt that may have stored it. That is half of the
// dedup window, which leaves the other half for the resend to arrive while the broker still holds the id.
func resendPeriod(window time.Duration) time.Duration { return window / 2 }

// onceChunk holds the messages that one call of PublishOnceBatch contributes to one PUB_ONCE request.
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

// onceQueue keeps at most one PUB_ONCE in flight for a partition. The chunks that arrive meanwhile are combined into
// the next request.
type onceQueue struct {
	placement *cachedPlacement
	partition uint16

	mu      sync.Mutex
	waiting []*onceChunk
	sending bool  // a goroutine runs sendWaitingChunks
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
		q.placement.client.link.Go(q.sendWaitingChunks)
	}
	q.mu.Unlock()
	select {
	case <-chunk.done:
		return chunk.outcomes, chunk.err
	case <-q.placement.client.ctx.Done():
		return nil, ErrClosed
	case <-chunk.ctx.Done():
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.waiting = slices.DeleteFunc(q.waiting, func(c *onceChunk) bool { return c == chunk })
	return nil, fmt.Errorf("%w; the message may be stored", link.WithLastError(chunk.ctx.Err(), q.lastErr))
}

func (q *onceQueue) sendWaitingChunks() {
	for chunks := q.takeChunks(); len(chunks) > 0; chunks = q.takeChunks() {
		(&onceRequest{queue: q, chunks: chunks}).send()
	}
}

// takeChunks removes the chunks for the next request. If there are none, the caller must stop sending.
func (q *onceQueue) takeChunks() (chunks []*onceChunk) {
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

func (q *onceQueue) setLastError(err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.lastErr = err
}

// errNoChunksLeft ends a request when all its chunks have failed or been cancelled.
var errNoChunksLeft = errors.New("no message is left to send")

// onceRequest is the state of one PUB_ONCE request across all its attempts.
type onceRequest struct {
	queue        *onceQueue
	chunks       []*onceChunk // the chunks that have no result yet
	messageCount int          // the messages in the latest attempt
	sentAt       time.Time    // when the attempt in flight was sent, or zero
	// maybeStoredSince is the send time of the first attempt that may have stored the messages, or zero if no attempt
	// can have stored them.
	maybeStoredSince time.Time
	lastErr          error
}

// send sends the request, with retries, and gives every chunk its result.
func (r *onceRequest) send() {
	c := r.queue.placement.client
	var result protocol.PubOnceResult
	payload, err := c.link.CallPooled(c.ctx, link.Request{BuildFrame: r.buildFrame, ShouldRetry: r.onAttemptFailed})
	if err == nil {
		err = result.Decode(payload)
	}
	if err == nil && len(result.Outcomes) != r.messageCount {
		err = fmt.Errorf("the broker sent %d results for %d messages", len(result.Outcomes), r.messageCount)
	}
	if err == nil {
		r.queue.setLastError(nil)
	}
	for _, chunk := range r.chunks {
		switch {
		case err == nil:
			chunk.finish(result.Outcomes[:len(chunk.messages)], nil)
			result.Outcomes = result.Outcomes[len(chunk.messages):]
		case len(r.chunks) > 1 && isPermanentRefusal(err):
			// Send this chunk alone. The refusal may be due to another caller's message, such as one without a key for
			// a compacted topic.
			(&onceRequest{queue: r.queue, chunks: []*onceChunk{chunk}, maybeStoredSince: r.maybeStoredSince}).send()
		case r.maybeStoredSince.IsZero():
			chunk.finish(nil, err)
		default:
			chunk.finish(nil, fmt.Errorf("%w; the message may be stored", err))
		}
	}
}

func isPermanentRefusal(err error) bool {
	code, refused := protocol.CodeOf(err)
	return refused && !code.Retriable() && !link.IsRedirect(err)
}

func (r *onceRequest) buildFrame(conn *link.Conn) ([]byte, error) {
	share := r.queue.placement
	if err := share.verifyTopicOnConn(conn); err != nil {
		return nil, err
	}
	r.dropEndedChunks(nil)
	if len(r.chunks) == 0 {
		return nil, errNoChunksLeft
	}
	m := protocol.PubOnce{TopicID: uint32(share.topic.ID), Incarnation: share.incarnation, Partition: r.queue.partition}
	for _, chunk := range r.chunks {
		m.Messages = append(m.Messages, chunk.messages...)
	}
	r.messageCount, r.sentAt = len(m.Messages), time.Now()
	return m.AppendFrame(nil), nil
}

func (r *onceRequest) onAttemptFailed(err error) bool {
	code, _ := protocol.CodeOf(err)
	if r.maybeStoredSince.IsZero() && !isAdmissionRefusal(code) && !isPermanentRefusal(err) {
		r.maybeStoredSince = r.sentAt
	}
	if share := r.queue.placement; code == protocol.CodeStorageHighWatermark && !errors.Is(r.lastErr, code) {
		share.client.cfg.Logger.Warn("publish refused", "topic", share.topic.Name, "error", err)
	}
	r.sentAt, r.lastErr = time.Time{}, link.MoreInformativeError(r.lastErr, err)
	r.queue.setLastError(r.lastErr)
	r.dropEndedChunks(err)
	return len(r.chunks) > 0
}

// dropEndedChunks removes the chunks that must not be sent again, and fails those whose callers are still waiting.
// failure is the error of the attempt that has just ended, or nil.
func (r *onceRequest) dropEndedChunks(failure error) {
	code, _ := protocol.CodeOf(failure)
	unsure := !r.maybeStoredSince.IsZero()
	r.chunks = slices.DeleteFunc(r.chunks, func(c *onceChunk) bool {
		switch {
		case c.ctx.Err() != nil: // its caller no longer waits
		case unsure && time.Since(r.maybeStoredSince) >= resendPeriod(c.opts.Window):
			err := fmt.Errorf("%w: its window of %v is too short for another attempt", ErrDeliveryTimeout, c.opts.Window)
			c.finish(nil, link.WithLastError(err, r.lastErr))
		case !unsure && c.opts.FailFast && isAdmissionRefusal(code):
			c.finish(nil, fmt.Errorf("%w: %w", ErrNotStored, failure))
		default:
			return false
		}
		return true
	})
}
