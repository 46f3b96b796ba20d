package runloop

import (
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/ring"
)

// Device is the disk as one goroutine of the engine uses it. *ring.Ring is one; tests and simulations bring their own.
// All methods but Wake and Stats belong to that goroutine, which is locked to its thread.
type Device interface {
	// Submit starts an operation, see ring.Op.
	Submit(op *ring.Op)
	// Poll submits what is queued and runs the Done of what has completed, without blocking. It returns their number.
	Poll() int
	// Flush submits what is queued without running any Done, and may be called from one.
	Flush()
	// Wait is Poll that blocks until something has completed, Wake is called, or timeout has passed; negative: for ever.
	Wait(timeout time.Duration) (int, error)
	// Wake ends a Wait. Any goroutine.
	Wake()
	// Stats returns the counters. Any goroutine.
	Stats() ring.Stats
	// Backend names how the disk is reached, Reason says why not io_uring.
	Backend() string
	Reason() string
	// Close waits for what is in flight and gives everything back.
	Close() error
}

// DeviceRef lets other goroutines wake the owner of a device and read its counters.
type DeviceRef struct{ p atomic.Pointer[Device] }

func (r *DeviceRef) Set(d Device) { r.p.Store(&d) }

func (r *DeviceRef) Clear() { r.p.Store(nil) }

func (r *DeviceRef) Wake() {
	if d := r.p.Load(); d != nil {
		(*d).Wake()
	}
}

func (r *DeviceRef) Stats() ring.Stats {
	if d := r.p.Load(); d != nil {
		return (*d).Stats()
	}
	return ring.Stats{}
}

// Waiter lets recovery block on a device.
type Waiter struct{ Device }

func (w Waiter) WaitOne() error {
	for {
		n, err := w.Wait(-1)
		if n > 0 || err != nil {
			return err
		}
	}
}
