package engine

import (
	"log/slog"

	"github.com/mortarmq/mortarmq/engine/internal/runloop"
	"github.com/mortarmq/mortarmq/ring"
)

// Device is one goroutine's access to the disk. *ring.Ring implements it; tests and simulations supply their own.
type Device = runloop.Device

// runDiskOpAndWait submits an operation and waits for it.
func runDiskOpAndWait(d Device, op ring.Op) (*ring.Op, error) {
	done := false
	op.Done = func(*ring.Op) { done = true }
	d.Submit(&op)
	for !done {
		if err := (runloop.DeviceWaiter{Device: d}).WaitOne(); err != nil {
			return &ring.Op{}, err
		}
	}
	return &op, op.Err
}

// openDevice opens a device for the goroutine that calls it.
func (e *Engine) openDevice() (Device, error) {
	d, err := e.opts.openDevice(e.log)
	if err != nil {
		return nil, err
	}
	e.mu.Lock()
	e.ioBackend, e.ioBackendReason = d.Backend(), d.Reason()
	e.mu.Unlock()
	return d, nil
}

// openDevice calls Options.OpenDevice, or opens a ring if that is nil.
func (o *Options) openDevice(log *slog.Logger) (Device, error) {
	if o.OpenDevice != nil {
		return o.OpenDevice()
	}
	backend := ring.Auto
	switch o.IOBackend {
	case "uring":
		backend = ring.Uring
	case "pread":
		backend = ring.Pread
	}
	r, err := ring.New(ring.Options{Backend: backend, Entries: ringEntries, Logger: log})
	if err != nil {
		return nil, err
	}
	return r, nil
}
