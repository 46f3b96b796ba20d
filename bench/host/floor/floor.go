// Package floor is the least that a durable server can do. It receives bytes into an aligned buffer, computes their
// CRC-32C, makes one direct, flushed write, and responds. A broker's figures are best read as multiples of its own.
//
// A client sends one byte, its mode, and then its messages without any framing. Each response is the number of bytes
// that are durable so far, as a big-endian uint64.
package floor

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"net"
	"os"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
)

// The modes of a connection.
const (
	// Stream appends blocks of BlockBytes to a new file, while the next block arrives. The client pads the last one.
	Stream = 's'
	// Single writes whatever has arrived at once. It overwrites a prepared file, so a flush changes no metadata.
	Single = '1'
	// Deliver is Single with a consumer, which must be the next connection.
	Deliver = 'd'
	// Consume receives the bytes of a Deliver connection once they are durable. It acknowledges them by sending how many
	// it has handled so far, as a big-endian uint64.
	Consume = 'c'
)

const (
	// BlockBytes is the size of a stream's writes, and the most that any write has.
	BlockBytes = 1 << 20
	// sectorBytes is the alignment of direct writes.
	sectorBytes = 4096
	// extentBytes are allocated at once for a stream.
	extentBytes = 64 << 20
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Serve serves one connection after another, until one fails. The file at path must have been written and flushed, and
// have at least BlockBytes.
func Serve(ln net.Listener, path string) error {
	// A huge page saves the kernel from pinning 256 pages for each write.
	memory, err := unix.Mmap(-1, 0, 2*BlockBytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS)
	if err != nil {
		return err
	}
	defer func() { _ = unix.Munmap(memory) }()
	_ = unix.Madvise(memory, unix.MADV_HUGEPAGE) // it is only a hint
	for {
		socket, err := accept(ln)
		if err != nil {
			return err
		}
		s := &session{socket: socket, buffers: [2][]byte{memory[:BlockBytes], memory[BlockBytes : 2*BlockBytes]}}
		err = s.serve(ln, path)
		_ = socket.Close() // this tells the client that the file is gone
		if err != nil && !disconnected(err) {
			return err
		}
	}
}

// accept returns the next connection. Blocking calls on its socket save the detour through Go's poller.
func accept(ln net.Listener) (*os.File, error) {
	conn, err := ln.Accept()
	if err != nil {
		return nil, err
	}
	socket, err := conn.(*net.TCPConn).File()
	if err := errors.Join(err, conn.Close()); err != nil {
		return nil, err
	}
	return socket, unix.SetNonblock(int(socket.Fd()), false)
}

func readMode(socket *os.File) (byte, error) {
	var mode [1]byte
	_, err := socket.Read(mode[:])
	return mode[0], err
}

func disconnected(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, unix.ECONNRESET) ||
		errors.Is(err, unix.EPIPE) || errors.Is(err, errNoConsumer)
}

// session is one producer's connection.
type session struct {
	socket, file *os.File
	consumer     *consumer // nil unless the mode is Deliver
	buffers      [2][]byte
	checksum     uint32
	durable      uint64
	response     [8]byte
}

func (s *session) serve(ln net.Listener, path string) error {
	mode, err := readMode(s.socket)
	if err != nil {
		return err
	}
	run, flags := s.overwrite, os.O_WRONLY|unix.O_DSYNC
	switch mode {
	case Deliver:
		s.consumer, err = acceptConsumer(ln)
		if err != nil {
			return err
		}
		defer s.consumer.socket.Close()
	case Stream:
		run, flags, path = s.stream, flags|os.O_CREATE, path+".stream"
		defer os.Remove(path)
	}
	s.file, err = os.OpenFile(path, flags|unix.O_DIRECT, 0o600)
	if errors.Is(err, unix.EINVAL) { // the file system has no direct I/O
		s.file, err = os.OpenFile(path, flags, 0o600)
	}
	if err != nil {
		return err
	}
	defer s.file.Close() // every write was durable by itself
	return run()
}

func (s *session) overwrite() error {
	info, err := s.file.Stat()
	if err != nil {
		return err
	}
	for buf, offset := s.buffers[0], int64(0); ; {
		n, err := s.socket.Read(buf[:BlockBytes-maxAckBytes])
		if err != nil {
			return err
		}
		stored := n
		if s.consumer != nil {
			stored += s.consumer.readAcks(buf[n:][:maxAckBytes])
		}
		s.checksum = crc32.Update(s.checksum, castagnoli, buf[:stored])
		padded := (stored + sectorBytes - 1) / sectorBytes * sectorBytes
		if offset+int64(padded) > info.Size() {
			offset = 0
		}
		if err := s.commit(buf[:padded], offset, n); err != nil {
			return err
		}
		if s.consumer != nil {
			if _, err := s.consumer.socket.Write(buf[:n]); err != nil {
				return err
			}
		}
		offset += int64(padded)
	}
}

func (s *session) stream() error {
	var writing errgroup.Group
	for i := 0; ; i++ {
		buf, offset := s.buffers[i%2], int64(i)*BlockBytes
		_, err := io.ReadFull(s.socket, buf)
		s.checksum = crc32.Update(s.checksum, castagnoli, buf)
		if failed := writing.Wait(); failed != nil {
			return failed
		}
		if err != nil {
			return err
		}
		writing.Go(func() error {
			if offset%extentBytes == 0 {
				_ = unix.Fallocate(int(s.file.Fd()), 0, offset, extentBytes) // otherwise the write allocates
			}
			err := s.commit(buf, offset, len(buf))
			if err != nil { // the client may be waiting for a response instead of sending
				_ = unix.Shutdown(int(s.socket.Fd()), unix.SHUT_RD)
			}
			return err
		})
	}
}

// commit writes a block that has n bytes of the client's, and responds.
func (s *session) commit(block []byte, offset int64, n int) error {
	if _, err := s.file.WriteAt(block, offset); err != nil {
		return err
	}
	s.durable += uint64(n)
	_, err := s.socket.Write(binary.BigEndian.AppendUint64(s.response[:0], s.durable))
	return err
}
