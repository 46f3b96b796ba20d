package sockmem

import (
	"sync"
	"time"
)

// maxPause is the longest pause that MayPause allows. It equals the time for which Kafka keeps an idle connection.
const maxPause = 10 * time.Minute

// Handle gives access to a socket's descriptor. syscall.RawConn and Descriptor implement it.
type Handle interface {
	Control(f func(fd uintptr)) error
}

// Socket is one socket of a Limiter. Its owner reports the bytes that it reads and writes, and most reports make no
// system call. A nil *Socket does nothing. Any goroutine may call the methods.
type Socket struct {
	limiter *Limiter

	mu      sync.Mutex
	handle  Handle // nil after Release
	receive receiveBuffer
	send    sendQueue
}

// CountRead must follow each read, because that is when the kernel enlarges the receive buffer.
func (s *Socket) CountRead(n int) {
	if s != nil && s.receive.count(int64(n)) {
		s.adjustReceiveBuffer()
	}
}

func (s *Socket) adjustReceiveBuffer() {
	s.control(func(fd Descriptor) { s.receive.adjust(fd, time.Now()) })
	s.limiter.scheduleSweep()
}

// CountWrite enlarges the send queue for a write of n bytes. It precedes a blocking write, and may follow any other.
func (s *Socket) CountWrite(n int) {
	if s != nil && s.send.count(int64(n)) {
		s.adjustSendQueue(int64(n))
	}
}

func (s *Socket) adjustSendQueue(writeBytes int64) {
	s.control(func(fd Descriptor) { s.send.adjust(fd, writeBytes, time.Now()) })
	s.limiter.refitAfterGrowth()
	s.limiter.scheduleSweep()
}

// MayPause reports whether a client that has read nothing for the given time is exempt from write timeouts. That is so
// if the write is blocked only because the Limiter has shortened the queue, and nobody waits for memory.
func (s *Socket) MayPause(idle time.Duration) (exempt bool) {
	if s == nil || idle >= maxPause || s.limiter.contended.Load() {
		return false
	}
	s.control(func(fd Descriptor) { exempt = s.send.blocksWrites(fd) })
	return exempt
}

// SetHandle continues with a duplicate of the socket's descriptor.
func (s *Socket) SetHandle(duplicate Handle) {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.handle = duplicate
}

// Release returns what the socket has borrowed. It must precede the closing of a bare Descriptor, and may be repeated.
func (s *Socket) Release() {
	if s == nil {
		return
	}
	s.limiter.remove(s)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.handle = nil
	s.receive.recordSize(minReceiveBytes)
	s.send.recordLimit(minUnsentBytes)
}

// resetIfBorrowing ends the connection if its send queue exceeds the minimum. The owner then sees a reset by the peer.
func (s *Socket) resetIfBorrowing() (remote string, ok bool) {
	s.control(func(fd Descriptor) {
		if s.send.limit == minUnsentBytes {
			return
		}
		remote = fd.remoteAddr().String()
		ok = fd.disconnect()
		if ok {
			s.send.reset(fd)
		}
	})
	return remote, ok
}

// control calls f under the lock, unless the socket is closed.
func (s *Socket) control(f func(fd Descriptor)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.handle != nil {
		_ = s.handle.Control(func(fd uintptr) { f(Descriptor(fd)) })
	}
}
