package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"path/filepath"
	"syscall"
	"time"

	"github.com/mortarmq/mortarmq/bench/machine"
)

// Use runs fn, whose context ends if the broker exits. Afterward, the broker's background work is given time to end, so
// that it slows no other broker. RocketMQ is suspended between its turns, because it uses CPU time even when idle.
func (h *Host) Use(ctx context.Context, fn func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	if h.HasRocketClient() {
		h.JVM.Signal(syscall.SIGCONT)
		defer h.JVM.Signal(syscall.SIGSTOP)
	}
	if h.JVM != nil {
		defer context.AfterFunc(h.JVM.Alive(), func() { cancel(context.Cause(h.JVM.Alive())) })()
	}
	for _, d := range h.Daemons() {
		go func() {
			select {
			case <-d.Exited():
				if err := d.Crashed(); err != nil { // and not ended by a fault
					cancel(err)
				}
			case <-ctx.Done():
			}
		}()
	}
	if err := fn(ctx); err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	if h.IsMortard() { // removing the files of the turn's topics takes too little CPU time for settle to notice
		if err := h.AwaitShrunk(ctx, math.MaxInt64); err != nil {
			return err
		}
	}
	return h.Settle()
}

// Settle flushes the dirty pages of a Java broker or a model, and waits until the broker is idle.
func (h *Host) Settle() error {
	if h.IsJava() || h.Runs(ModelProgram) {
		if err := h.Flush(); err != nil {
			return err
		}
	}
	return h.AwaitIdle()
}

// Flush writes the dirty pages of the host's file systems.
func (h *Host) Flush() (err error) {
	for _, disk := range h.Disks {
		err = errors.Join(err, machine.FlushFileSystem(disk.Dir()))
	}
	return errors.Join(err, machine.FlushFileSystem(h.Dir))
}

// AwaitIdle waits up to a second until the broker is nearly idle.
func (h *Host) AwaitIdle() error {
	const interval = 30 * time.Millisecond
	for range time.Second / interval {
		used, err := machine.CPUDuring(h.PIDs(), func() error {
			time.Sleep(interval)
			return nil
		})
		if err != nil || used.Total < interval/10 {
			return err
		}
	}
	return nil
}

// The wait for the removal of files.
const (
	removalLimit = 2 * time.Minute
	removalPoll  = 60 * time.Millisecond
)

// StoredBytes returns the size of the host's files, without the journal files, which are reused.
func (h *Host) StoredBytes() (sum int64) {
	_ = filepath.Walk(h.Dir, func(path string, info fs.FileInfo, err error) error {
		if err == nil && filepath.Ext(path) != ".mmj" { // a file may vanish meanwhile
			sum += info.Size()
		}
		return nil
	})
	return sum
}

// AwaitShrunk waits until the host's files have at most so many bytes and have stopped shrinking.
func (h *Host) AwaitShrunk(ctx context.Context, most int64) error {
	size := h.StoredBytes()
	for began := time.Now(); time.Since(began) < removalLimit; {
		time.Sleep(removalPoll)
		before := size
		size = h.StoredBytes()
		if (size <= most && size >= before) || ctx.Err() != nil {
			return ctx.Err()
		}
	}
	return fmt.Errorf("the files of a deleted topic were not removed within %v", removalLimit)
}
