package client

import (
	"github.com/valyala/bytebufferpool"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

// Handshaker is a Handler that speaks protocol version 2, so that its Ingress.Request also gets FETCH and ACK_RANGES. With any other Handler, a
// CONNECT of version 2 gets 0x0004 and the client falls back to version 1.
type Handshaker interface {
	// Handshake returns what a new connection is offered. It must not block.
	Handshake() protocol.ConnectResult
}

// BatchIngress is an Ingress that takes PUB_BATCH.
type BatchIngress interface {
	// PublishBatch takes a batch that has been validated. p is borrowed. So is p.Batch if own is nil; otherwise it stays valid until own.Release,
	// which must be called exactly once.
	PublishBatch(c coord.Client, req uint64, p *protocol.PubBatch, own coord.Releaser)
}

// inlineBatchBytes is the largest uncompressed batch that the loop validates itself. That costs about as much as a write turn.
const inlineBatchBytes = turnBytes

// inflated holds the buffers that batches are decompressed into: at most batch.MaxLen bytes per validator.
var inflated bytebufferpool.Pool

// speaks reports whether a CONNECT of this version is accepted.
func (s *Server) speaks(version uint8) bool {
	_, v2 := s.opts.Handler.(Handshaker)
	return version == protocol.WireVersion || version == protocol.WireVersion2 && v2
}

// greeting returns the response to a successful CONNECT.
func (c *conn) greeting() []byte {
	if !c.v2 {
		return connected
	}
	result := c.srv.opts.Handler.(Handshaker).Handshake()
	if c.grants != nil && c.grants.expiry.due != never {
		result.Features |= protocol.FeatureReauth
	}
	return result.AppendOK(nil)
}

func (c *conn) parseFrame(b []byte) (op protocol.Op, payload []byte, n int, err error) {
	if c.v2 {
		return protocol.ParseFrameV2(b)
	}
	return protocol.ParseFrame(b)
}

// subscribe hands a SUB on, unless it asks for frames that the connection's version lacks. The engine reports its other faults.
func (c *conn) subscribe(payload []byte) {
	var sub protocol.Sub
	if !c.v2 && sub.Decode(payload) == nil && sub.Flags&protocol.SubFlagBatches != 0 {
		c.refuse(protocol.CodeMalformedPayload, protocol.OpSub, "SUB flags: BATCHES requires a CONNECT with version 2")
		return
	}
	c.control(protocol.OpSub, payload)
}

// publishBatch validates a PUB_BATCH, or has a worker do so, and hands it on. A refused batch leaves the connection open.
func (c *conn) publishBatch(payload []byte, buf *frameBuf) (kept bool) {
	const op = protocol.OpPubBatch
	l := c.loop
	if err := l.pubBatch.Decode(payload); err != nil {
		c.refuse(protocol.CodeMalformedPayload, op, errorText(err, protocol.CodeMalformedPayload))
		return false
	}
	c.interruptPulls()
	if !c.hasRoom(op) {
		return false
	}
	req := c.request()
	if l.batches == nil {
		c.Complete(req, protocol.AppendErr(nil, protocol.CodeFeatureNotEnabled, op, "this broker does not accept batches: send single messages"))
		return false
	}
	if c.grants != nil {
		ok, known := c.mayPublish(req, op, l.pubBatch.TopicID, l.pubBatch.Incarnation, len(payload))
		if !ok || !c.mayRedrive(req, &l.pubBatch) {
			return false
		}
		if !known {
			leadingTopic(payload).invalidate()
			_ = l.pubBatch.Decode(payload)
		}
	}
	header, err := batch.ParseHeader(l.pubBatch.Batch)
	inline := header.Codec == batch.None && len(l.pubBatch.Batch) <= inlineBatchBytes
	if err == nil && inline {
		_, err = batch.Validate(l.pubBatch.Batch, nil)
	}
	if err != nil {
		c.rejectBatch(req, err)
		return false
	}
	c.uses.addID(uint16(l.pubBatch.TopicID))
	c.publishes.note(req)
	own, ok := c.admitPublish(buf)
	switch {
	case !ok:
		c.completeOverloaded(req, op)
	case !inline || c.held.active():
		c.hold(req, op, payload, own, !inline)
	default:
		c.announce()
		l.submitted = true
		l.batches.PublishBatch(c, req, &l.pubBatch, own)
	}
	return own != nil
}

// validateBatch checks the batch in a PUB_BATCH payload. Any goroutine.
func validateBatch(payload []byte) error {
	var m protocol.PubBatch
	_ = m.Decode(payload) // publishBatch has checked it
	scratch := inflated.Get()
	header, err := batch.Validate(m.Batch, &scratch.B)
	scratch.B = scratch.B[:min(header.RawLen, cap(scratch.B))] // the pool learns the usual size from the length
	inflated.Put(scratch)
	return err
}

func (c *conn) rejectBatch(req uint64, err error) {
	code, _ := protocol.CodeOf(err) // every error of package batch has one
	c.srv.badBatches.Add(1)
	c.Complete(req, protocol.AppendErr(nil, code, protocol.OpPubBatch, err.Error()))
}

// completeOverloaded is completeBusy for any operation.
func (c *conn) completeOverloaded(req uint64, op protocol.Op) {
	c.srv.busy.Add(1)
	c.Complete(req, protocol.AppendErr(nil, protocol.CodeBackpressure, op, "too many requests in flight: wait for responses, then retry"))
}
