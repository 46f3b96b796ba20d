package shapedlink

import (
	"sync"
	"sync/atomic"
	"time"
)

// Shape describes a link. The zero value adds no delay and limits no rate.
type Shape struct {
	// Delay is the time in one direction. Go's timers may add up to a millisecond.
	Delay time.Duration
	// BytesPerSecond limits all of the link's connections together, unless it is 0.
	BytesPerSecond int64
	// PerConnection gives each connection the whole rate and a queue of its own, like a cloud's limit per flow.
	PerConnection bool
}

// Link is one direction between two nodes. Its methods are safe for concurrent use.
type Link struct {
	deliveredBytes atomic.Int64

	mu     sync.Mutex
	shape  Shape
	shared bottleneck
}

// SetShape changes the link, also for open connections. Bytes that are already queued keep their times.
func (l *Link) SetShape(shape Shape) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.shape = shape
}

// DeliveredBytes returns the bytes that have crossed the link, on all connections.
func (l *Link) DeliveredBytes() int64 { return l.deliveredBytes.Load() }

// schedule queues a packet, and returns when it leaves the queue and when it arrives. own belongs to its connection.
func (l *Link) schedule(own *bottleneck, bytes int) (departure, arrival time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	queue := &l.shared
	if l.shape.PerConnection {
		queue = own
	}
	departure = time.Now()
	if rate := l.shape.BytesPerSecond; rate > 0 {
		departure = queue.enqueue(departure, time.Duration(bytes)*time.Second/time.Duration(rate))
	}
	return departure, departure.Add(l.shape.Delay)
}

// bottleneck sends one packet at a time, in the order in which they came. Being idle earns it no burst.
type bottleneck struct{ busyUntil time.Time }

// enqueue returns when a packet will have been sent.
func (b *bottleneck) enqueue(now time.Time, sendTime time.Duration) time.Time {
	if b.busyUntil.Before(now) {
		b.busyUntil = now
	}
	b.busyUntil = b.busyUntil.Add(sendTime)
	return b.busyUntil
}
