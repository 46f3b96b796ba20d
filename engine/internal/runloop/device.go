package runloop

import (
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/ring"
)

// Device is the disk as one loop uses it. Except for Wake and Stats, its methods belong to the loop's goroutine, which
// is locked to its thread.
type Device interface {
	// Submit starts an operation, see ring.Op.
	Submit(op *ring.Op)
	// Poll submits what is queued, calls Done for completed operations and returns their number. It does not block.
	Poll() int
	// Flush submits what is queued without running any Done, and may be called from one.
	Flush()
	// Wait is Poll that blocks until a completion, a Wake or the timeout, which is unlimited if negative.
	Wait(timeout time.Duration) (int, error)
	// Wake ends a Wait.
	Wake()
	// Stats returns the counters.
	Stats() ring.Stats
	// Backend names how the disk is accessed. Reason says why that is not io_uring.
	Backend() string
	Reason() string
	// Close waits for operations in flight and releases the device.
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

// Waiter lets synchronous code, such as recovery, block on a device.
type Waiter struct{ Device }

func (w Waiter) WaitOne() error {
	for {
		n, err := w.Wait(-1)
		if n > 0 || err != nil {
			return err
		}
	}
}
