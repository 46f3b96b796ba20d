package tlsio

import (
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

// maxControlBytes bounds the unsent records that reading produces: about 150 replies to key updates.
const maxControlBytes = 4 << 10

// errNoInput is a timeout, because crypto/tls keeps an incomplete record after one and resumes it with the next read.
var errNoInput = os.ErrDeadlineExceeded

var errUnreadReplies = errors.New("the other side requests TLS key updates without reading the replies")

// wire is the net.Conn under a tls.Conn. During the handshake it is the socket. Afterward writes go to memory, because
// crypto/tls cannot resume a write that the socket took only in part.
type wire struct {
	net.Conn
	established bool

	in     []byte    // ciphertext that was already read from the socket
	source io.Reader // has the ciphertext after in; nil if the reader supplies all of it

	mu      sync.Mutex // the reader writes too: alerts, and replies to key updates
	out     []byte
	waiting atomic.Bool // out is not empty
}

func (w *wire) Read(b []byte) (int, error) {
	if len(w.in) == 0 {
		w.in = nil
		if w.source == nil {
			return 0, errNoInput
		}
		return w.source.Read(b)
	}
	n := copy(b, w.in)
	w.in = w.in[n:]
	return n, nil
}

func (w *wire) Write(record []byte) (int, error) {
	if !w.established {
		return w.Conn.Write(record)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.out)+len(record) > max(cap(w.out), maxControlBytes) {
		return 0, errUnreadReplies // crypto/tls fails the next read or write
	}
	w.out = append(w.out, record...)
	w.waiting.Store(true)
	return len(record), nil
}

// SetWriteDeadline ignores the deadlines that crypto/tls sets around close_notify, which goes to memory.
func (w *wire) SetWriteDeadline(time.Time) error { return nil }

// collectIn moves the output to buf, where it stays until take.
func (w *wire) collectIn(buf []byte) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.out = append(buf[:0], w.out...)
}

// take removes and returns the output.
func (w *wire) take() []byte {
	w.mu.Lock()
	defer w.mu.Unlock()
	out := w.out
	w.out = nil
	w.waiting.Store(false)
	return out
}
