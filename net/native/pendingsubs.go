package native

import (
	"encoding/binary"
	"slices"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/protocol"
)

// pendingSubscription is an accepted subscription whose SUB response is waiting for an earlier response. The client
// does not know its id yet, or may take it for that of an ended subscription, so its messages are held until then.
type pendingSubscription struct {
	req          uint64 // the SUB
	subscription uint16
	messages     outQueue
}

// trackPendingSub starts holding a subscription's messages if frame, a response that has to wait, accepts a SUB. Like
// everything in this file, it runs under conn.mu.
func (c *conn) trackPendingSub(req uint64, frame []byte) {
	if len(frame) == protocol.SubResultFrameLen && frame[protocol.LengthSize] == byte(protocol.OpOK) && frame[protocol.HeaderSize] == byte(protocol.OpSub) {
		c.pendingSubs = append(c.pendingSubs, pendingSubscription{req: req, subscription: binary.BigEndian.Uint16(frame[protocol.OKEmptyFrameLen:])})
	}
}

// releasePendingSub queues the messages that were held for the response to req, which has just been queued.
func (c *conn) releasePendingSub(req uint64) {
	for i := range c.pendingSubs {
		if c.pendingSubs[i].req == req {
			c.out.moveFrom(&c.pendingSubs[i].messages)
			c.pendingSubs = slices.Delete(c.pendingSubs, i, i+1)
			return
		}
	}
}

// queueForPush returns the queue that pushed frames belong in. If they are messages, all are of one subscription.
func (c *conn) queueForPush(frames []byte) *outQueue {
	if len(c.pendingSubs) == 0 || len(frames) < protocol.HeaderSize+2 {
		return &c.out
	}
	if op := protocol.Op(frames[protocol.LengthSize]); op != protocol.OpMsg && op != protocol.OpMsgBatch && op != protocol.OpMsgRef {
		return &c.out
	}
	id := binary.BigEndian.Uint16(frames[protocol.HeaderSize:])
	for i := len(c.pendingSubs) - 1; i >= 0; i-- { // ids are reused, so the latest subscription counts
		if c.pendingSubs[i].subscription == id {
			return &c.pendingSubs[i].messages
		}
	}
	return &c.out
}

// queuedBytes returns the size of all output, including held messages, and how much of it was copied.
func (c *conn) queuedBytes() (bytes, copied int) {
	bytes, copied = c.out.unsentBytes, c.out.unsentCopiedBytes
	for i := range c.pendingSubs {
		bytes += c.pendingSubs[i].messages.unsentBytes
		copied += c.pendingSubs[i].messages.unsentCopiedBytes
	}
	return bytes, copied
}

// dropPendingSubs discards the held messages, and appends their owners to done as outQueue.consume does.
func (c *conn) dropPendingSubs(done []port.Releaser) []port.Releaser {
	for i := range c.pendingSubs {
		done = c.pendingSubs[i].messages.drop(done)
	}
	c.pendingSubs = nil
	return done
}
