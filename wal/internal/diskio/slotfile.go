package diskio

import (
	"encoding/binary"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

var ErrStateSlots = errors.New("neither of its slots can be read")

// SlotFile is an open file that stores a small state twice, so that a crash cannot lose it; see format/slotfile.go.
// Only the goroutine that drives its disk may use it.
type SlotFile struct {
	format     format.StateFormat
	path       string
	Disk       Disk
	fd         int
	slab       *ring.Slab
	generation uint64
	Err        error

	// Current is the state that was saved last or is being saved. If hasQueuedState is set, queuedState is the state to
	// save after it.
	Current, queuedState [format.StateUsed]byte
	hasQueuedState       bool
	Busy                 bool
	slotBeingWritten     int // index of the slot being written
	op                   ring.Op
	// currentWaiters are called when Current is durable, and queuedStateWaiters when queuedState is.
	currentWaiters, queuedStateWaiters []func(error)
}

// OpenSlotFile opens the file at path, or creates it with the state initial, and loads its state into Current. Both
// slots are intact when it returns.
func OpenSlotFile(w Waiter, pool *ring.Pool, path string, layout format.StateFormat, initial []byte) (*SlotFile, error) {
	return newSlotFile(w, pool, path, layout, func(f *SlotFile, io *Blocking) error {
		err := f.load(io)
		if NotExist(err) {
			return f.create(io, initial)
		}
		return err
	})
}

// ReplaceSlotFile creates the file with the state initial, atomically replacing any existing one.
func ReplaceSlotFile(w Waiter, pool *ring.Pool, path string, layout format.StateFormat, initial []byte) (*SlotFile, error) {
	return newSlotFile(w, pool, path, layout, func(f *SlotFile, io *Blocking) error { return f.create(io, initial) })
}

func newSlotFile(w Waiter, pool *ring.Pool, path string, layout format.StateFormat, begin func(*SlotFile, *Blocking) error) (*SlotFile, error) {
	f := &SlotFile{format: layout, path: path, Disk: w, fd: -1}
	f.op.Done = f.onSlotWritten
	f.slab = pool.Get(format.StateSlots * format.StateSlotLen)
	if f.slab == nil {
		return nil, format.ErrNoMemory
	}
	io := NewBlocking(w)
	if err := begin(f, io); err != nil {
		if f.fd >= 0 {
			_, _ = io.Run(ring.Op{Kind: ring.Close, FD: f.fd})
		}
		f.slab.Release()
		return nil, err
	}
	return f, nil
}

// load reads the file and repairs a slot that is damaged or out of date. Otherwise the next save could tear the only
// good slot.
func (f *SlotFile) load(io *Blocking) error {
	op, err := io.Run(ring.Op{Kind: ring.Open, Path: f.path, Flags: ring.Direct})
	if err != nil {
		return err
	}
	f.fd = op.FD
	b := f.slab.Bytes()[:format.StateSlots*format.StateSlotLen]
	clear(b)
	// Read the slots separately. Both hold every saved state, so one read that returns stale bytes cannot roll the
	// state back.
	for i := range format.StateSlots {
		op := ring.Op{Kind: ring.Read, FD: f.fd, Off: int64(i) * format.StateSlotLen, Buf: b[i*format.StateSlotLen:][:format.StateSlotLen]}
		if _, err = io.Run(op); err != nil {
			return err
		}
	}
	var generations [format.StateSlots]uint64
	best := -1
	for i := range format.StateSlots {
		slot := b[i*format.StateSlotLen:][:format.StateSlotLen]
		ok, err := f.format.Check(f.path, slot)
		if err != nil {
			return err
		}
		if !ok {
			continue
		}
		generations[i] = binary.BigEndian.Uint64(slot[format.StateGenOffset:])
		if best < 0 || generations[i] > generations[best] {
			best = i
		}
	}
	if best < 0 {
		return &format.CorruptionError{Path: f.path, Cause: ErrStateSlots}
	}
	copy(f.Current[:], b[best*format.StateSlotLen:])
	f.generation = generations[best]
	// A killed process may have left the contents, or the file's name, only in a cache.
	for _, op := range []ring.Op{{Kind: ring.Sync, FD: f.fd}, {Kind: ring.SyncDir, Path: filepath.Dir(f.path)}} {
		if _, err := io.Run(op); err != nil {
			return &format.FailedError{Op: "flush", Path: f.path, Err: err}
		}
	}
	for i, g := range generations {
		if g == f.generation {
			continue
		}
		op := ring.Op{Kind: ring.WriteSync, FD: f.fd, Off: int64(i) * format.StateSlotLen, Buf: b[best*format.StateSlotLen:][:format.StateSlotLen]}
		if _, err := io.Run(op); err != nil {
			return &format.FailedError{Op: "write", Path: f.path, Err: err}
		}
	}
	return nil
}

// create writes and flushes the file under a temporary name, and then renames it.
func (f *SlotFile) create(io *Blocking, initial []byte) error {
	copy(f.Current[:], initial)
	f.generation = 1
	f.format.Seal(f.Current[:], f.generation)
	b := f.slab.Bytes()[:format.StateSlots*format.StateSlotLen]
	clear(b)
	for i := range format.StateSlots {
		copy(b[i*format.StateSlotLen:], f.Current[:])
	}
	tmp := f.path + format.TmpSuffix
	op, err := io.Run(ring.Op{Kind: ring.Open, Path: tmp, Flags: ring.Create | ring.Direct | ring.InPlace})
	if err != nil {
		return err
	}
	f.fd = op.FD
	for _, op := range []ring.Op{
		{Kind: ring.Truncate, FD: f.fd},
		{Kind: ring.Write, FD: f.fd, Buf: b},
		{Kind: ring.Sync, FD: f.fd},
		{Kind: ring.Rename, Path: tmp, Path2: f.path},
		{Kind: ring.SyncDir, Path: filepath.Dir(f.path)},
	} {
		if _, err := io.Run(op); err != nil {
			return err
		}
	}
	return nil
}

// Save writes a state asynchronously. done, which may be nil, is called when this state or a later one is durable in
// both slots, or with an error. After one write fails, every Save fails. If a state is still waiting for an earlier
// save to finish, the next Save replaces it.
func (f *SlotFile) Save(state *[format.StateUsed]byte, done func(error)) {
	if done == nil {
		done = func(error) {}
	}
	switch {
	case f.Err != nil:
		done(f.Err)
	case f.Busy:
		f.queuedState, f.hasQueuedState = *state, true
		f.queuedStateWaiters = append(f.queuedStateWaiters, done)
	default:
		f.currentWaiters = append(f.currentWaiters, done)
		f.beginSave(state)
	}
}

func (f *SlotFile) beginSave(state *[format.StateUsed]byte) {
	f.Current, f.Busy, f.slotBeingWritten = *state, true, 0
	f.generation++
	f.format.Seal(f.Current[:], f.generation)
	b := f.slab.Bytes()[:format.StateSlotLen]
	clear(b)
	copy(b, f.Current[:])
	f.writeSlot()
}

func (f *SlotFile) writeSlot() {
	f.op.Kind, f.op.FD, f.op.Off, f.op.Buf = ring.WriteSync, f.fd, int64(f.slotBeingWritten)*format.StateSlotLen, f.slab.Bytes()[:format.StateSlotLen]
	f.Disk.Submit(&f.op)
}

// onSlotWritten is the completion callback of a slot's write. The second slot is written only once the first is
// durable, so a crash can tear at most one.
func (f *SlotFile) onSlotWritten(op *ring.Op) {
	if op.Err != nil {
		f.Err = &format.FailedError{Op: "write", Path: f.path, Err: op.Err}
		f.currentWaiters = append(f.currentWaiters, f.queuedStateWaiters...)
		f.queuedStateWaiters, f.hasQueuedState = nil, false
	} else {
		f.slotBeingWritten++
		if f.slotBeingWritten < format.StateSlots {
			f.writeSlot()
			return
		}
	}
	f.Busy = false
	waiters := f.currentWaiters
	f.currentWaiters, f.queuedStateWaiters = f.queuedStateWaiters, nil
	if f.hasQueuedState {
		f.hasQueuedState = false
		next := f.queuedState
		f.beginSave(&next)
	}
	for _, done := range waiters {
		done(f.Err)
	}
}

// Close waits for pending saves and closes the file.
func (f *SlotFile) Close(w Waiter) error {
	io := NewBlocking(w)
	if err := io.WaitFor(func() bool { return !f.Busy }); err != nil {
		return err
	}
	err := f.Err
	if _, cerr := io.Run(ring.Op{Kind: ring.Close, FD: f.fd}); err == nil {
		err = cerr
	}
	f.slab.Release()
	if f.Err == nil {
		f.Err = &format.FailedError{Op: "use", Path: f.path, Err: errStateClosed}
	}
	return err
}

var errStateClosed = errors.New("the file is closed")

// Wait saves state and blocks until it is durable.
func (f *SlotFile) Wait(w Waiter, state *[format.StateUsed]byte) error {
	var result error
	done := false
	f.Save(state, func(err error) { result, done = err, true })
	if err := NewBlocking(w).WaitFor(func() bool { return done }); err != nil {
		return fmt.Errorf("wait for %s: %w", f.path, err)
	}
	return result
}
