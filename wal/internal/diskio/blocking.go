package diskio

import (
	"errors"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/ring"
)

// Blocking runs one operation at a time and waits for it. It is for recovery and shutdown, when nothing else is
// running.
type Blocking struct {
	waiter Waiter
	op     ring.Op
	done   bool
}

// NewBlocking returns a Blocking that drives w.
func NewBlocking(w Waiter) *Blocking { return &Blocking{waiter: w} }

// Run submits a copy of op, waits for it, and returns the completed copy, which is valid until the next Run.
func (b *Blocking) Run(op ring.Op) (*ring.Op, error) {
	b.op, b.done = op, false
	b.op.Done = b.onDone
	b.waiter.Submit(&b.op)
	for !b.done {
		if err := b.waiter.WaitOne(); err != nil {
			return nil, err
		}
	}
	return &b.op, b.op.Err
}

func (b *Blocking) onDone(*ring.Op) { b.done = true }

// WaitFor processes completions until done returns true.
func (b *Blocking) WaitFor(done func() bool) error {
	for !done() {
		if err := b.waiter.WaitOne(); err != nil {
			return err
		}
	}
	return nil
}

// MakeDir creates dir with its missing parents and makes all their entries durable.
func MakeDir(io *Blocking, dir string) error {
	var missing []string
	for p := filepath.Clean(dir); ; p = filepath.Dir(p) {
		_, err := io.Run(ring.Op{Kind: ring.Stat, Path: p})
		if err == nil || p == filepath.Dir(p) {
			break
		}
		if !NotExist(err) {
			return err
		}
		missing = append(missing, p)
	}
	if len(missing) == 0 {
		// The directory exists, but an earlier start may have crashed before its entry was durable.
		_, err := io.Run(ring.Op{Kind: ring.SyncDir, Path: filepath.Dir(filepath.Clean(dir))})
		if errors.Is(err, unix.EACCES) || errors.Is(err, unix.EINVAL) || errors.Is(err, unix.EROFS) {
			return nil // the parent is unreadable or read-only, so the broker did not create dir
		}
		return err
	}
	if _, err := io.Run(ring.Op{Kind: ring.Mkdir, Path: dir}); err != nil {
		return err
	}
	for _, p := range slices.Backward(missing) {
		if _, err := io.Run(ring.Op{Kind: ring.SyncDir, Path: filepath.Dir(p)}); err != nil {
			return err
		}
	}
	return nil
}
