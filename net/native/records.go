package native

import (
	"errors"
	"io"
	"log/slog"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/tlsio"
)

// tlsRecordLayer is the TLS state of a connection on an event loop. The loop decrypts, and the goroutine that holds
// conn.writeMu encrypts.
type tlsRecordLayer struct {
	session *tlsio.Session
	// encryptedUnsentBytes counts the bytes at the front of the output queue that are already encrypted. They stay
	// queued until their records are sent, so the limits and timers for slow readers apply as they do without TLS.
	encryptedUnsentBytes int
	failed               bool // the stream is broken: input is discarded, and the alert is the last output
}

// write sends unsent records and then iov, the front of the output queue. It returns the bytes of iov that were sent,
// even with an error, which is EAGAIN if the socket is full.
func (r *tlsRecordLayer) write(to func([]byte) (int, error), iov []unix.Iovec) (sent int, err error) {
	var few [maxDirectWriteIovecs][]byte
	pieces, total := few[:0], 0
	if len(iov) > len(few) {
		pieces = make([][]byte, 0, maxIovecs)
	}
	for _, v := range iov {
		b := unsafe.Slice(v.Base, v.Len)
		if skip := max(r.encryptedUnsentBytes-total, 0); skip < len(b) {
			pieces = append(pieces, b[skip:])
		}
		total += len(b)
	}
	for err == nil {
		if err = r.flush(to); err != nil {
			break
		}
		flushed := min(r.encryptedUnsentBytes, total-sent) // an earlier call may have seen more of the queue
		sent, r.encryptedUnsentBytes = sent+flushed, r.encryptedUnsentBytes-flushed
		if sent == total {
			break
		}
		var n int
		if n, pieces, err = r.session.Seal(pieces); err == nil {
			r.encryptedUnsentBytes = n
		}
	}
	return sent, err
}

// flush sends the unsent records. It returns EAGAIN if some remain.
func (r *tlsRecordLayer) flush(to func([]byte) (int, error)) error {
	done, err := r.session.Flush(to)
	if !done && err == nil {
		return unix.EAGAIN
	}
	return err
}

// takeBackUnsent corrects the state after write has reported n bytes as sent, but the socket did not take rest, the end
// of their records.
func (r *tlsRecordLayer) takeBackUnsent(rest []byte, n int) {
	r.session.TakeBack(rest)
	r.encryptedUnsentBytes += n
}

// writeTLSRecords writes to the socket. writeMu is held.
func (c *conn) writeTLSRecords(b []byte) (int, error) {
	iov := [1]unix.Iovec{{Base: &b[0]}}
	iov[0].SetLen(len(b))
	return writev(c.fd, iov[:])
}

// queueCloseNotify adds close_notify to the unsent records.
func (r *tlsRecordLayer) queueCloseNotify() {
	if !r.failed {
		r.session.SealClose()
	}
}

// decrypt decrypts and processes the records of one readable event. It returns false after the client's close_notify.
func (c *conn) decrypt(ciphertext []byte) bool {
	if c.tls.failed || c.phase == phaseLinger {
		return true
	}
	session := c.tls.session
	session.Feed(ciphertext)
	for {
		// The rest of a large frame goes straight to its buffer, which saves a copy.
		into := c.partialFrame.freeSpace()
		inFrame := len(into) >= tlsio.RecordBytes && c.memoryWait == nil
		if !inFrame {
			into = c.loop.plaintextScratch
		}
		n, err := session.Open(into)
		if inFrame {
			c.extendPartialFrame(n)
		} else {
			c.parseFrames(into[:n])
		}
		switch {
		case errors.Is(err, io.EOF):
			c.clientHalfClosed = true
			return c.memoryWait != nil // the end of the wait closes it
		case err != nil:
			c.failTLS(err)
			return true
		case n < len(into):
			return true
		}
	}
}

// failTLS discards the output, which can no longer be encrypted, and closes the connection after the alert.
func (c *conn) failTLS(err error) {
	c.srv.debug(c, "closed: TLS failed", slog.Any("error", err))
	c.beginClosing(c.loop.now + c.srv.opts.Linger)
	c.writeMu.Lock()
	defer c.writeMu.Unlock()
	c.tls.failed, c.tls.encryptedUnsentBytes = true, 0
	c.discardOutput()
}
