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

// gatewayState is the state of a member whose Client has WithGateway. The member's lock guards it. The methods that the
// member calls unconditionally accept a nil receiver.
type gatewayState struct {
	sub     *subscription
	credit  *creditAccount
	slots   *messageSlots
	parts   map[uint16]*assignedPartition
	release func(*Message)

	memory          MemoryLimit
	unreportedBytes int // not yet added to memory; see reportMemory
	unfinished      int
	// releasingQueued is set while queued messages are being released to the group. Messages that arrive before the
	// broker has confirmed that are released too, or they would overtake the earlier ones.
	releasingQueued bool
}

func newGatewayState(mb *member) *gatewayState {
	if mb.client.options.gatewayMemory == nil {
		return nil
	}
	return &gatewayState{
		sub: &mb.sub, credit: &mb.credit, slots: mb.slots, parts: mb.parts, release: mb.release,
		memory: mb.client.options.gatewayMemory,
	}
}

// reserveMemory waits for the next frame, and for memory to read it and copy its messages. It must be called without
// the lock, and followed by releaseMemory.
func (h *gatewayState) reserveMemory(ctx context.Context, l *link.Conn) (reserved int, err error) {
	if h == nil {
		return 0, nil
	}
	n, err := l.NextLen()
	if err != nil || n <= smallFrame {
		return 0, err
	}
	return 2 * n, h.memory.Wait(ctx, 2*n)
}

func (h *gatewayState) releaseMemory(reserved int) {
	if reserved > 0 {
		h.memory.Add(-reserved)
	}
}

// newMessage returns a message that shares no memory with others, so that holding it retains nothing else.
func (h *gatewayState) newMessage(borrowed *batch.Stored) *Message {
	own, block := *borrowed, new(struct {
		message    Message
		properties [1]rawProperties
	})
	own.Key, own.Value, own.Headers = bytes.Clone(own.Key), bytes.Clone(own.Value), bytes.Clone(own.Headers)
	m, arena := &block.message, messageArena{properties: block.properties[:]}
	arena.setContent(m, &own)
	m.memoryCharged = true
	h.unfinished++
	h.unreportedBytes += own.Size + messageOverhead
	return m
}

// uncharge stops counting m against the memory limit. The caller must then call reportMemory.
func (h *gatewayState) uncharge(m *Message) {
	if m.memoryCharged {
		m.memoryCharged = false
		h.unreportedBytes -= int(m.cost) + messageOverhead
	}
}

// reportMemory charges many messages to the memory limit at once, because all sessions share its lock.
func (h *gatewayState) reportMemory() {
	if h != nil && h.unreportedBytes != 0 {
		h.memory.Add(h.unreportedBytes)
		h.unreportedBytes = 0
	}
}

func (h *gatewayState) onDeliveryEnded(m *Message) {
	if h != nil {
		h.unfinished--
		h.uncharge(m)
		h.reportMemory()
	}
}

// controlsWindow reports whether creditWindow determines the size of the window. In a shared group the slot share does.
func (h *gatewayState) controlsWindow() bool {
	return h != nil && h.credit.slotShare == nil && h.sub.supportsLeases
}

// creditWindow returns the credit window that covers what the application has and what it waits for.
func (h *gatewayState) creditWindow() int {
	count := h.unfinished - h.queuedCount()
	if !h.releasingQueued {
		count += h.slots.currentDemand()
	}
	return min(max(count, 0), h.credit.opts.CreditCount)
}

func (h *gatewayState) queuedCount() (n int) {
	for _, part := range h.parts {
		for _, l := range part.lanes {
			n += l.queue.Len()
		}
	}
	return n
}

// updateWindow brings the credit window up to date.
func (h *gatewayState) updateWindow() {
	if h.controlsWindow() && h.sub.connected {
		h.credit.flushSoon()
	}
}

// tick releases the messages that arrived after their Receive had ended.
func (h *gatewayState) tick() {
	if h.controlsWindow() && h.slots.currentDemand() == 0 && h.queuedCount() > 0 {
		h.startReleasing()
	}
}

// startReleasing releases the queued messages. It follows the release of any message, which they must not overtake.
func (h *gatewayState) startReleasing() {
	if h.controlsWindow() && !h.releasingQueued {
		h.releasingQueued = true
		h.credit.flush()
		h.afterFrames()
	}
}

// afterFrames is called after each batch of received frames. It reports their memory, and continues or ends the release
// of queued messages.
func (h *gatewayState) afterFrames() {
	h.reportMemory()
	if h == nil || !h.releasingQueued {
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
	if !h.sub.acks.hasPending() && h.credit.inflight.Len() == 0 && !h.credit.resendResize {
		h.releasingQueued = false
		h.credit.flushSoon()
	}
}
