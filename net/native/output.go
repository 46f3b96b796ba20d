package native

import (
	"sync"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/engine/port"
)

// Blocks hold output that was copied. A connection with little to send uses small blocks, so that thousands of slow
// readers cost little. Under load, large blocks keep the number of iovecs low.
const (
	smallOutBlockBytes = 4 << 10
	largeOutBlockBytes = 64 << 10
	// maxIovecs bounds one writev.
	maxIovecs = 64
)

type outBlock struct{ b []byte }

var (
	smallOutBlockPool = sync.Pool{New: func() any { return &outBlock{make([]byte, 0, smallOutBlockBytes)} }}
	largeOutBlockPool = sync.Pool{New: func() any { return &outBlock{make([]byte, 0, largeOutBlockBytes)} }}
)

func (b *outBlock) free() {
	switch cap(b.b) {
	case smallOutBlockBytes:
		smallOutBlockPool.Put(b)
	case largeOutBlockBytes:
		largeOutBlockPool.Put(b)
	default: // an exact-size copy from copyBorrowedOutput, which is not pooled
	}
}

// outSegment is a contiguous piece of output: copied into a block, borrowed from an owner, or a range of a file.
type outSegment struct {
	b         []byte // the unsent bytes
	block     *outBlock
	owner     port.Releaser
	fileBytes int // what is left of a file range; b is then empty and owner a *fileSend
}

// outQueue is a connection's unsent output, in order. conn.mu guards it, but the bytes that gatherIovecs returns may be
// read without the lock, because they do not move until consume.
type outQueue struct {
	segs              []outSegment
	head              int    // first segment in use
	unsentBytes       int    // total unsent bytes
	unsentCopiedBytes int    // the part of unsentBytes that is in blocks
	unsentFileBytes   int    // the part that is in file ranges
	consumedBytes     uint64 // total bytes ever removed
	// largestCopiedFrameBytes is at most the size of the largest frame copied in since the queue last held no copied
	// bytes.
	largestCopiedFrameBytes int
}

// copyIn appends a copy of frame.
func (q *outQueue) copyIn(frame []byte) {
	q.unsentBytes += len(frame)
	q.unsentCopiedBytes += len(frame)
	q.largestCopiedFrameBytes = max(q.largestCopiedFrameBytes, len(frame))
	for len(frame) > 0 {
		var s *outSegment
		if n := len(q.segs); n > q.head && q.segs[n-1].block != nil && cap(q.segs[n-1].b) > len(q.segs[n-1].b) {
			s = &q.segs[n-1]
		} else {
			blk := q.newBlock(len(frame))
			q.push(outSegment{b: blk.b[:0], block: blk})
			s = &q.segs[len(q.segs)-1]
		}
		n := min(len(frame), cap(s.b)-len(s.b))
		s.b = append(s.b, frame[:n]...)
		frame = frame[n:]
	}
}

// newBlock returns a block for appending n bytes. It is small if n is small and the queue either has few copied bytes
// or ends in a segment that is not copied.
func (q *outQueue) newBlock(n int) *outBlock {
	afterBorrowed := len(q.segs) > q.head && q.segs[len(q.segs)-1].block == nil
	if n <= smallOutBlockBytes && (afterBorrowed || q.unsentCopiedBytes <= smallOutBlockBytes) {
		return smallOutBlockPool.Get().(*outBlock)
	}
	return largeOutBlockPool.Get().(*outBlock)
}

// appendBorrowed appends b without copying it.
func (q *outQueue) appendBorrowed(b []byte, owner port.Releaser) {
	q.unsentBytes += len(b)
	q.push(outSegment{b: b, owner: owner})
}

// appendFile appends n bytes that f sends.
func (q *outQueue) appendFile(f *fileSend, n int) {
	q.unsentBytes += n
	q.unsentFileBytes += n
	q.push(outSegment{owner: f, fileBytes: n})
}

// frontFile returns the first file range, which must exist, and how much is left of it.
func (q *outQueue) frontFile() (*fileSend, int) {
	i := q.head
	for q.segs[i].fileBytes == 0 {
		i++
	}
	return q.segs[i].owner.(*fileSend), q.segs[i].fileBytes
}

// fileRangeStartsAt reports whether a file range begins after the first n bytes.
func (q *outQueue) fileRangeStartsAt(n int) bool {
	i := q.head
	for ; i < len(q.segs) && q.segs[i].fileBytes == 0 && n >= len(q.segs[i].b); i++ {
		n -= len(q.segs[i].b)
	}
	return n == 0 && i < len(q.segs) && q.segs[i].fileBytes > 0
}

func (q *outQueue) push(s outSegment) {
	if q.head > 0 && len(q.segs) == cap(q.segs) {
		n := copy(q.segs, q.segs[q.head:])
		clear(q.segs[n:])
		q.segs, q.head = q.segs[:n], 0
	}
	q.segs = append(q.segs, s)
}

// gatherIovecs fills iov with the first segments of the queue and returns it with its size in bytes. It stops after the
// segment that reaches limit, or before a file range.
func (q *outQueue) gatherIovecs(iov []unix.Iovec, limit int) ([]unix.Iovec, int) {
	iov = iov[:0]
	total := 0
	for i := q.head; i < len(q.segs) && len(iov) < cap(iov) && total < limit && q.segs[i].fileBytes == 0; i++ {
		b := q.segs[i].b
		if len(b) == 0 {
			continue
		}
		v := unix.Iovec{Base: unsafe.SliceData(b)}
		v.SetLen(len(b))
		iov = append(iov, v)
		total += len(b)
	}
	return iov, total
}

// consume removes the first n bytes. It appends the owners of finished segments to done, for the caller to release
// after unlocking conn.mu.
func (q *outQueue) consume(n int, done []port.Releaser) []port.Releaser {
	q.unsentBytes -= n
	q.consumedBytes += uint64(n)
	for q.head < len(q.segs) {
		s := &q.segs[q.head]
		if n < s.fileBytes {
			s.fileBytes -= n
			q.unsentFileBytes -= n
			break
		}
		if n < len(s.b) {
			s.b = s.b[n:]
			if s.block != nil {
				q.unsentCopiedBytes -= n
			}
			break
		}
		n -= len(s.b) + s.fileBytes
		q.unsentFileBytes -= s.fileBytes
		if s.block != nil {
			q.unsentCopiedBytes -= len(s.b)
			s.block.free()
		} else {
			done = append(done, s.owner)
		}
		*s = outSegment{}
		q.head++
	}
	q.largestCopiedFrameBytes = min(q.largestCopiedFrameBytes, q.unsentCopiedBytes)
	if q.head == len(q.segs) {
		q.segs, q.head = q.segs[:0], 0
	}
	return done
}

// borrowedSegment is a segment in an owner's memory or in a file. index is its position from the head of the queue,
// which only consume changes.
type borrowedSegment struct {
	b          []byte
	file       *fileSend // if set, the segment is the last fileBytes bytes of its range
	fileBytes  int
	queueIndex int
}

// tryCopyBytes copies the segment's bytes. It reports false if they are in a file and not available at once.
func (s *borrowedSegment) tryCopyBytes() bool {
	if s.file == nil {
		s.b = append(make([]byte, 0, len(s.b)), s.b...)
		return true
	}
	s.b = make([]byte, s.fileBytes)
	return s.file.readRemainingRange(s.b)
}

// borrowedUpTo returns the first borrowed segments and file ranges, of at most available bytes, as many as can be copied
// without the queue's copied bytes exceeding limit. One segment in memory may exceed that limit by itself.
func (q *outQueue) borrowedUpTo(limit, available int) (list []borrowedSegment) {
	remaining := limit - q.unsentCopiedBytes
	for i := q.head; i < len(q.segs) && remaining >= 0; i++ {
		s := &q.segs[i]
		if s.owner == nil {
			continue
		}
		size := len(s.b) + s.fileBytes
		remaining, available = remaining-size, available-size
		if available < 0 || (remaining < 0 && len(s.b) < limit/2) {
			break
		}
		file, _ := s.owner.(*fileSend)
		list = append(list, borrowedSegment{s.b, file, s.fileBytes, i - q.head})
	}
	return list
}

// replaceWithCopies replaces segments that borrowedUpTo returned with their clones, and appends their owners to done.
// consume must not have been called in between.
func (q *outQueue) replaceWithCopies(copies []borrowedSegment, done []port.Releaser) []port.Releaser {
	for _, c := range copies {
		s := &q.segs[q.head+c.queueIndex]
		done = append(done, s.owner)
		q.unsentFileBytes -= s.fileBytes
		*s = outSegment{b: c.b, block: &outBlock{c.b[:0]}}
		q.unsentCopiedBytes += len(c.b)
		q.largestCopiedFrameBytes = max(q.largestCopiedFrameBytes, len(c.b))
	}
	return done
}

// moveFrom appends all of o and empties it.
func (q *outQueue) moveFrom(o *outQueue) {
	for _, s := range o.segs[o.head:] {
		q.push(s)
	}
	q.unsentBytes += o.unsentBytes
	q.unsentCopiedBytes += o.unsentCopiedBytes
	q.unsentFileBytes += o.unsentFileBytes
	*o = outQueue{consumedBytes: o.consumedBytes}
}

// drop empties the queue, and appends the owners to done as consume does.
func (q *outQueue) drop(done []port.Releaser) []port.Releaser {
	return q.consume(q.unsentBytes, done)
}

// writev writes iov to a non-blocking socket and returns the bytes written, or 0 and unix.EAGAIN if it is full.
func writev(fd int, iov []unix.Iovec) (int, error) {
	for {
		n, _, errno := unix.Syscall(unix.SYS_WRITEV, uintptr(fd), uintptr(unsafe.Pointer(&iov[0])), uintptr(len(iov)))
		switch errno {
		case 0:
			return int(n), nil
		case unix.EINTR:
		default:
			return 0, errno
		}
	}
}

// writevMore is writev for bytes that should share a packet with the next write.
func writevMore(fd int, iov []unix.Iovec) (int, error) {
	msg := unix.Msghdr{Iov: &iov[0]}
	msg.SetIovlen(len(iov))
	for {
		n, _, errno := unix.Syscall(unix.SYS_SENDMSG, uintptr(fd), uintptr(unsafe.Pointer(&msg)), unix.MSG_MORE)
		switch errno {
		case 0:
			return int(n), nil
		case unix.EINTR:
		default:
			return 0, errno
		}
	}
}
