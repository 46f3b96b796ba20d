package shapedlink

import (
	"context"
	"io"
	"time"

	"golang.org/x/sync/semaphore"
)

const (
	// maxPacketBytes is the most that one read takes. Smaller packets would cost more CPU time.
	maxPacketBytes = 32 << 10
	// queueTime is the length of a full queue, which each connection may exceed by one packet. The link loses no
	// throughput if the proxy wakes up late by less than this.
	queueTime = 10 * time.Millisecond
	// windowBytes and windowPackets limit what a stream has read and not yet written. Like TCP's window, they also
	// limit its rate, to one window per delay.
	windowBytes   = 1 << 20
	windowPackets = 1024
)

// stream is one direction of one connection. One goroutine runs receive, and another deliver.
type stream struct {
	link *Link
	own  bottleneck
	// buffer is a ring that holds the packets' data, and free counts its unused bytes.
	buffer  []byte
	free    *semaphore.Weighted
	packets chan packet
}

type packet struct {
	data    []byte
	arrival time.Time
}

func newStream(link *Link) *stream {
	return &stream{
		link:    link,
		buffer:  make([]byte, windowBytes),
		free:    semaphore.NewWeighted(windowBytes),
		packets: make(chan packet, windowPackets),
	}
}

// receive queues what it reads, until src or ctx ends.
func (s *stream) receive(ctx context.Context, src io.Reader) {
	defer close(s.packets)
	offset := 0
	for s.free.Acquire(ctx, maxPacketBytes) == nil {
		space := s.buffer[offset:min(offset+maxPacketBytes, windowBytes)]
		n, err := io.ReadAtLeast(src, space, 1)
		if err != nil {
			return
		}
		s.free.Release(int64(maxPacketBytes - n))
		offset = (offset + n) % windowBytes

		departure, arrival := s.link.schedule(&s.own, n)
		select {
		case s.packets <- packet{space[:n], arrival}:
		case <-ctx.Done():
			return
		}
		if !sleepUntil(ctx, departure.Add(-queueTime)) {
			return
		}
	}
}

// deliver writes each packet when it arrives. It returns after the last one, or when dst or ctx ends.
func (s *stream) deliver(ctx context.Context, dst io.Writer) {
	for p := range s.packets {
		if !sleepUntil(ctx, p.arrival) {
			return
		}
		// Counting first ensures that the count includes whatever the receiver has responded to.
		s.link.deliveredBytes.Add(int64(len(p.data)))
		if _, err := dst.Write(p.data); err != nil {
			return
		}
		s.free.Release(int64(len(p.data)))
	}
}

// sleepUntil returns false if ctx ends during the wait.
func sleepUntil(ctx context.Context, t time.Time) bool {
	wait := time.Until(t)
	if wait <= 0 {
		return true
	}
	select {
	case <-time.After(wait):
		return true
	case <-ctx.Done():
		return false
	}
}
