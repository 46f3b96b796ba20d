package native

import (
	"errors"
	"io"
	"log/slog"
	"os"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/logevent"
)

const (
	// fileSendersPerLoop is the number of sendfile workers per event loop. Each holds one descriptor while it sends.
	fileSendersPerLoop = 2
	// maxSendfileBytesPerTurn is how much a worker sends to one connection before it turns to the next.
	maxSendfileBytesPerTurn = 4 << 20
)

// fileSend is a range of a file in a connection's output. sendfile blocks on a page cache miss, so the loop itself
// sends only bytes that it has just found in the cache. A worker sends the rest in turns of at most
// maxSendfileBytesPerTurn, and the loop accounts for each turn as it does for a writev.
type fileSend struct {
	conn      *conn
	fd        int
	endOffset int64 // offset after the range
	owner     port.Releaser
	// refs counts the queue and a turn in progress. The connection may close during a turn, and fd must outlive that.
	refs atomic.Int32

	// The loop sets offset and turnBytes to start a turn. The worker sets turnSentBytes and err, then turnFinished.
	offset                   int64
	turnBytes, turnSentBytes int
	err                      error
	turnFinished             atomic.Bool
}

// SendsFiles reports whether PushFile saves a copy: TLS and WebSocket need the bytes in user space.
func (c *conn) SendsFiles() bool {
	return c.wsSocket == nil && c.tls == nil && !c.srv.noSendfile.Load()
}

// PushFile queues a copy of head, followed by n bytes of file fd from offset off. fd must stay open until owner is
// released.
func (c *conn) PushFile(head []byte, fd int, off, n int64, owner port.Releaser) {
	if c.tls != nil {
		panic("net/native: PushFile would bypass TLS: ask SendsFiles first")
	}
	c.chargeConsumeQuota(len(head) + int(n))
	f := &fileSend{conn: c, fd: fd, endOffset: off + n, owner: owner}
	f.refs.Store(1)
	c.mu.Lock()
	gone := c.closed || c.lastFrameQueued
	if !gone {
		q := c.queueForPush(head)
		q.copyIn(head)
		q.appendFile(f, int(n))
		c.updateAndLimitOutput()
	}
	c.mu.Unlock()
	if gone {
		f.Release()
	}
}

// Release implements port.Releaser.
func (f *fileSend) Release() {
	if f.refs.Add(-1) == 0 {
		f.owner.Release()
	}
}

// sendFile sends part of the file range at the front of the output, and returns the bytes attempted and sent. It runs
// on the loop, which itself sends at most limit bytes. While a worker's turn is in progress, attempted is 0; a later
// call returns the result of that turn.
func (c *conn) sendFile(limit int) (attempted, sent int, err error) {
	c.mu.Lock()
	f, left := c.out.frontFile()
	c.mu.Unlock()
	switch {
	case f.turnBytes == 0:
		f.offset, attempted = f.endOffset-int64(left), min(left, limit)
		if inPageCache(f.fd, f.offset, attempted) {
			sent, err = f.send(c.fd, attempted)
			c.loop.bytesWrittenSincePoll += sent
			return attempted, sent, err
		}
		f.turnBytes = min(left, maxSendfileBytesPerTurn)
		f.refs.Add(1)
		c.srv.fileSenders.submit(f, f.turnBytes)
	case f.turnFinished.Swap(false):
		attempted, f.turnBytes = f.turnBytes, 0
		return attempted, f.turnSentBytes, f.err
	}
	return 0, 0, nil
}

// inPageCache reports whether n bytes of a file are known to be in memory. That takes Linux 6.5 or later.
func inPageCache(fd int, off int64, n int) bool {
	page := int64(os.Getpagesize())
	pages := (off+int64(n)+page-1)/page - off/page
	var stat unix.Cachestat_t
	err := unix.Cachestat(uint(fd), &unix.CachestatRange{Off: uint64(off), Len: uint64(n)}, &stat, 0)
	if err != nil || int64(stat.Cache) < pages {
		return false
	}
	// cachestat also counts pages that are still being read. The kernel reads ahead in order, so checking the last one
	// is enough.
	var last [1]byte
	_, err = unix.Preadv2(fd, [][]byte{last[:]}, off+int64(n)-1, unix.RWF_NOWAIT)
	return !errors.Is(err, unix.EAGAIN)
}

// readRemainingRange fills b with the end of the range. It returns false if a worker is sending the range, or if the
// read would wait for the disk. In that case the kernel begins to load the data, so a later call succeeds. It runs on
// the loop.
func (f *fileSend) readRemainingRange(b []byte) bool {
	if f.turnBytes > 0 {
		return false
	}
	off := f.endOffset - int64(len(b))
	n, err := unix.Preadv2(f.fd, [][]byte{b}, off, unix.RWF_NOWAIT)
	if errors.Is(err, unix.EOPNOTSUPP) || errors.Is(err, unix.ENOSYS) { // the range was cached when it was queued
		n, err = unix.Pread(f.fd, b, off)
	}
	return err == nil && n == len(b)
}

// run implements task.
func (f *fileSend) run() {
	f.turnSentBytes, f.err = f.sendTurn()
	f.turnFinished.Store(true)
	f.conn.postToLoop()
	f.Release()
}

func (f *fileSend) sendTurn() (int, error) {
	socket, err := f.conn.dupSocket()
	if err != nil {
		f.reportError(err)
		return 0, err
	}
	defer unix.Close(socket) //nolint:errcheck // the connection's own descriptor reports its errors
	return f.send(socket, f.turnBytes)
}

// send writes up to n bytes to a socket that does not block.
func (f *fileSend) send(socket, n int) (sent int, err error) {
	for err = unix.EINTR; errors.Is(err, unix.EINTR); {
		sent, err = unix.Sendfile(socket, f.fd, &f.offset, n)
	}
	if sent == 0 && err == nil {
		err = io.ErrUnexpectedEOF
	}
	if err != nil {
		f.reportError(err)
	}
	return max(sent, 0), err
}

func (f *fileSend) reportError(err error) {
	if errors.Is(err, unix.EINVAL) || errors.Is(err, unix.ENOSYS) || errors.Is(err, unix.EPERM) {
		// The file system or a sandbox does not allow sendfile. The client's retry is served from memory.
		f.conn.srv.noSendfile.Store(true)
	}
	if !wouldBlock(err) && !errors.Is(err, unix.EPIPE) && !errors.Is(err, unix.ECONNRESET) {
		// The loop may be the caller, and writing the log may block.
		go f.conn.srv.warnRateLimited(logevent.ClientSendfileFailed, "connection closed: sendfile failed",
			slog.String("remote", f.conn.addr), slog.Any("error", err))
	}
}

// dupSocket returns a second descriptor of the socket, so that the loop can close the first without waiting for the
// disk.
func (c *conn) dupSocket() (int, error) {
	c.writeMu.Lock() // release and adoptHalfClosed hold it when they change closed and fd
	defer c.writeMu.Unlock()
	if c.closed {
		return -1, unix.EPIPE
	}
	return unix.FcntlInt(uintptr(c.fd), unix.F_DUPFD_CLOEXEC, 0)
}
