package native

import (
	"github.com/valyala/bytebufferpool"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

// Handshaker is a Handler that speaks protocol version 2, so that its Ingress.Request also gets FETCH and ACK_RANGES.
// With any other Handler, a CONNECT of version 2 gets 0x0004 and the client falls back to version 1.
type Handshaker interface {
	// Handshake returns the result for a successful CONNECT of version 2. It must not block.
	Handshake() protocol.ConnectResult
}

// BatchIngress is an Ingress that takes PUB_BATCH.
type BatchIngress interface {
	// PublishBatch takes a batch that has been validated. p is borrowed. So is p.Batch if own is nil; otherwise it
	// stays valid until own.Release, which must be called exactly once.
	PublishBatch(c port.Client, req uint64, p *protocol.PubBatch, own port.Releaser)
}

// maxLoopValidatedBatchBytes is the largest uncompressed batch that the loop validates itself. That takes about as long
// as writing maxConnBytesPerTurn.
const maxLoopValidatedBatchBytes = maxConnBytesPerTurn

// decompressionBuffers holds the buffers that batches are decompressed into: at most batch.MaxLen bytes per validator.
var decompressionBuffers bytebufferpool.Pool

// supportsVersion reports whether a CONNECT of this version is accepted.
func (s *Server) supportsVersion(version uint8) bool {
	_, v2 := s.opts.Handler.(Handshaker)
	return version == protocol.WireVersion || (version == protocol.WireVersion2 && v2)
}

// connectOKFrame returns the response to a successful CONNECT.
func (c *conn) connectOKFrame() []byte {
	if !c.usesProtocolV2 {
		return connectResponse
	}
	result := c.srv.opts.Handler.(Handshaker).Handshake()
	if c.grants != nil && c.grants.expiry.deadline != never {
		result.Features |= protocol.FeatureReauth
	}
	if c.srv.opts.Leaders != nil {
		result.Features |= protocol.FeatureWatch
		result.Leadership = new(c.srv.leadership())
	}
	return result.AppendOK(nil)
}

func (c *conn) parseFrame(b []byte) (op protocol.Op, payload []byte, n int, err error) {
	if c.usesProtocolV2 {
		return protocol.ParseFrameV2(b)
	}
	return protocol.ParseFrame(b)
}

// handleSub passes a SUB on, unless it asks for frames that the connection's version lacks. The engine reports any
// other error in it.
func (c *conn) handleSub(payload []byte) {
	var sub protocol.Sub
	valid := sub.Decode(payload) == nil
	if !c.usesProtocolV2 && valid && sub.Flags&protocol.SubFlagBatches != 0 {
		c.failAndClose(protocol.CodeMalformedPayload, protocol.OpSub, "SUB flags: BATCHES requires a CONNECT with version 2")
		return
	}
	const workerFlags = protocol.SubFlagShared | protocol.SubFlagLeases
	c.hasSubscribed = true
	c.joinsWorkQueue = c.joinsWorkQueue || (valid && sub.Flags&workerFlags == workerFlags)
	c.handleRequest(protocol.OpSub, payload)
}

// handlePubBatch validates a PUB_BATCH, on a worker if it is large or compressed, and passes it to the engine. A
// refused batch leaves the connection open.
func (c *conn) handlePubBatch(payload []byte, owner frameOwner) (kept bool) {
	const op = protocol.OpPubBatch
	l := c.loop
	if err := l.currentPubBatch.Decode(payload); err != nil {
		c.failAndClose(protocol.CodeMalformedPayload, op, errorText(err, protocol.CodeMalformedPayload))
		return false
	}
	c.interruptPulls()
	if !c.enforceInFlightLimit(op) {
		return false
	}
	req := c.newRequestNumber()
	if l.batchIngress == nil {
		c.Complete(req, protocol.AppendErr(nil, protocol.CodeFeatureNotEnabled, op, "this broker does not accept batches: send single messages"))
		return false
	}
	if c.grants != nil {
		ok, known := c.mayPublish(req, op, l.currentPubBatch.TopicID, l.currentPubBatch.Incarnation, len(payload))
		if !ok || !c.mayRedrive(req, &l.currentPubBatch) {
			return false
		}
		if !known {
			parseTopicRefPrefix(payload).zeroIDInPayload()
			_ = l.currentPubBatch.Decode(payload)
		}
	}
	header, err := batch.ParseHeader(l.currentPubBatch.Batch)
	inline := header.Codec == batch.None && len(l.currentPubBatch.Batch) <= maxLoopValidatedBatchBytes
	if err == nil && inline {
		_, err = batch.Validate(l.currentPubBatch.Batch, nil)
	}
	if err != nil {
		c.rejectBatch(req, err)
		return false
	}
	c.usedTopics.addID(uint16(l.currentPubBatch.TopicID))
	c.lastPublish.record(req)
	own, ok := c.admitPublish(payload, owner)
	switch {
	case !ok:
		c.refuseWithBackpressure(req, op)
	case !inline || c.heldRequests.hasRequests():
		c.holdRequest(req, op, payload, own, !inline)
	default:
		c.markKnownToEngine()
		l.ingressNeedsFlush = true
		l.batchIngress.PublishBatch(c, req, &l.currentPubBatch, own)
	}
	return own != nil
}

// validateBatch checks the batch in a PUB_BATCH payload. Any goroutine.
func validateBatch(payload []byte) error {
	var m protocol.PubBatch
	_ = m.Decode(payload) // handlePubBatch has checked it
	scratch := decompressionBuffers.Get()
	header, err := batch.Validate(m.Batch, &scratch.B)
	scratch.B = scratch.B[:min(header.RawLen, cap(scratch.B))] // the pool learns the usual size from the length
	decompressionBuffers.Put(scratch)
	return err
}

func (c *conn) rejectBatch(req uint64, err error) {
	code, _ := protocol.CodeOf(err) // every error of package batch has one
	c.srv.badBatches.Add(1)
	c.Complete(req, protocol.AppendErr(nil, code, protocol.OpPubBatch, err.Error()))
}

// refuseWithBackpressure responds to a request of any kind with the backpressure error. Unlike
// refusePubWithBackpressure, it allocates.
func (c *conn) refuseWithBackpressure(req uint64, op protocol.Op) {
	c.srv.backpressuredRequests.Add(1)
	c.Complete(req, protocol.AppendErr(nil, protocol.CodeBackpressure, op, "too many requests in flight: wait for responses, then retry"))
}
