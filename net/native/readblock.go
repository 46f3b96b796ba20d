package native

import (
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/budget"
)

const (
	// readBlockBytes is the size of a readBlock.
	readBlockBytes = 1 << 20
	// maxBlockReadBytes is the most that one readable event reads into a block, including the bytes that gnet has read.
	maxBlockReadBytes = 256 << 10
	// maxBlockOverrunBytes may be read in addition, to complete the last frame.
	maxBlockOverrunBytes = 128 << 10
	// minInBlockPayloadBytes is the payload size from which a publish stays in its block. Copying a smaller one costs
	// little.
	minInBlockPayloadBytes = 8 << 10
	// A block is charged only if the total use then stays within 1/blockBudgetDivisor of the budget. The rest is
	// left for large frames, which are refused when that memory is exhausted.
	blockBudgetDivisor = 4
)

// readBlock is memory into which a loop reads its busy connections. The engine gets their large publishes in place,
// which saves a copy on the way to the journal. TLS connections use it only for ciphertext, and never hold on to it.
type readBlock struct {
	mem []byte
	// refs counts the publishes that refer to the block, plus one while it is a loop's current block.
	refs atomic.Int32
	// budget is charged for the block from when the loop replaces it with a new one until the last release.
	budget *budget.Share
}

var readBlockPool = sync.Pool{New: func() any { return &readBlock{mem: make([]byte, readBlockBytes)} }}

// Release implements port.Releaser.
func (b *readBlock) Release() {
	if b.refs.Add(-1) == 0 {
		b.budget.Add(-readBlockBytes)
		readBlockPool.Put(b)
	}
}

// blockReader reads from sockets into blocks. It belongs to one loop, and serves one readable event at a time.
type blockReader struct {
	budget *budget.Share
	block  *readBlock // nil until the first call of readEventIntoBlock
	// These are offsets in block. The bytes before pinnedEndOffset may still be in use and must not be overwritten. The
	// current event has read up to readEndOffset.
	pinnedEndOffset, readEndOffset int
}

// readEventIntoBlock copies head, the bytes that gnet has read, into the block, appends more from the socket and
// returns both. It returns nil if the block is full and the budget allows no other. The caller then has only gnet's
// small reads.
func (r *blockReader) readEventIntoBlock(fd int, head []byte) []byte {
	if !r.ensureSpace() {
		return nil
	}
	start := r.pinnedEndOffset
	r.readEndOffset = start + copy(r.block.mem[start:], head)
	r.read(fd, maxBlockReadBytes-len(head))
	return r.block.mem[start:r.readEndOffset]
}

// readRestOfFrame tries to read the rest of a frame of frameLen bytes, unless more than maxBlockOverrunBytes are
// missing. tail is the start of that frame, and must be the last bytes read. The result is tail, extended by the new
// bytes.
func (r *blockReader) readRestOfFrame(fd int, tail []byte, frameLen int) []byte {
	start := r.readEndOffset - len(tail)
	if missing := frameLen - len(tail); missing <= maxBlockOverrunBytes {
		r.read(fd, missing)
	}
	return r.block.mem[start:r.readEndOffset]
}

// read appends up to limit bytes from the socket. It ignores errors and EOF, because gnet's next read also finds that
// the connection has ended.
func (r *blockReader) read(fd, limit int) {
	if n, err := unix.Read(fd, r.block.mem[r.readEndOffset:r.readEndOffset+limit]); err == nil {
		r.readEndOffset += n
	}
}

// ensureSpace makes space for one event after pinnedEndOffset, reusing or replacing the block if necessary. It returns
// false if the budget does not allow that.
func (r *blockReader) ensureSpace() bool {
	switch {
	case r.block == nil:
	case r.block.refs.Load() == 1:
		r.pinnedEndOffset = 0 // the engine has released everything, and this memory is still in the CPU's cache
		return true
	case r.pinnedEndOffset+maxBlockReadBytes+maxBlockOverrunBytes <= readBlockBytes:
		return true
	case r.budget.TryAddWithin(readBlockBytes, r.budget.Limit()/blockBudgetDivisor):
		r.block.Release() // the last release, which may be this one, returns the charge
	default:
		return false
	}
	r.block, r.pinnedEndOffset = readBlockPool.Get().(*readBlock), 0
	r.block.budget = r.budget
	r.block.refs.Store(1)
	return true
}

// handOver implements frameOwner for the frames of the current event.
func (r *blockReader) handOver(payload []byte) (own port.Releaser, ok bool) {
	if len(payload) < minInBlockPayloadBytes {
		return nil, true
	}
	r.block.refs.Add(1)
	r.pinnedEndOffset = r.readEndOffset
	return r.block, true
}
