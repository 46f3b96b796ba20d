package bench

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
)

// use runs fn, whose context ends if the broker exits. Afterward, the broker's background work is given time to end, so
// that it slows no other broker. RocketMQ is suspended between its turns, because it uses CPU time even when idle.
func (h *Host) use(ctx context.Context, fn func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	if h.runs(rocketProgram) {
		h.jvm.Signal(syscall.SIGCONT)
		defer h.jvm.Signal(syscall.SIGSTOP)
	}
	if h.jvm != nil {
		defer context.AfterFunc(h.jvm.Alive(), func() { cancel(context.Cause(h.jvm.Alive())) })()
	}
	for _, d := range h.daemons() {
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
	if h.isMortard() { // removing the files of the turn's topics takes too little CPU time for settle to notice
		if err := h.awaitShrunk(ctx, math.MaxInt64); err != nil {
			return err
		}
	}
	return h.settle()
}

// settle flushes the dirty pages of a Java broker or a model, and waits until the broker is idle.
func (h *Host) settle() error {
	if h.isJava() || h.runs(modelProgram) {
		if err := h.flush(); err != nil {
			return err
		}
	}
	return h.awaitIdle()
}

// flush writes the dirty pages of the host's file systems.
func (h *Host) flush() (err error) {
	for _, disk := range h.disks {
		err = errors.Join(err, flushFileSystem(disk.Dir()))
	}
	return errors.Join(err, flushFileSystem(h.dir))
}

// awaitIdle waits up to a second until the broker is nearly idle.
func (h *Host) awaitIdle() error {
	const interval = 30 * time.Millisecond
	for range time.Second / interval {
		used, err := cpuDuring(h.pids(), func() error {
			time.Sleep(interval)
			return nil
		})
		if err != nil || used.total < interval/10 {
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

// storedBytes returns the size of the host's files, without the journal files, which are reused.
func (h *Host) storedBytes() (sum int64) {
	_ = filepath.Walk(h.dir, func(path string, info fs.FileInfo, err error) error {
		if err == nil && filepath.Ext(path) != ".mmj" { // a file may vanish meanwhile
			sum += info.Size()
		}
		return nil
	})
	return sum
}

// awaitShrunk waits until the host's files have at most so many bytes and have stopped shrinking.
func (h *Host) awaitShrunk(ctx context.Context, most int64) error {
	size := h.storedBytes()
	for began := time.Now(); time.Since(began) < removalLimit; {
		time.Sleep(removalPoll)
		before := size
		size = h.storedBytes()
		if (size <= most && size >= before) || ctx.Err() != nil {
			return ctx.Err()
		}
	}
	return fmt.Errorf("the files of a deleted topic were not removed within %v", removalLimit)
}
