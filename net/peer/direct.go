package peer

import (
	"errors"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
)

// maxDirectWriteBytes is the largest frame that its sender writes itself. For larger ones it pays to wake the writer
// goroutine, which computes the checksum and copies to the kernel while the sender continues.
const maxDirectWriteBytes = 16 << 10

// directWriter lets the sender of a small frame write it without blocking, if nothing else is queued. Otherwise each
// round would wait twice for a writer goroutine to wake: for the leader's APPEND and the follower's FLUSHED.
type directWriter struct {
	session  *session
	raw      syscall.RawConn
	frameBuf []byte // the frame
	// hasPartialWrite is set if the socket did not take the whole frame, so the writer must send unwritten next. With
	// TLS, unwritten leaves out the bytes that are already encrypted, and may be empty: the connection keeps those
	// records for its next write.
	hasPartialWrite bool
	unwritten       []byte
	// bytesWritten and writeErr are the results of tryWrite, a closure that is allocated only once.
	bytesWritten int
	writeErr     error
	tryWrite     func(fd uintptr) bool
}

// newDirectWriter returns nil for the bulk lane, whose frames are compressed, and for connections without a TCP socket.
func newDirectWriter(s *session) *directWriter {
	tcp, ok := socketOf(s.conn)
	if !ok || s.link.lane == peerwire.Bulk {
		return nil
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return nil
	}
	d := &directWriter{session: s, raw: raw, frameBuf: make([]byte, 0, maxDirectWriteBytes+frameHeadBytes)}
	d.tryWrite = func(fd uintptr) bool {
		d.bytesWritten, d.writeErr = unix.Write(int(fd), d.frameBuf)
		return true // never wait for the socket to become writable
	}
	return d
}

// writeDirectly tries to write the frame that was just queued. It is called with q.mu held. If it returns false, the
// lock is still held and the frame is left to the writer. Otherwise it has unlocked q.mu, and the writer sends any
// remainder.
func (q *sendQueue) writeDirectly() bool {
	d := q.directWriter
	if d == nil || d.hasPartialWrite || q.writeInProgress || q.unsentBytes > maxDirectWriteBytes ||
		q.pending.frameCount+len(q.pendingFlushedAcks) != 1 || q.pendingPingTimestamp+q.pendingPongTimestamp > 0 {
		return false
	}
	if q.pending.frameCount == 1 && q.pending.front().scatteredTail != nil {
		return false // such a round is rarely small
	}
	q.writeInProgress = true
	owner, taken := d.stageOnlyFrame(q)
	q.mu.Unlock()
	if owner != nil {
		owner.Release()
	}
	n, done, err := d.write()

	q.mu.Lock()
	q.unsentBytes -= taken
	wake := false
	if q.directWriter == d { // otherwise the connection has ended, and the frame is lost with it
		q.writeInProgress = false
		d.unwritten, d.hasPartialWrite = d.frameBuf[n:], !done
		wake = q.hasWork()
	}
	q.mu.Unlock()
	if wake {
		q.signalWriter()
	}
	if err != nil {
		d.session.close(err)
	}
	return true
}

// stageOnlyFrame moves the queue's only frame into frameBuf. It returns the owner to release, if any, and the bytes to
// subtract from q.unsentBytes.
func (d *directWriter) stageOnlyFrame(q *sendQueue) (owner peerwire.Releaser, taken int64) {
	if len(q.pendingFlushedAcks) > 0 {
		var f outFrame
		f.setFlushedAck(q.protocolVersion, &q.pendingFlushedAcks[0])
		d.frameBuf = append(d.frameBuf[:0], f.head[:f.headLen]...)
		q.pendingFlushedAcks = q.pendingFlushedAcks[:0]
		return nil, 0
	}
	var only [1]outFrame
	q.pending.unpin(q.pending.takeTurns(only[:0]))
	f := &only[0]
	d.frameBuf = append(append(d.frameBuf[:0], f.head[:f.headLen]...), f.bodyTail...)
	return f.bodyTailOwner, f.sizeBytes()
}

// write adds the checksum to the frame in frameBuf and makes one non-blocking write. The first n bytes must not be
// written again. done reports whether the whole frame was sent.
func (d *directWriter) write() (n int, done bool, err error) {
	peerwire.PutSum(d.frameBuf, d.session.checksums.out.Sum(d.frameBuf, d.frameBuf[peerwire.HeaderLen:], nil))
	if c, ok := d.session.conn.(*encryptedConn); ok {
		n, done, err = c.TryWrite(d.frameBuf)
	} else if err = d.raw.Write(d.tryWrite); err == nil {
		n, done = max(d.bytesWritten, 0), d.bytesWritten == len(d.frameBuf)
		if !errors.Is(d.writeErr, unix.EAGAIN) && !errors.Is(d.writeErr, unix.EINTR) {
			err = d.writeErr
		}
	}
	st := &d.session.link.stats
	st.sentBytes.Add(uint64(n))
	st.framesOut.Add(1)
	return n, done, err
}
