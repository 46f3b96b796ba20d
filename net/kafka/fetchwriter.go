package kafka

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/tlsio"
	"github.com/mortarmq/mortarmq/net/kafka/internal/record"
)

// borrowTimeout is how long a response may be written directly from the engine's memory. Whatever is still unsent then
// is copied, so that a stalled consumer does not hold memory that publishers need.
const borrowTimeout = time.Second

// fetchWriter sends one Fetch response.
type fetchWriter struct {
	s            *Server
	netConn      net.Conn
	response     *responseBuilder
	unsentPieces []record.Piece // what is left to send
	// fileBytesSent is how many bytes of unsentPieces[0] have been sent, if that piece is in a file.
	fileBytesSent int
	// fileVerifier is nil with Options.Sendfile, where only the consumer verifies what is sent from files.
	fileVerifier *fileVerifier
}

func (w *fetchWriter) unsentBytes() int {
	total := -w.fileBytesSent
	for i := range w.unsentPieces {
		total += w.unsentPieces[i].Len()
	}
	return total
}

// write sends the response. If the consumer is slow, it stops using files and the engine's memory, and sends the rest
// from copies.
func (w *fetchWriter) write() error {
	began := time.Now()
	if w.fileVerifier != nil && slices.ContainsFunc(w.unsentPieces, isFilePiece) {
		err := w.writeUntil(w.fileVerifier.verifiedUntil)
		if !errors.Is(err, os.ErrDeadlineExceeded) && !sendfileRefused(err) {
			return err
		}
		if err := w.copyFileBodies(); err != nil {
			return w.logFileError(err) // the consumer's next attempt makes the store report any damage
		}
	}
	if w.hasBorrowed() {
		if err := w.writeUntil(began.Add(borrowTimeout)); !errors.Is(err, os.ErrDeadlineExceeded) {
			return err
		}
		w.copyBorrowed()
	}
	return w.writeUntil(time.Time{}) // the connection's transferWatch limits the time
}

// copyFileBodies replaces the bodies that are still in files with verified copies. The response's memory reservation
// already includes them.
func (w *fetchWriter) copyFileBodies() error {
	w.fileVerifier.copyingFetchesLeft = fetchesWithoutSendfile
	defer w.s.counters.sendfileFallbacks.Add(1)
	for i := range w.unsentPieces {
		if !isFilePiece(w.unsentPieces[i]) {
			continue
		}
		body, err := copyVerified(&w.unsentPieces[i])
		if err != nil {
			return err
		}
		w.unsentPieces[i], w.fileBytesSent = record.Piece{Data: body[w.fileBytesSent:]}, 0
	}
	for i := range w.response.partitionFetches {
		if b := w.response.partitionFetches[i].batches; b != nil {
			b.releaseFileRanges()
		}
	}
	return nil
}

func (w *fetchWriter) hasBorrowed() bool {
	for i := range w.response.partitionFetches {
		if b := w.response.partitionFetches[i].batches; b != nil && len(b.borrowedReads) > 0 {
			return true
		}
	}
	return false
}

func (w *fetchWriter) copyBorrowed() {
	for i := range w.unsentPieces {
		w.unsentPieces[i].Data = bytes.Clone(w.unsentPieces[i].Data)
	}
	for i := range w.response.partitionFetches {
		if b := w.response.partitionFetches[i].batches; b != nil {
			b.releaseBorrowed()
		}
	}
}

func (w *fetchWriter) writeUntil(deadline time.Time) error {
	_ = w.netConn.SetWriteDeadline(deadline) // a closed connection fails the write
	if !slices.ContainsFunc(w.unsentPieces, isFilePiece) {
		return w.writeMemoryPieces(len(w.unsentPieces))
	}
	socket, err := w.netConn.(*net.TCPConn).SyscallConn()
	if err != nil {
		return err
	}
	setTCPCork(socket, 1) // otherwise each batch header would be sent as its own packet
	defer setTCPCork(socket, 0)
	for len(w.unsentPieces) > 0 && err == nil {
		switch i := slices.IndexFunc(w.unsentPieces, isFilePiece); {
		case i < 0:
			err = w.writeMemoryPieces(len(w.unsentPieces))
		case i > 0:
			err = w.writeMemoryPieces(i)
		default:
			err = w.writeFilePiece(socket)
		}
	}
	return err
}

func isFilePiece(p record.Piece) bool { return p.FileLen > 0 }

func setTCPCork(socket syscall.RawConn, on int) {
	_ = socket.Control(func(fd uintptr) { _ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_CORK, on) })
}

// writeMemoryPieces sends the given number of pieces from the start of unsentPieces, with vectored writes. They must
// all be in memory.
func (w *fetchWriter) writeMemoryPieces(pieces int) error {
	vector := writeVectors.get(pieces)[:pieces]
	defer writeVectors.put(vector)
	buffers := net.Buffers(vector)
	for i := range buffers {
		buffers[i] = w.unsentPieces[i].Data
	}
	_, err := tlsio.WriteTo(w.netConn, &buffers)
	if err == nil {
		buffers = nil // WriteTo leaves the pieces if all are empty
	}
	w.unsentPieces = w.unsentPieces[pieces-len(buffers):]
	if len(buffers) > 0 {
		w.unsentPieces[0].Data = buffers[0]
	}
	return err
}

// writeFilePiece sends some of the next piece, which is in a file. A miss in the page cache delays only this client.
func (w *fetchWriter) writeFilePiece(socket syscall.RawConn) error {
	p := &w.unsentPieces[0]
	var n int
	var err error
	if err := socket.Write(func(fd uintptr) bool {
		n, err = unix.Sendfile(int(fd), p.FD, new(p.FileOffset+int64(w.fileBytesSent)), p.FileLen-w.fileBytesSent)
		return !errors.Is(err, unix.EAGAIN)
	}); err != nil {
		return err
	}
	switch {
	case n > 0:
		w.s.counters.sendfileBytes.Add(uint64(n))
		w.fileBytesSent += n
		if w.fileBytesSent == p.FileLen {
			w.unsentPieces, w.fileBytesSent = w.unsentPieces[1:], 0
		}
		return nil
	case errors.Is(err, unix.EINTR):
		return nil
	case errors.Is(err, unix.EPIPE), errors.Is(err, unix.ECONNRESET):
		return err
	case sendfileRefused(err):
		w.s.sendfileEnabled.Store(false)
		if w.fileVerifier != nil {
			return err // the caller copies the rest of the response
		}
	}
	return w.logFileError(cmp.Or(err, io.ErrUnexpectedEOF))
}

// sendfileRefused reports whether the file system or a sandbox rules sendfile out.
func sendfileRefused(err error) bool {
	return errors.Is(err, unix.EINVAL) || errors.Is(err, unix.ENOSYS) || errors.Is(err, unix.EPERM)
}

// logFileError logs and returns an error that concerns a file.
func (w *fetchWriter) logFileError(err error) error {
	w.s.warnRateLimited(logevent.ClientSendfileFailed, "Kafka connection closed: sendfile failed",
		slog.String("remote", w.netConn.RemoteAddr().String()), slog.Any("error", err))
	return err
}
