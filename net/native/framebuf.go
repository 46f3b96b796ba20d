package native

import (
	"sync"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/budget"
	"github.com/mortarmq/mortarmq/protocol"
)

// frameBufferSizeClasses are the capacities of the buffers in which incomplete frames are assembled. The third holds
// any CONNECT and the last any frame. A buffer grows only when received bytes no longer fit, so beyond the smallest
// class its capacity is at most about four times what has arrived. A declared length alone allocates nothing.
var frameBufferSizeClasses = [...]int{
	4 << 10, 16 << 10, maxConnectFrameBytes, 256 << 10, 512 << 10, 1 << 20, 2 << 20, 4 << 20, 5 << 20, 6 << 20,
	8 << 20, protocol.MaxFrameSize,
}

func frameSizeClass(n int) (class int) {
	for frameBufferSizeClasses[class] < n {
		class++
	}
	return class
}

const (
	// Publishes of up to maxModerateFrameBytes may also use 1/moderateFrameDivisor of the reserve for small frames, so
	// that they do not wait behind larger ones.
	maxModerateFrameBytes = 2 << 20
	moderateFrameDivisor  = 4
	// Waiting connections may together have unparsed input of 1/waitingInputDivisor of the memory pool, and at least
	// minWaitingInputBytes.
	waitingInputDivisor  = 4
	minWaitingInputBytes = 16 << 20
)

// framePool allocates frame buffers, and has the budgets that they are charged to.
//
// Half of partialFrameBudget is for publishes that are charged as their buffers grow. A crowd can fill that with parts
// of frames, none of which can be completed. So the other half is for reservations of whole frames, which are granted
// in turn. A frame with a reservation needs no more of this budget, so waiting cannot deadlock.
type framePool struct {
	// unauthenticatedBudget is for incomplete frames before CONNECT, so that those cannot exhaust the other budgets.
	unauthenticatedBudget *budget.Share
	// smallFrameBudget is the reserve for incomplete frames of up to maxConnectFrameBytes.
	smallFrameBudget   *budget.Share
	partialFrameBudget *budget.Share // all other incomplete frames
	engineOwnedBudget  *budget.Share // large frames and full read blocks not yet released, and held requests

	memory *budget.Pool
	// reservedBytes is the part of partialFrameBudget that reservations hold.
	reservedBytes atomic.Int64
	// Incomplete publishes wait in reservationQueue, and complete ones in handOverQueue for engineOwnedBudget.
	reservationQueue, handOverQueue waitQueue
	waitingInputBytes               atomic.Int64

	// partialBufferBytes is the capacity of the buffers that have not been handed over.
	partialBufferBytes atomic.Int64
	poolsBySizeClass   [len(frameBufferSizeClasses)]sync.Pool
}

func (p *framePool) openBudgets(o *Options, nameLargestUpload func(*budget.Usage)) {
	p.unauthenticatedBudget = o.Memory.Open(
		budget.Spec{Name: "client_logins", Kind: budget.Fixed, Max: unauthenticatedFrameBytes})
	p.smallFrameBudget = o.Memory.Open(
		budget.Spec{Name: "client_small_uploads", Kind: budget.Priority, Max: smallFrameReserveBytes})
	p.partialFrameBudget = o.Memory.Open(budget.Spec{
		Name: "client_uploads", Max: o.PartialBytes,
		Describe: func(u *budget.Usage) {
			u.Waiting = int(p.reservationQueue.length.Load())
			nameLargestUpload(u)
		},
	})
	p.engineOwnedBudget = o.Memory.Open(budget.Spec{
		Name: "client_publishes", Max: o.OwnedBytes,
		Describe: func(u *budget.Usage) { u.Waiting = int(p.handOverQueue.length.Load()) },
	})
	p.memory = o.Memory
}

func (p *framePool) maxWaitingInputBytes() int64 {
	return min(max(p.memory.Size()/waitingInputDivisor, minWaitingInputBytes), p.partialFrameBudget.Max())
}

// frameCharge is memory that a frame holds in a budget.
type frameCharge struct {
	budget *budget.Share
	bytes  int64
	// reserved is set if the charge is a reservation for the whole frame.
	reserved bool
}

// chargeFrame charges a buffer of n bytes for c's partial frame. ok is false if the budgets are exhausted. A frame that
// is no publish does not wait, so it may exceed what the pool has left.
func (p *framePool) chargeFrame(c *conn, n int) (_ frameCharge, ok bool) {
	bytes := int64(frameBufferSizeClasses[frameSizeClass(n)])
	switch {
	case c.phase == phaseConnecting:
		return frameCharge{budget: p.unauthenticatedBudget, bytes: bytes}, p.unauthenticatedBudget.TryAdd(bytes)
	case n <= maxConnectFrameBytes && p.smallFrameBudget.TryAdd(bytes):
		return frameCharge{budget: p.smallFrameBudget, bytes: bytes}, true
	case carriesMessages(c.partialFrame.op):
		return p.chargePublish(c, bytes)
	default:
		return frameCharge{budget: p.partialFrameBudget, bytes: bytes},
			p.partialFrameBudget.TryAddWithin(bytes, p.partialFrameBudget.Max())
	}
}

// chargePublish charges the bytes of a publish's next buffer, or else reserves its whole frame.
func (p *framePool) chargePublish(c *conn, bytes int64) (_ frameCharge, ok bool) {
	share, frameLen := p.partialFrameBudget, c.partialFrame.frameLen
	limit, reserved := share.Limit(), p.reservedBytes.Load()
	if share.TryAddWithin(bytes, min(reserved+limit/2, share.Max())) {
		return frameCharge{budget: share, bytes: bytes}, true
	}
	small := p.smallFrameBudget
	if frameLen <= maxModerateFrameBytes && small.TryAddWithin(bytes, small.Limit()/moderateFrameDivisor) {
		return frameCharge{budget: small, bytes: bytes}, true
	}
	if !p.reservationQueue.isNext(c) {
		return frameCharge{budget: share}, false
	}
	// A single reservation may have any size, so that no limit refuses a message permanently.
	whole := int64(frameBufferSizeClasses[frameSizeClass(frameLen)])
	if p.reservedBytes.Add(whole) > max(limit/2, whole) {
		p.reservedBytes.Add(-whole)
		return frameCharge{budget: share}, false
	}
	share.Add(whole)
	return frameCharge{budget: share, bytes: whole, reserved: true}, true
}

// releaseCharge returns a charge, and wakes the connection that is next in line for it.
func (p *framePool) releaseCharge(charge frameCharge) {
	charge.budget.Add(-charge.bytes)
	if charge.reserved {
		p.reservedBytes.Add(-charge.bytes)
		p.reservationQueue.wakeFirst()
	} else if charge.budget == p.engineOwnedBudget {
		p.handOverQueue.wakeFirst()
	}
}

// mayHandOver reports whether c's complete publish need not wait for the engine to release others. It waits only for
// the memory pool. At the budget's own maximum, handOver refuses it.
func (p *framePool) mayHandOver(c *conn) bool {
	owned := p.engineOwnedBudget
	limit := owned.Limit()
	return limit == owned.Max() || (owned.Used() < limit && p.handOverQueue.isNext(c))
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
	handOver(payload []byte) (own port.Releaser, ok bool)
}

// handOver implements frameOwner. It moves f's charge from its current budget to the engineOwnedBudget budget. A frame
// below minHandOverFrameBytes is not handed over.
func (f *frameBuf) handOver([]byte) (own port.Releaser, ok bool) {
	if len(f.b) < minHandOverFrameBytes {
		return nil, true
	}
	size, owned := int64(cap(f.b)), f.pool.engineOwnedBudget
	if !owned.TryAddWithin(size, owned.Max()) {
		owned.NoteShortage()
		return nil, false
	}
	f.pool.releaseCharge(f.charge)
	f.pool.partialBufferBytes.Add(-size)
	f.charge, f.handedOver = frameCharge{budget: owned, bytes: size}, true
	return f, true
}

// Release gives the buffer back; it must not be used afterwards. It implements port.Releaser.
func (f *frameBuf) Release() {
	f.pool.releaseCharge(f.charge)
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
}

func (p *partialFrame) inProgress() bool {
	return p.headerBytesReceived > 0 || p.buf != nil || p.bytesToSkip > 0
}

func (p *partialFrame) isComplete() bool { return p.buf != nil && len(p.buf.b) == p.frameLen }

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

// growPartialFrame grows the frame's buffer, if necessary, for the arriving bytes that belong to the frame, and returns
// their number. It returns 0 if the budget is exhausted.
func (c *conn) growPartialFrame(arriving int) int {
	p, pool := &c.partialFrame, &c.srv.framePool
	have := p.bytesReceived()
	take := min(arriving, p.frameLen-have)
	if p.buf != nil && cap(p.buf.b)-have >= take {
		return take
	}
	size := min(max(have+take, 3*have), p.frameLen)
	charge, ok := pool.chargeFrame(c, size)
	if !ok {
		if c.memoryWait == nil { // a retry is no new shortage
			charge.budget.NoteShortage()
		}
		return 0
	}
	if charge.reserved {
		size = p.frameLen
	}
	c.uploadBytes.Store(charge.bytes)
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
