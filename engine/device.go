package engine

import (
	"github.com/mortarmq/mortarmq/engine/internal/runloop"
	"github.com/mortarmq/mortarmq/ring"
)

// Device is one goroutine's access to the disk. *ring.Ring implements it; tests and simulations supply their own.
type Device = runloop.Device

// deviceWaiter returns a waiter with which synchronous code can wait for the operations that it submits to d.
func deviceWaiter(d Device) runloop.DeviceWaiter { return runloop.DeviceWaiter{Device: d} }

// runDiskOpAndWait submits an operation and waits for it.
func runDiskOpAndWait(d Device, op ring.Op) (*ring.Op, error) {
	done := false
	op.Done = func(*ring.Op) { done = true }
	d.Submit(&op)
	for !done {
		if err := deviceWaiter(d).WaitOne(); err != nil {
			return &ring.Op{}, err
		}
	}
	return &op, op.Err
}

// openDevice opens a device for the goroutine that calls it.
func (e *Engine) openDevice() (Device, error) {
	open := e.opts.OpenDevice
	if open == nil {
		open = e.openRing
	}
	d, err := open()
	if err != nil {
		return nil, err
	}
	e.mu.Lock()
	e.ioBackend, e.ioBackendReason = d.Backend(), d.Reason()
	e.mu.Unlock()
	return d, nil
}

func (e *Engine) openRing() (Device, error) {
	backend := ring.Auto
	switch e.opts.IOBackend {
	case "uring":
		backend = ring.Uring
	case "pread":
		backend = ring.Pread
	}
	r, err := ring.New(ring.Options{Backend: backend, Entries: ringEntries, Logger: e.log})
	if err != nil {
		return nil, err
	}
	return r, nil
}
