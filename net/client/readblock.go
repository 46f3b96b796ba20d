package client

import (
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/engine/coord"
)

const (
	// readBlockBytes is the size of a readBlock.
	readBlockBytes = 1 << 20
	// streamReadBytes is how much a readable event takes from a socket that has more than gnet has read.
	streamReadBytes = 256 << 10
	// streamOverrunBytes may be read in addition, to complete the last frame.
	streamOverrunBytes = 128 << 10
	// blockFrameMin is the size from which a publish stays in its block. Copying a smaller one costs little.
	blockFrameMin = 8 << 10
	// Blocks take at most 1/blockBudgetDivisor of Options.OwnedBytes. The rest is for large frames, which are refused
	// when that memory is exhausted.
	blockBudgetDivisor = 4
)

// readBlock is memory into which a loop reads its busy connections. The engine gets their publishes in place, so they
// are not copied on the way to the journal.
type readBlock struct {
	mem []byte
	// refs counts the publishes that the engine holds, and the loop while this is its current block.
	refs atomic.Int32
	// budget is charged for the block from when the loop moves on until the last release.
	budget *memoryBudget
}

var readBlocks = sync.Pool{New: func() any { return &readBlock{mem: make([]byte, readBlockBytes)} }}

// Release implements coord.Releaser.
func (b *readBlock) Release() {
	if b.refs.Add(-1) == 0 {
		b.budget.used.Add(-readBlockBytes)
		readBlocks.Put(b)
	}
}

// blockReader reads streams into blocks. It belongs to one loop.
type blockReader struct {
	budget *memoryBudget
	block  *readBlock // nil until the first stream
	// The engine may hold bytes before pinned. The current event has read up to end.
	pinned, end int
}

// begin copies head, which gnet has read, and appends what else the socket has. It returns nil if the engine holds so
// many blocks that there is no space. The connection then advances by gnet's small reads alone.
func (r *blockReader) begin(fd int, head []byte) []byte {
	if !r.ensureSpace() {
		return nil
	}
	start := r.pinned
	r.end = start + copy(r.block.mem[start:], head)
	r.read(fd, streamReadBytes-len(head))
	return r.block.mem[start:r.end]
}

// complete tries to read the rest of a frame of frameLen bytes, of which the event has ended with tail. It returns
// what there is of the frame then.
func (r *blockReader) complete(fd int, tail []byte, frameLen int) []byte {
	start := r.end - len(tail)
	if missing := frameLen - len(tail); missing <= streamOverrunBytes {
		r.read(fd, missing)
	}
	return r.block.mem[start:r.end]
}

// read appends up to limit bytes. An error or the end of the stream is left for gnet's next read to find.
func (r *blockReader) read(fd, limit int) {
	if n, err := unix.Read(fd, r.block.mem[r.end:r.end+limit]); err == nil {
		r.end += n
	}
}

// ensureSpace reports whether there is space for one event after pinned.
func (r *blockReader) ensureSpace() bool {
	switch {
	case r.block == nil:
	case r.block.refs.Load() == 1:
		r.pinned = 0 // the engine has released everything, and this memory is still in the CPU's cache
		return true
	case r.pinned+streamReadBytes+streamOverrunBytes <= readBlockBytes:
		return true
	case r.budget.tryReserveWithin(readBlockBytes, r.budget.limit/blockBudgetDivisor):
		r.block.Release()
	default:
		return false
	}
	r.block, r.pinned = readBlocks.Get().(*readBlock), 0
	r.block.budget = r.budget
	r.block.refs.Store(1)
	return true
}

// handOver implements frameOwner for the frames of the current event.
func (r *blockReader) handOver(payload []byte) (own coord.Releaser, ok bool) {
	if len(payload) < blockFrameMin {
		return nil, true
	}
	r.block.refs.Add(1)
	r.pinned = r.end
	return r.block, true
}
