package client

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/budget"
	"github.com/mortarmq/mortarmq/protocol"
)

// frameBufferSizeClasses are the capacities of the buffers in which incomplete frames are assembled. The third holds
// any CONNECT and the last any frame. A buffer grows only when received bytes no longer fit, so beyond the smallest
// class its capacity is at most about four times what has arrived. A declared length alone allocates nothing.
var frameBufferSizeClasses = [...]int{
	4 << 10, 16 << 10, maxConnectFrameBytes, 256 << 10, 512 << 10, 1 << 20, 2 << 20, 4 << 20, 8 << 20,
	protocol.MaxFrameSize,
}

func frameSizeClass(n int) (class int) {
	for frameBufferSizeClasses[class] < n {
		class++
	}
	return class
}

// framePool allocates frame buffers, and has the budgets that they are charged to.
type framePool struct {
	// unauthenticatedBudget is for incomplete frames before CONNECT, so that those cannot exhaust the other budgets.
	unauthenticatedBudget *budget.Share
	// smallFrameBudget is the reserve for incomplete frames of up to maxConnectFrameBytes.
	smallFrameBudget   *budget.Share
	partialFrameBudget *budget.Share // all other incomplete frames
	engineOwnedBudget  *budget.Share // large frames and full read blocks not yet released, and held requests

	// partialBufferBytes is the capacity of the buffers that have not been handed over.
	partialBufferBytes atomic.Int64
	poolsBySizeClass   [len(frameBufferSizeClasses)]sync.Pool
}

func (p *framePool) openBudgets(o *Options, nameLargestUpload func(*budget.Usage)) {
	p.unauthenticatedBudget = o.Memory.Open(
		budget.Spec{Name: "client_logins", Kind: budget.Fixed, Max: unauthenticatedFrameBytes})
	p.smallFrameBudget = o.Memory.Open(
		budget.Spec{Name: "client_small_uploads", Kind: budget.Priority, Max: smallFrameReserveBytes})
	p.partialFrameBudget = o.Memory.Open(
		budget.Spec{Name: "client_uploads", Max: o.PartialBytes, Describe: nameLargestUpload})
	p.engineOwnedBudget = o.Memory.Open(budget.Spec{Name: "client_publishes", Max: o.OwnedBytes})
}

// frameCharge is memory that a frame holds in a budget.
type frameCharge struct {
	budget *budget.Share
	bytes  int64
}

// chargeFrame reserves the memory for a buffer of n bytes. ok is false if the budgets are exhausted. A frame that is
// no publish may exceed what the pool has left, because clients do not retry those.
func (p *framePool) chargeFrame(op protocol.Op, n int, authenticated bool) (_ frameCharge, ok bool) {
	bytes := int64(frameBufferSizeClasses[frameSizeClass(n)])
	switch {
	case !authenticated:
		return frameCharge{p.unauthenticatedBudget, bytes}, p.unauthenticatedBudget.TryAdd(bytes)
	case n <= maxConnectFrameBytes && p.smallFrameBudget.TryAdd(bytes):
		return frameCharge{p.smallFrameBudget, bytes}, true
	case carriesMessages(op):
		return frameCharge{p.partialFrameBudget, bytes}, p.partialFrameBudget.TryAdd(bytes)
	default:
		return frameCharge{p.partialFrameBudget, bytes},
			p.partialFrameBudget.TryAddWithin(bytes, p.partialFrameBudget.Max())
	}
}

func carriesMessages(op protocol.Op) bool {
	return op == protocol.OpPub || op == protocol.OpPubBatch || op == protocol.OpPubOnce || op == protocol.OpTxPrepare
}

// frameBuf holds the first bytes of a frame, from its length field on.
type frameBuf struct {
	b          []byte // the bytes that have arrived
	sizeClass  int
	pool       *framePool
	charge     frameCharge
	handedOver bool
}

// get returns an empty buffer of at least n bytes, n <= protocol.MaxFrameSize, which takes over the charge.
func (p *framePool) get(n int, charge frameCharge) *frameBuf {
	class := frameSizeClass(n)
	f, _ := p.poolsBySizeClass[class].Get().(*frameBuf)
	if f == nil {
		f = &frameBuf{b: make([]byte, 0, frameBufferSizeClasses[class]), sizeClass: class, pool: p}
	}
	f.charge, f.handedOver = charge, false
	p.partialBufferBytes.Add(int64(cap(f.b)))
	return f
}

// frameOwner owns the memory of a received frame, and can hand it over to the engine to save a copy.
type frameOwner interface {
	// handOver keeps payload valid until own is released. If own is nil, the caller must copy it. If ok is false, the
	// publish must be refused for lack of memory.
	handOver(payload []byte) (own coord.Releaser, ok bool)
}

// handOver implements frameOwner. It moves f's charge from its current budget to the engineOwnedBudget budget. A frame
// below minHandOverFrameBytes is not handed over.
func (f *frameBuf) handOver([]byte) (own coord.Releaser, ok bool) {
	if len(f.b) < minHandOverFrameBytes {
		return nil, true
	}
	size, owned := int64(cap(f.b)), f.pool.engineOwnedBudget
	if !owned.TryAdd(size) {
		owned.NoteShortage()
		return nil, false
	}
	f.charge.budget.Add(-f.charge.bytes)
	f.pool.partialBufferBytes.Add(-size)
	f.charge, f.handedOver = frameCharge{owned, size}, true
	return f, true
}

// Release gives the buffer back; it must not be used afterwards. It implements coord.Releaser.
func (f *frameBuf) Release() {
	f.charge.budget.Add(-f.charge.bytes)
	if !f.handedOver {
		f.pool.partialBufferBytes.Add(-int64(cap(f.b)))
	}
	f.b = f.b[:0]
	f.pool.poolsBySizeClass[f.sizeClass].Put(f)
}

// partialFrame is a frame that has not arrived completely. Its header is collected in header, so that a buffer is
// allocated only once the length and op are known to be allowed.
type partialFrame struct {
	header              [protocol.HeaderSize]byte
	headerBytesReceived int         // bytes in header, while buf is nil
	frameLen            int         // size of the whole frame, once its header is complete
	op                  protocol.Op // likewise
	buf                 *frameBuf
	// bytesToSkip is what has yet to arrive of a frame for which there is no memory. buf is then nil.
	bytesToSkip int
	// checkAt is when checkProgress is due, and bytesAtCheck what had arrived at its last call.
	checkAt      time.Duration
	bytesAtCheck int
}

func (p *partialFrame) inProgress() bool {
	return p.headerBytesReceived > 0 || p.buf != nil || p.bytesToSkip > 0
}

func (p *partialFrame) bytesReceived() int {
	if p.buf != nil {
		return len(p.buf.b)
	}
	return p.headerBytesReceived
}

// hasLargeRemainder reports whether enough of the frame is missing to read it straight into its buffer.
func (p *partialFrame) hasLargeRemainder() bool {
	return p.buf != nil && p.frameLen-len(p.buf.b) >= minDirectReadBytes
}

// reserve grows buf, if necessary, for the arriving bytes that belong to this frame, and returns their number. It
// returns 0 if the budget is exhausted.
//
// A frame that outgrows the small buffers is charged for its whole length. Otherwise a crowd could fill the budget with
// halves of frames, none of which can be completed.
func (p *partialFrame) reserve(pool *framePool, arriving int, authenticated bool) int {
	have := p.bytesReceived()
	take := min(arriving, p.frameLen-have)
	if p.buf != nil && cap(p.buf.b)-have >= take {
		return take
	}
	size := min(max(have+take, 3*have), p.frameLen)
	var charge frameCharge
	if p.buf != nil && p.buf.charge.bytes >= int64(p.frameLen) {
		charge, p.buf.charge.bytes = p.buf.charge, 0
	} else {
		needed, ok := size, false
		if size > maxConnectFrameBytes {
			needed = p.frameLen
		}
		if charge, ok = pool.chargeFrame(p.op, needed, authenticated); !ok {
			charge.budget.NoteShortage()
			return 0
		}
	}
	next := pool.get(size, charge)
	if p.buf != nil {
		next.b = append(next.b, p.buf.b...)
		p.buf.Release()
	} else {
		next.b = append(next.b, p.header[:p.headerBytesReceived]...)
		p.headerBytesReceived = 0
	}
	p.buf = next
	return take
}

// isChargedAhead reports whether the frame is charged for more than its buffer.
func (p *partialFrame) isChargedAhead() bool {
	return p.buf != nil && p.buf.charge.bytes > int64(cap(p.buf.b))
}

// checkProgress returns the frame's charge. If nothing has arrived for an interval, it first lowers that to the buffer's
// size, so that stalled uploads keep no memory from others. The frame must be charged ahead.
func (p *partialFrame) checkProgress(now, interval time.Duration) int64 {
	charge := &p.buf.charge
	if now >= p.checkAt {
		if len(p.buf.b) == p.bytesAtCheck {
			charge.budget.Add(int64(cap(p.buf.b)) - charge.bytes)
			charge.bytes = int64(cap(p.buf.b))
		}
		p.checkAt, p.bytesAtCheck = now+interval, len(p.buf.b)
	}
	return charge.bytes
}

// skip releases the frame's buffer, and has the rest of the frame discarded as it arrives.
func (p *partialFrame) skip() {
	skipped := partialFrame{op: p.op, bytesToSkip: p.frameLen - p.bytesReceived()}
	p.drop()
	*p = skipped
}

// drop discards the frame and releases its buffer.
func (p *partialFrame) drop() {
	if p.buf != nil {
		p.buf.Release()
	}
	*p = partialFrame{}
}

// freeSpace returns the free part of the frame's buffer, up to the end of the frame.
func (p *partialFrame) freeSpace() []byte {
	if p.buf == nil {
		return nil
	}
	return p.buf.b[len(p.buf.b):min(cap(p.buf.b), p.frameLen)]
}
