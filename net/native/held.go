package native

import (
	"cmp"
	"sync"
	"sync/atomic"
	"time"

	"github.com/valyala/bytebufferpool"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// validatorsPerLoop is the number of batch validation workers per event loop.
	validatorsPerLoop = 2
	// maxValidatingBatches bounds one connection's batches at the validators, so that a deep pipeline cannot starve
	// other connections.
	maxValidatingBatches = 8
	// heldRequestOverheadBytes is what a held request counts against Options.OwnedBytes besides its payload.
	heldRequestOverheadBytes = 128
	// The small requests of a connection with at most maxLightRequests in flight may exceed Options.OwnedBytes by
	// 1/lightBudgetDivisor, so that they are not refused because of other connections' large frames.
	maxLightRequests   = 64
	lightBudgetDivisor = 32
)

// heldRequestQueue keeps a connection's requests in order while workers validate its batches. Such a batch and the
// requests after it wait here, and reach the engine in the order of their arrival. The queue belongs to the loop.
type heldRequestQueue struct {
	first, last         *heldRequest
	nextToValidate      *heldRequest // the first request that startBatchValidation has not examined
	validationsInFlight int
}

func (q *heldRequestQueue) hasRequests() bool { return q.first != nil }

// latencyBackdater is an Ingress that adds the time for which a publish was held to its recorded latency.
type latencyBackdater interface{ Backdate(waited time.Duration) }

// heldRequest is a request that has its number but has not reached the engine.
type heldRequest struct {
	next                 *heldRequest
	conn                 *conn
	req                  uint64
	op                   protocol.Op
	arrivedAt            time.Duration // on the server's clock
	needsValidation      bool          // it is a batch that a worker must validate
	interruptsPullsAfter bool          // the connection's PULLs are to be interrupted after this request

	// payload points into memory that payloadOwner owns if that was handed over, and otherwise into payloadCopy.
	payload      []byte
	payloadOwner port.Releaser
	payloadCopy  *bytebufferpool.ByteBuffer

	// refs counts one reference for the queue, which may pass to the engine, and one for a validator. The validator
	// sets validationErr before validated.
	refs          atomic.Int32
	validationErr error
	validated     atomic.Bool
}

var (
	heldRequestPool = sync.Pool{New: func() any { return new(heldRequest) }}
	// Small requests have their own pool, or each might pin a buffer that was sized for a batch.
	smallPayloadCopyPool, largePayloadCopyPool bytebufferpool.Pool
)

func payloadCopyPool(size int) *bytebufferpool.Pool {
	if size <= smallOutBlockBytes {
		return &smallPayloadCopyPool
	}
	return &largePayloadCopyPool
}

// holdRequest appends a request to the held queue, and takes over frame, the owner of payload. If frame is nil, it
// copies payload, or refuses the request if there is no memory for that. needsValidation marks a batch that a worker
// must validate.
func (c *conn) holdRequest(req uint64, op protocol.Op, payload []byte, frame port.Releaser, needsValidation bool) {
	var clone *bytebufferpool.ByteBuffer
	if frame == nil {
		clone = payloadCopyPool(len(payload)).Get()
		clone.Set(payload)
		payload = clone.B
		if !c.chargeHeldCopy(payload) {
			payloadCopyPool(len(payload)).Put(clone)
			c.refuseWithBackpressure(req, op)
			return
		}
	}
	h := heldRequestPool.Get().(*heldRequest)
	h.conn, h.req, h.op, h.needsValidation, h.payload, h.payloadOwner, h.payloadCopy = c, req, op, needsValidation, payload, frame, clone
	h.arrivedAt = c.loop.now
	h.refs.Store(1)
	q := &c.heldRequests
	if q.hasRequests() {
		q.last.next = h
	} else {
		q.first = h
	}
	q.last, q.nextToValidate = h, cmp.Or(q.nextToValidate, h)
	c.startBatchValidation()
}

// chargeHeldCopy reserves the memory of a held request's copy, and reports whether it could.
func (c *conn) chargeHeldCopy(payload []byte) bool {
	owned, size := c.srv.framePool.engineOwnedBudget, int64(cap(payload))+heldRequestOverheadBytes
	if len(payload) < minHandOverFrameBytes && c.requestsInFlight() <= maxLightRequests {
		return owned.TryAddWithin(size, owned.Max()+owned.Max()/lightBudgetDivisor)
	}
	if !owned.TryAdd(size) {
		owned.NoteShortage()
		return false
	}
	return true
}

func (c *conn) startBatchValidation() {
	for q := &c.heldRequests; q.nextToValidate != nil && q.validationsInFlight < maxValidatingBatches; q.nextToValidate = q.nextToValidate.next {
		if h := q.nextToValidate; h.needsValidation {
			q.validationsInFlight++
			h.refs.Add(1)
			c.srv.batchValidators.submit(h, len(h.payload))
		}
	}
}

// run implements task.
func (h *heldRequest) run() {
	if h.refs.Load() > 1 { // otherwise the connection has closed
		h.validationErr = validateBatch(h.payload)
		h.validated.Store(true)
		h.conn.postToLoop()
	}
	h.Release()
}

// Release implements port.Releaser.
func (h *heldRequest) Release() {
	if h.refs.Add(-1) > 0 {
		return
	}
	if h.payloadOwner != nil {
		h.payloadOwner.Release()
	} else {
		h.conn.srv.framePool.engineOwnedBudget.Add(-int64(cap(h.payload)) - heldRequestOverheadBytes)
		payloadCopyPool(len(h.payload)).Put(h.payloadCopy)
	}
	*h = heldRequest{}
	heldRequestPool.Put(h)
}

// submitHeldRequests hands the engine every request before the first batch that is still being validated.
func (c *conn) submitHeldRequests() {
	q := &c.heldRequests
	for h := q.first; h != nil && (!h.needsValidation || h.validated.Load()); h = q.first {
		q.first = h.next
		if h.needsValidation {
			q.validationsInFlight--
			c.startBatchValidation()
		}
		interrupt := h.interruptsPullsAfter
		c.markKnownToEngine()
		c.loop.ingressNeedsFlush = true
		if !h.submit() {
			h.Release()
		}
		if interrupt {
			c.loop.ingress.Interrupt(c)
		}
	}
}

// submit passes the request to the engine, or rejects a batch that failed validation. It reports whether the engine has
// taken over the queue's reference to h. The payload of a publish was decoded on arrival, so decoding cannot fail here.
func (h *heldRequest) submit() (kept bool) {
	c, l := h.conn, h.conn.loop
	var own port.Releaser
	if h.payloadOwner != nil || len(h.payload) >= minHandOverFrameBytes {
		own = h
	}
	if in, ok := l.ingress.(latencyBackdater); ok && h.validationErr == nil && (h.op == protocol.OpPub || h.op == protocol.OpPubBatch) {
		in.Backdate(c.srv.now() - h.arrivedAt)
	}
	switch {
	case h.validationErr != nil:
		c.rejectBatch(h.req, h.validationErr)
		return false
	case h.op == protocol.OpPubBatch:
		_ = l.currentPubBatch.Decode(h.payload)
		l.batchIngress.PublishBatch(c, h.req, &l.currentPubBatch, own)
	case h.op == protocol.OpPub:
		_ = l.currentPub.Decode(h.payload)
		c.submitPub(h.req, own)
	default:
		l.ingress.Request(c, h.req, h.op, h.payload)
		return false
	}
	return own != nil
}

// drop discards the requests of a closed connection.
func (q *heldRequestQueue) drop() {
	for h := q.first; h != nil; h = q.first {
		q.first = h.next
		h.Release()
	}
	*q = heldRequestQueue{}
}
