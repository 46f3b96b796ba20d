// Package tlsio separates TLS encryption from socket I/O. By itself crypto/tls blocks, and makes one system call for
// each record of at most 16 KiB.
//
// A Session encrypts and decrypts in memory, for an event loop that does its own I/O. A Conn is a blocking connection
// built on one, whose records share system calls.
package tlsio

import (
	"bytes"
	"crypto/tls"
	"errors"
	"net"
	"slices"
	"sync"
)

const (
	// RecordBytes is the most plaintext that one record holds.
	RecordBytes = 16 << 10
	// SealBytes is the most plaintext that is encrypted for one write.
	SealBytes = 128 << 10
)

// buffer is the memory of one Seal. An idle connection has none.
type buffer struct {
	joined [RecordBytes]byte // small pieces of plaintext that share a record
	// records has space for the overhead of each record, and for the records that the reader adds.
	records [SealBytes + 4*maxControlBytes]byte
}

var buffers = sync.Pool{New: func() any { return new(buffer) }}

// Session is the TLS state of one connection. One goroutine at a time may call Feed and Open, and one at a time the
// other methods. None of them waits for the network.
type Session struct {
	tls     *tls.Conn
	wire    wire
	readErr error
	unsent  []byte  // ciphertext that precedes the wire's output
	buffer  *buffer // holds unsent, unless nil
}

// Accept performs the server's handshake on nc, which the session does not use afterward. The handshake may have read
// application data, so call Open before waiting for the socket.
func Accept(nc net.Conn, config *tls.Config) (*Session, error) {
	s := &Session{wire: wire{Conn: nc, source: nc}}
	s.tls = tls.Server(&s.wire, config)
	if err := s.tls.Handshake(); err != nil {
		return nil, err
	}
	s.wire.established, s.wire.source = true, nil
	return s, nil
}

// ConnectionState describes the completed handshake.
func (s *Session) ConnectionState() tls.ConnectionState { return s.tls.ConnectionState() }

// Feed supplies ciphertext, which may end anywhere in a record. It is borrowed until Open fails or returns less than
// was asked for.
func (s *Session) Feed(ciphertext []byte) { s.wire.in = ciphertext }

// Open decrypts until b is full or the input is used up. The n bytes are authentic even with an error, which is final,
// and is io.EOF after close_notify. Open may leave an alert or a key update for Flush.
func (s *Session) Open(b []byte) (n int, err error) {
	for n < len(b) && s.readErr == nil {
		got, err := s.tls.Read(b[n:])
		if n += got; errors.Is(err, errNoInput) {
			break
		}
		s.readErr = err
	}
	return n, s.readErr
}

// Seal encrypts up to SealBytes from the front of list into as few records as possible, and removes them from list. The
// previous Flush must have reported done. An error is final.
func (s *Session) Seal(list [][]byte) (n int, rest [][]byte, err error) {
	if len(s.unsent) > 0 {
		panic("tlsio: Seal before the previous records were sent")
	}
	s.buffer = buffers.Get().(*buffer)
	s.wire.collectIn(s.buffer.records[:])
	joined := s.buffer.joined[:0]
	for len(list) > 0 && n < SealBytes && err == nil {
		piece := list[0][:min(len(list[0]), RecordBytes-len(joined))]
		if list[0] = list[0][len(piece):]; len(list[0]) == 0 {
			list = list[1:]
		}
		n += len(piece)
		complete := len(joined)+len(piece) == RecordBytes || len(list) == 0
		if !complete || len(joined) > 0 {
			joined = append(joined, piece...)
			piece = joined
		}
		if complete {
			_, err = s.tls.Write(piece)
			joined = joined[:0]
		}
	}
	s.unsent = s.wire.take()
	if len(s.unsent) == 0 {
		s.keep(nil)
	}
	return n, list, err
}

// SealClose adds close_notify to the unsent records, once.
func (s *Session) SealClose() { _ = s.tls.CloseWrite() } // without it, the other side still sees the socket close

// Unsent reports whether Flush has anything to write.
func (s *Session) Unsent() bool { return len(s.unsent) > 0 || s.wire.waiting.Load() }

// Flush passes the unsent records to write, and reports whether it took them all. It stops at a short write, and the
// next call continues from that byte.
func (s *Session) Flush(write func([]byte) (int, error)) (done bool, err error) {
	for s.Unsent() {
		if len(s.unsent) == 0 {
			s.unsent = s.wire.take()
		}
		n, err := write(s.unsent)
		s.keep(s.unsent[n:])
		if err != nil || len(s.unsent) > 0 {
			return false, err
		}
	}
	return true, nil
}

// TakeBack returns the end of what the last Flush wrote to the unsent records, because it did not reach the socket.
// An alert that was queued since then stays behind it.
func (s *Session) TakeBack(rest []byte) { s.keep(slices.Concat(rest, s.unsent)) }

// keep sets the unsent ciphertext. A small rest is copied, so that it does not hold a whole buffer for a slow reader.
func (s *Session) keep(rest []byte) {
	if len(rest) == 0 {
		rest = nil
	}
	if s.buffer != nil && len(rest) < SealBytes/2 {
		rest = bytes.Clone(rest)
		buffers.Put(s.buffer)
		s.buffer = nil
	}
	s.unsent = rest
}
