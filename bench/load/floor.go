package load

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"

	"github.com/mortarmq/mortarmq/bench/host/floor"
)

const (
	floorBufferBytes = 256 << 10
	// floorWindow is how many chunks may await a response, and floorHeld how many are buffered at a fixed rate.
	floorWindow = 1 << 16
	floorHeld   = 256
)

// NewFloor returns a Client of the minimal durable server in package floor. It has one producer and sends no keys. It
// has one consumer in a Deliver job, and otherwise none.
func NewFloor(addr string) Library { return Library{floorClient(addr)} }

type floorClient string

func (floorClient) Create(context.Context, Topic) error { return nil }
func (floorClient) Delete(context.Context, Topic) error { return nil }

func (f floorClient) consume(ctx context.Context, job Job, s sink) error {
	if job.Kind != Deliver || job.groups() > 1 || job.Workers > 0 {
		return errors.New("the floor has only one consumer, of messages at a fixed rate")
	}
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", string(f))
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	if _, err := conn.Write([]byte{floor.Consume}); err != nil {
		return err
	}
	s.assigned()
	if err := receiveFromFloor(conn, job.Size, s.value); ctx.Err() == nil {
		return fmt.Errorf("the floor server stopped delivering: %w", err)
	}
	return nil
}

// receiveFromFloor handles messages of the given size until the connection fails. It acknowledges them whenever it has
// to wait for more.
func receiveFromFloor(conn net.Conn, size int, handle func([]byte)) error {
	in := bufio.NewReaderSize(conn, max(size, floorBufferBytes))
	var ack [8]byte
	for handled := uint64(size); ; handled += uint64(size) {
		value, err := in.Peek(size)
		if err != nil {
			return err
		}
		handle(value)
		_, _ = in.Discard(size) // the bytes are buffered
		if in.Buffered() >= size {
			continue
		}
		if _, err := conn.Write(binary.BigEndian.AppendUint64(ack[:0], handled)); err != nil {
			return err
		}
	}
}

func (f floorClient) producer(ctx context.Context, job Job, _ int, o *outcomes) (producer, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", string(f))
	if err != nil {
		return nil, err
	}
	p := &floorProducer{conn: conn.(*net.TCPConn), out: bufio.NewWriterSize(conn, floorBufferBytes),
		streams: job.Kind == Publish, awaited: make(chan floorChunk, floorWindow), ended: make(chan struct{}),
		release: context.AfterFunc(ctx, func() { _ = conn.Close() })}
	go func() {
		defer close(p.ended)
		for c := range p.awaited {
			o.add(c.messages, p.await(c.end))
			c.responded()
		}
	}()
	switch job.Kind {
	case Publish:
		return p, p.out.WriteByte(floor.Stream)
	case Deliver:
		return p, p.out.WriteByte(floor.Deliver)
	default:
		return p, p.out.WriteByte(floor.Single)
	}
}

type floorProducer struct {
	conn    *net.TCPConn
	out     *bufio.Writer
	streams bool
	// sent and durable count bytes.
	sent, durable uint64
	response      [8]byte
	held          []floorChunk
	awaited       chan floorChunk
	ended         chan struct{}
	release       func() bool
}

// floorChunk is some messages that are durable once end bytes are.
type floorChunk struct {
	end       uint64
	messages  int
	responded func()
}

func (p *floorProducer) write(b []byte) {
	_, _ = p.out.Write(b) // the error is sticky, and push returns it
	p.sent += uint64(len(b))
}

// push writes first, because waking the goroutine that reads responses takes time.
func (p *floorProducer) push() error {
	err := p.out.Flush()
	for _, c := range p.held {
		p.awaited <- c
	}
	p.held = p.held[:0]
	return err
}

func (p *floorProducer) await(end uint64) error {
	for p.durable < end {
		if _, err := io.ReadFull(p.conn, p.response[:]); err != nil {
			return fmt.Errorf("the floor server did not respond: %w", err)
		}
		p.durable = binary.BigEndian.Uint64(p.response[:])
	}
	return nil
}

func (p *floorProducer) send(_ context.Context, chunk []message, responded func()) error {
	for _, m := range chunk {
		p.write(m.value)
	}
	p.held = append(p.held, floorChunk{p.sent, len(chunk), responded})
	if p.streams || len(p.held) == floorHeld {
		return p.push()
	}
	return nil
}

func (p *floorProducer) sendOne(_ context.Context, m message) error {
	p.write(m.value)
	return errors.Join(p.push(), p.await(p.sent))
}

func (p *floorProducer) flush(context.Context) error {
	if rest := p.sent % floor.BlockBytes; p.streams && rest > 0 {
		p.write(make([]byte, floor.BlockBytes-rest))
	}
	if err := p.push(); err != nil {
		return err
	}
	done := make(chan struct{})
	p.awaited <- floorChunk{end: p.sent, responded: func() { close(done) }}
	<-done
	return nil
}

// close waits until the server has deleted its file, which would otherwise slow down the next measurement.
func (p *floorProducer) close() {
	_ = p.conn.CloseWrite()
	close(p.awaited)
	<-p.ended
	_, _ = io.Copy(io.Discard, p.conn)
	p.release()
	_ = p.conn.Close()
}
