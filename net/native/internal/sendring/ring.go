//go:build uring

package sendring

import (
	"cmp"
	"errors"
	"fmt"
	"unsafe"

	"github.com/pawelgaczynski/giouring"
	"golang.org/x/sys/unix"
)

// Ring holds one file descriptor. One goroutine at a time may use it.
type Ring struct {
	ring  *giouring.Ring
	sends []Send // keeps their data on the heap, where it does not move, while the kernel has its address
	err   error
}

// New needs Linux 5.18 or newer.
func New() (*Ring, error) {
	ring := giouring.NewRing()
	if err := ring.QueueInit(Size, giouring.SetupSubmitAll); err != nil {
		return nil, fmt.Errorf("io_uring_setup: %w", err)
	}
	return &Ring{ring: ring}, nil
}

// Send performs up to Size sends, whose Sent is 0, without waiting for any socket. Their results are valid even with an
// error, after which the ring sends nothing more.
func (r *Ring) Send(sends []Send) error {
	if r.err != nil {
		return r.err // the queue still has the entries that were not submitted
	}
	r.sends = sends
	for i, s := range sends {
		entry, data := r.ring.GetSQE(), uintptr(unsafe.Pointer(unsafe.SliceData(s.Data)))
		entry.PrepareSend(s.FD, data, uint32(len(s.Data)), unix.MSG_DONTWAIT|unix.MSG_NOSIGNAL)
		entry.UserData = uint64(i)
	}
	submitted, err := r.ring.Submit()
	if err != nil || int(submitted) < len(sends) {
		err = cmp.Or[error](err, unix.EAGAIN)
		r.err = fmt.Errorf("io_uring_enter took %d of %d sends: %w", submitted, len(sends), err)
	}
	for submitted > 0 {
		switch result, err := r.ring.WaitCQE(); { // with MSG_DONTWAIT it is already there
		case err == nil:
			sends[result.UserData].Sent = max(int(result.Res), 0)
			r.ring.CQESeen(result)
			submitted--
		case !errors.Is(err, unix.EINTR):
			panic(fmt.Sprintf("sendring: no result for a submitted send: %v", err))
		}
	}
	r.sends = nil
	return r.err
}

// Close releases the ring.
func (r *Ring) Close() { r.ring.QueueExit() }
