package peer

import (
	"errors"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/engine/peerwire"
)

// directBytes is the largest frame that its sender writes by itself. Above that it pays to wake the writer: it computes the
// checksum and copies into the kernel while the sender goes on.
const directBytes = 16 << 10

// direct lets the goroutine that sends a small frame write it, where nothing else waits and the socket takes it at once. It
// spares the waking of the writer, which a lone round would wait for twice: as APPEND and as FLUSHED.
type direct struct {
	s   *session
	raw syscall.RawConn
	buf []byte // the frame
	// unfinished is set if the socket did not take the whole frame, and the writer must send rest next. With TLS, rest
	// leaves out what is already encrypted, and may be empty: the connection keeps those records for its next write.
	unfinished bool
	rest       []byte
	// n and err are what try, which is made once, finds.
	n   int
	err error
	try func(fd uintptr) bool
}

// newDirect returns nil for the lane bulk, whose frames are compressed, and for connections that aren't the kernel's.
func newDirect(s *session) *direct {
	tcp, ok := socketOf(s.conn)
	if !ok || s.link.lane == peerwire.Bulk {
		return nil
	}
	raw, err := tcp.SyscallConn()
	if err != nil {
		return nil
	}
	d := &direct{s: s, raw: raw, buf: make([]byte, 0, directBytes+headRoom)}
	d.try = func(fd uintptr) bool {
		d.n, d.err = unix.Write(int(fd), d.buf)
		return true // also where it would block
	}
	return d
}

// writeDirectly is called with the queue locked and one more frame in it. It returns false, still locked, where that has to
// be left to the writer; otherwise the frame is written, in part at least, and the queue unlocked.
func (q *queue) writeDirectly() bool {
	d := q.direct
	if d == nil || d.unfinished || q.writing || q.bytes > directBytes ||
		len(q.pending)+len(q.flushed) != 1 || q.ping+q.pong > 0 {
		return false
	}
	q.writing = true
	owner, taken := d.stage(q)
	q.mu.Unlock()
	if owner != nil {
		owner.Release()
	}
	n, done, err := d.write()

	q.mu.Lock()
	q.bytes -= taken
	wake := false
	if q.direct == d { // else the connection is over, and this was lost with it
		q.writing = false
		d.rest, d.unfinished = d.buf[n:], !done
		wake = q.waits()
	}
	q.mu.Unlock()
	if wake {
		q.signal()
	}
	if err != nil {
		d.s.close(err)
	}
	return true
}

// stage moves the only frame of the queue into buf.
func (d *direct) stage(q *queue) (owner peerwire.Releaser, taken int64) {
	if len(q.flushed) > 0 {
		var f outFrame
		f.setFlushed(q.version, &q.flushed[0])
		d.buf = append(d.buf[:0], f.head[:f.n]...)
		q.flushed = q.flushed[:0]
		return nil, 0
	}
	f := &q.pending[0]
	d.buf = append(append(d.buf[:0], f.head[:f.n]...), f.rest...)
	owner, taken = f.owner, f.bytes()
	f.rest, f.owner = nil, nil
	q.pending = q.pending[:0]
	return owner, taken
}

// write completes the frame in buf and offers it to the connection once. n bytes of it must not be written again.
func (d *direct) write() (n int, done bool, err error) {
	peerwire.PutSum(d.buf, d.s.sum.out.Sum(d.buf, d.buf[peerwire.HeaderLen:], nil))
	if c, ok := d.s.conn.(*encrypted); ok {
		n, done, err = c.TryWrite(d.buf)
	} else if err = d.raw.Write(d.try); err == nil {
		n, done = max(d.n, 0), d.n == len(d.buf)
		if !errors.Is(d.err, unix.EAGAIN) && !errors.Is(d.err, unix.EINTR) {
			err = d.err
		}
	}
	st := &d.s.link.stats
	st.sent.Add(uint64(n))
	st.framesOut.Add(1)
	return n, done, err
}
