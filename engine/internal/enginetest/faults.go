package enginetest

import (
	"bytes"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal"
)

// Faults decides what goes wrong at the disks of one engine. The zero value lets everything through.
type Faults struct {
	// Free replaces the free bytes of the file system, where it is not zero.
	Free atomic.Int64
	// freeIn, unless nil, limits the effect of free to the paths that it accepts.
	freeIn func(path string) bool
	// NormalFree is the value of free while the disk is not meant to be full.
	NormalFree int64
	// Held keeps operations that fail from ending.
	Held atomic.Bool

	mu    sync.Mutex
	check func(op *ring.Op) error
}

// Set replaces what goes wrong. check is called by several goroutines; it may block, which stops that goroutine.
func (f *Faults) Set(check func(op *ring.Op) error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.check = check
}

func (f *Faults) errorFor(op *ring.Op) error {
	f.mu.Lock()
	check := f.check
	f.mu.Unlock()
	if check == nil {
		return nil
	}
	return check(op)
}

// ErrAfterSuccess is an error reported for an operation that was nevertheless carried out.
type ErrAfterSuccess struct{ Err error }

func (e ErrAfterSuccess) Error() string { return e.Err.Error() }

// faultDevice is a ring that fails the operations that its faults name. Like a ring it belongs to one goroutine.
type faultDevice struct {
	*ring.Ring
	f      *Faults
	failed []*ring.Op
	inline []*ring.Op // they run, and hang, in the next Poll or Wait, as a ring's do
}

// DeviceOpener returns a value for engine.Options.OpenDevice whose devices have these faults.
func (f *Faults) DeviceOpener(t testing.TB) func() (engine.Device, error) {
	return func() (engine.Device, error) {
		r, err := ring.New(ring.Options{Logger: SmallOptions("").Logger})
		if err != nil {
			t.Errorf("opening a ring: %v", err)
			return nil, err
		}
		return &faultDevice{Ring: r, f: f}, nil
	}
}

func (d *faultDevice) Submit(op *ring.Op) {
	if op.Inline || IsSmallRound(op) {
		d.inline = append(d.inline, op)
		return
	}
	d.submit(op)
}

func (d *faultDevice) submitInline() {
	inline := d.inline
	d.inline = nil
	for _, op := range inline {
		d.submit(op)
	}
}

// interceptCompletion lets f change an operation's result before its callback runs.
func interceptCompletion(op *ring.Op, f func(op *ring.Op)) {
	done := op.Done
	op.Done = func(op *ring.Op) {
		op.Done = done
		f(op)
		done(op)
	}
}

// fails sets op's error and reports true if op must not be carried out. With errAfterSuccess it is carried out.
func (d *faultDevice) fails(op *ring.Op) bool {
	err := d.f.errorFor(op)
	if err == nil {
		return false
	}
	l := ErrAfterSuccess{}
	isLate := errors.As(err, &l)
	if isLate {
		err = l.Err
	}
	failure := &ring.OpError{Kind: op.Kind, Path: op.Path, FD: op.FD, Off: op.Off, Err: err}
	if isLate {
		interceptCompletion(op, func(op *ring.Op) { op.Err = failure })
		return false
	}
	op.N, op.Err = 0, failure
	return true
}

func (d *faultDevice) submit(op *ring.Op) {
	if d.fails(op) {
		d.failed = append(d.failed, op)
		d.Ring.Wake()
		return
	}
	if op.Kind == ring.StatFS && (d.f.freeIn == nil || d.f.freeIn(op.Path)) {
		interceptCompletion(op, func(op *ring.Op) {
			if free := d.f.Free.Load(); free != 0 && op.Err == nil {
				op.Size = free
			}
		})
	}
	d.Ring.Submit(op)
}

// Execute runs on other goroutines.
func (d *faultDevice) Execute(op *ring.Op) {
	if d.fails(op) {
		op.Done(op)
		return
	}
	d.Ring.Execute(op)
}

func (d *faultDevice) fail() int {
	if d.f.Held.Load() {
		return 0
	}
	failed := d.failed
	d.failed = nil
	for _, op := range failed {
		op.Done(op)
	}
	return len(failed)
}

func (d *faultDevice) Poll() int {
	d.submitInline()
	return d.fail() + d.Ring.Poll()
}

func (d *faultDevice) Wait(timeout time.Duration) (int, error) {
	d.submitInline()
	n, err := d.Ring.Wait(timeout)
	return n + d.fail(), err
}

func (d *faultDevice) Sleep(timeout time.Duration) error {
	if len(d.inline) > 0 {
		return nil
	}
	return d.Ring.Sleep(timeout)
}

// IsSmallRound reports whether op is a journal write that blocks its thread unless the disk counts as slow. An
// overloaded machine can make it count as slow at any time, so faults do not go by op.Inline alone.
func IsSmallRound(op *ring.Op) bool {
	return op.Kind == ring.WriteSync && len(op.Buf) <= wal.DefaultInlineRoundBytes &&
		bytes.HasPrefix(op.Buf, []byte("MRND"))
}

// FullDisk fails everything that could need space that isn't allocated yet, as a disk does that something else has
// filled. Rounds, marks and checkpoint tables are written over what is there.
func FullDisk(op *ring.Op) error {
	switch op.Kind {
	case ring.Write, ring.Allocate, ring.Mkdir:
		return unix.ENOSPC
	case ring.Open:
		if op.Flags&ring.Create != 0 {
			return unix.ENOSPC
		}
	default:
	}
	return nil
}

// SmallReserve is what messages leave free here, so that a test needn't write much to come to the end of it.
const SmallReserve = 4 << 20

// Fill makes every operation that needs space fail, or ends that.
func (f *Faults) Fill(full bool) {
	if full {
		f.Free.Store(1)
		f.Set(FullDisk)
		return
	}
	f.Set(nil)
	f.Free.Store(f.NormalFree)
}

// Hang blocks inline journal writes until free is called.
func (f *Faults) Hang() (free func()) {
	stuck := make(chan struct{})
	f.Set(func(op *ring.Op) error {
		if IsSmallRound(op) {
			<-stuck
		}
		return nil
	})
	return sync.OnceFunc(func() {
		f.Set(nil)
		close(stuck)
	})
}

// NearlyFull reports less free space than the reserve, or ends that. Writes still succeed, as on a real disk.
func (f *Faults) NearlyFull(full bool) {
	free := int64(0)
	if full {
		free = SmallReserve / 2
	}
	f.Free.Store(free)
}
