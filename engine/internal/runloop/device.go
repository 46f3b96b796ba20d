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
	// Poll submits the queued operations, calls Op.Done for each completed operation, and returns how many completed.
	// It does not block.
	Poll() int
	// Flush submits the queued operations without calling any Op.Done. It may be called from within an Op.Done.
	Flush()
	// Wait is like Poll, but blocks until an operation completes, Wake is called, or the timeout expires. A negative
	// timeout means no limit.
	Wait(timeout time.Duration) (int, error)
	// Wake makes a blocked Wait return.
	Wake()
	// Stats returns the device's counters of disk operations.
	Stats() ring.Stats
	// Backend returns the name of the I/O mechanism in use. If that is not io_uring, Reason says why.
	Backend() string
	Reason() string
	// Close waits for operations in flight and releases the device.
	Close() error
}

// DeviceRef lets other goroutines wake the owner of a device and read its counters.
type DeviceRef struct{ device atomic.Pointer[Device] }

func (r *DeviceRef) Set(d Device) { r.device.Store(&d) }

func (r *DeviceRef) Clear() { r.device.Store(nil) }

func (r *DeviceRef) Wake() {
	if d := r.device.Load(); d != nil {
		(*d).Wake()
	}
}

func (r *DeviceRef) Stats() ring.Stats {
	if d := r.device.Load(); d != nil {
		return (*d).Stats()
	}
	return ring.Stats{}
}

// DeviceWaiter lets synchronous code, such as recovery, block on a device.
type DeviceWaiter struct{ Device }

func (w DeviceWaiter) WaitOne() error {
	for {
		n, err := w.Wait(-1)
		if n > 0 || err != nil {
			return err
		}
	}
}
