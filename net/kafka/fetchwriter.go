package kafka

import (
	"bytes"
	"errors"
	"net"
	"os"
	"time"

	"github.com/mortarmq/mortarmq/net/kafka/internal/record"
)

// loanTimeout is how long a response may be written from the engine's memory. The rest is copied, so that a stalled
// consumer takes no memory from publishers.
const loanTimeout = time.Second

// fetchWriter sends one Fetch response.
type fetchWriter struct {
	nc       net.Conn
	response *gathering
	frame    []record.Piece // what is left to send
}

func (w *fetchWriter) write() error {
	began := time.Now()
	if w.hasLoans() {
		if err := w.writeUntil(began.Add(loanTimeout)); !errors.Is(err, os.ErrDeadlineExceeded) {
			return err
		}
		w.endLoans()
	}
	return w.writeUntil(began.Add(transferTimeout))
}

func (w *fetchWriter) hasLoans() bool {
	for i := range w.response.parts {
		if b := w.response.parts[i].batches; b != nil && len(b.kept) > 0 {
			return true
		}
	}
	return false
}

func (w *fetchWriter) endLoans() {
	for i := range w.frame {
		w.frame[i].Data = bytes.Clone(w.frame[i].Data)
	}
	for i := range w.response.parts {
		if b := w.response.parts[i].batches; b != nil {
			b.endLoans()
		}
	}
}

func (w *fetchWriter) writeUntil(deadline time.Time) error {
	_ = w.nc.SetWriteDeadline(deadline) // a closed connection fails the write
	return w.writeMemory()
}

// writeMemory sends the frame with vectored writes.
func (w *fetchWriter) writeMemory() error {
	buffers := make(net.Buffers, len(w.frame))
	for i := range buffers {
		buffers[i] = w.frame[i].Data
	}
	pieces := len(buffers)
	_, err := buffers.WriteTo(w.nc)
	if w.frame = w.frame[pieces-len(buffers):]; len(buffers) > 0 {
		w.frame[0].Data = buffers[0]
	}
	return err
}
