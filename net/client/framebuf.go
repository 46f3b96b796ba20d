package client

import (
	"sync"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/protocol"
)

// frameBufferSizeClasses are the capacities of the buffers in which incomplete frames are assembled. The third holds
// any CONNECT and the last any frame. A buffer grows only when received bytes no longer fit, so beyond the smallest
// class its capacity is at most about four times what has arrived. A declared length alone allocates nothing.
var frameBufferSizeClasses = [...]int{4 << 10, 16 << 10, maxConnectFrameBytes, 256 << 10, 1 << 20, 4 << 20, protocol.MaxFrameSize}

// framePool allocates frame buffers. Unauthenticated connections have a small separate budget, so that they cannot
// exhaust that of the others.
type framePool struct {
	partialFrameBudget    memoryBudget // incomplete frames of authenticated connections
	unauthenticatedBudget memoryBudget // incomplete frames before CONNECT
	engineOwnedBudget     memoryBudget // large frames and full read blocks not yet released, and held requests
	poolsBySizeClass      [len(frameBufferSizeClasses)]sync.Pool
}

// memoryBudget counts memory that is in use, in bytes of capacity.
type memoryBudget struct {
	limitBytes int64
	usedBytes  atomic.Int64
}

// tryReserve adds size to the bytes in use, unless that would exceed the limit, and reports whether it did.
func (b *memoryBudget) tryReserve(size int64) bool { return b.tryReserveWithin(size, b.limitBytes) }

// tryReserveWithin is tryReserve with a lower limit.
func (b *memoryBudget) tryReserveWithin(size, limit int64) bool {
	if b.usedBytes.Add(size) > limit {
		b.usedBytes.Add(-size)
		return false
	}
	return true
}

// frameBuf holds the first bytes of a frame, from its length field on.
type frameBuf struct {
	b         []byte // the bytes that have arrived
	sizeClass int
	pool      *framePool
	budget    *memoryBudget // the one that the buffer is charged to
}

// get returns an empty buffer of at least n bytes, n <= protocol.MaxFrameSize, or nil if the budget is exhausted.
func (p *framePool) get(from *memoryBudget, n int) *frameBuf {
	class := 0
	for frameBufferSizeClasses[class] < n {
		class++
	}
	if !from.tryReserve(int64(frameBufferSizeClasses[class])) {
		return nil
	}
	f, _ := p.poolsBySizeClass[class].Get().(*frameBuf)
	if f == nil {
		f = &frameBuf{b: make([]byte, 0, frameBufferSizeClasses[class]), sizeClass: class, pool: p}
	}
	f.budget = from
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
	size := int64(cap(f.b))
	if !f.pool.engineOwnedBudget.tryReserve(size) {
		return nil, false
	}
	f.budget.usedBytes.Add(-size)
	f.budget = &f.pool.engineOwnedBudget
	return f, true
}

// Release gives the buffer back; it must not be used afterwards. It implements coord.Releaser.
func (f *frameBuf) Release() {
	f.budget.usedBytes.Add(-int64(cap(f.b)))
	f.b = f.b[:0]
	f.pool.poolsBySizeClass[f.sizeClass].Put(f)
}

// partialFrame is a frame that has not arrived completely. Its header is collected in head, so that a buffer is
// allocated only once the length and op are known to be allowed.
type partialFrame struct {
	header              [protocol.HeaderSize]byte
	headerBytesReceived int // bytes in header, while buf is nil
	frameLen            int // size of the whole frame, once its header is complete
	buf                 *frameBuf
}

func (p *partialFrame) inProgress() bool { return p.headerBytesReceived > 0 || p.buf != nil }

// hasLargeRemainder reports whether enough of the frame is missing to read it straight into its buffer.
func (p *partialFrame) hasLargeRemainder() bool {
	return p.buf != nil && p.frameLen-len(p.buf.b) >= minDirectReadBytes
}

// reserve grows buf, if necessary, for the arriving bytes that belong to this frame, and returns their number. It
// returns 0 if the budget is exhausted.
func (p *partialFrame) reserve(pool *framePool, from *memoryBudget, arriving int) int {
	have := p.headerBytesReceived
	if p.buf != nil {
		have = len(p.buf.b)
	}
	take := min(arriving, p.frameLen-have)
	if p.buf != nil && cap(p.buf.b)-have >= take {
		return take
	}
	next := pool.get(from, have+take)
	if next == nil {
		return 0
	}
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
