package client

import (
	"bytes"
	"context"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/internal/batch"
)

const (
	// messageOverhead is about what a message takes besides its content.
	messageOverhead = 320
	// smallFrame is the size up to which a frame does not wait for memory. It covers the responses to requests.
	smallFrame = 256
)

// hosting is the state of a member whose Client has WithGateway. The member's lock guards it. The methods that the
// member calls unconditionally accept a nil receiver.
type hosting struct {
	sub     *subscription
	credit  *creditAccount
	slots   *slots
	parts   map[uint16]*assigned
	release func(*Message)

	memory     MemoryLimit
	unreported int // bytes; see report
	unfinished int
	// returning: messages that nobody took are going back to the group. So must all that arrive until the broker has
	// confirmed that, or they would overtake them.
	returning bool
}

func newHosting(mb *member) *hosting {
	if mb.client.options.gateway == nil {
		return nil
	}
	return &hosting{
		sub: &mb.sub, credit: &mb.credit, slots: mb.slots, parts: mb.parts, release: mb.release,
		memory: mb.client.options.gateway,
	}
}

// reserve waits for the next frame, and for memory to read it and copy its messages. It must be called without the
// lock, and followed by unreserve.
func (h *hosting) reserve(ctx context.Context, l *link.Conn) (reserved int, err error) {
	if h == nil {
		return 0, nil
	}
	n, err := l.NextLen()
	if err != nil || n <= smallFrame {
		return 0, err
	}
	return 2 * n, h.memory.Wait(ctx, 2*n)
}

func (h *hosting) unreserve(reserved int) {
	if reserved > 0 {
		h.memory.Add(-reserved)
	}
}

// newMessage returns a message that shares no memory with others, so that holding it retains nothing else.
func (h *hosting) newMessage(borrowed *batch.Stored) *Message {
	own, block := *borrowed, new(struct {
		message    Message
		properties [1]rawProperties
	})
	own.Key, own.Value, own.Headers = bytes.Clone(own.Key), bytes.Clone(own.Value), bytes.Clone(own.Headers)
	m, arena := &block.message, messageArena{properties: block.properties[:]}
	arena.setContent(m, &own)
	m.charged = true
	h.unfinished++
	h.unreported += own.Size + messageOverhead
	return m
}

// discharge stops counting a message. report must follow.
func (h *hosting) discharge(m *Message) {
	if m.charged {
		m.charged = false
		h.unreported -= int(m.cost) + messageOverhead
	}
}

// report charges many messages to the memory limit at once, because all sessions share its lock.
func (h *hosting) report() {
	if h != nil && h.unreported != 0 {
		h.memory.Add(h.unreported)
		h.unreported = 0
	}
}

func (h *hosting) ended(m *Message) {
	if h != nil {
		h.unfinished--
		h.discharge(m)
		h.report()
	}
}

// onDemand reports whether hosting sizes the credit window. In a shared group the slot share does.
func (h *hosting) onDemand() bool { return h != nil && h.credit.slotShare == nil && h.sub.leases }

// window returns the credit window that covers what the application has and what it waits for.
func (h *hosting) window() int {
	count := h.unfinished - h.queued()
	if !h.returning {
		count += h.slots.wanted()
	}
	return min(max(count, 0), h.credit.opts.CreditCount)
}

func (h *hosting) queued() (n int) {
	for _, part := range h.parts {
		for _, l := range part.lanes {
			n += l.queue.Len()
		}
	}
	return n
}

// followDemand brings the credit window up to date.
func (h *hosting) followDemand() {
	if h.onDemand() && h.sub.connected {
		h.credit.flushSoon()
	}
}

// tick starts to return the messages that arrived after their Receive had ended.
func (h *hosting) tick() {
	if h.onDemand() && h.slots.wanted() == 0 && h.queued() > 0 {
		h.startReturning()
	}
}

// startReturning releases the queued messages. It follows the release of any message, which they must not overtake.
func (h *hosting) startReturning() {
	if h.onDemand() && !h.returning {
		h.returning = true
		h.credit.flush()
		h.advance()
	}
}

// advance follows the handling of frames. It reports their memory, and continues or ends the returning of messages.
func (h *hosting) advance() {
	if h.report(); h == nil || !h.returning {
		return
	}
	for _, part := range h.parts {
		for _, l := range part.lanes {
			for l.queue.Len() > 0 {
				if m := l.queue.Take(); m.Active() {
					h.release(m)
				}
			}
		}
	}
	if !h.sub.acks.pending() && h.credit.sent.Len() == 0 && !h.credit.stale {
		h.returning = false
		h.credit.flushSoon()
	}
}
