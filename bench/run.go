package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/gofrs/flock"

	"github.com/mortarmq/mortarmq/bench/host"
	"github.com/mortarmq/mortarmq/bench/internal/child"
	"github.com/mortarmq/mortarmq/bench/machine"
	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/rows"
)

// LockPath is locked during a run, so that two runs on one machine follow one another.
const LockPath = "/tmp/mortarmq-bench.lock"

// pollInterval separates the checks of the lock and of the free space.
const pollInterval = 100 * time.Millisecond

// ServeAsChild does the work of this process and exits, if Run has started it as the floor, a probe or a bulk client.
// A program that calls Run must call it first.
func ServeAsChild() {
	child.Main(map[string]func(string) error{
		host.FloorRole:         host.ServeFloor,
		host.EmptyRole:         host.ServeEmpty,
		machine.PauseProbeRole: machine.RunPauseProbe,
		machine.WriterRole:     machine.RunWriter,
		rows.BulkRole:          rows.RunBulkClient,
	})
}

// Run measures everything that cfg asks for and returns the samples in the order in which they were taken. Progress
// goes to log. It holds the machine's benchmark lock meanwhile.
func Run(ctx context.Context, cfg *Config, log io.Writer) ([]results.Sample, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	if err := cfg.checkRequired(); err != nil {
		return nil, err
	}
	unlock, err := lock(ctx, cfg.lockPath, log)
	if err != nil {
		return nil, err
	}
	defer unlock()
	dir, err := os.MkdirTemp(cfg.Dir, "mortarmq-bench-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	ctx, stop := watchFreeSpace(ctx, cfg.Dir, machine.FreeBytes)
	defer stop()
	machine.PreciseTimers()
	a := newArena(cfg, dir, log)
	samples, err := a.run(ctx)
	if ctx.Err() != nil { // any other error may be its consequence
		err = context.Cause(ctx)
	}
	return samples, errors.Join(err, a.profiles.WriteSummary(cfg.Mortard))
}

// reserveBytes is the free space at which a run ends. A broker on a full disk would make its clients wait.
const reserveBytes = 512 << 20

// watchFreeSpace returns a context that ends, with that as its cause, when dir's file system is nearly full.
func watchFreeSpace(ctx context.Context, dir string, free func(string) (int64, error)) (context.Context, func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	check := func() {
		if n, err := free(dir); err == nil && n < reserveBytes {
			cancel(fmt.Errorf("the disk is nearly full: %s had %d MiB left; "+
				"free about 10 GB, or choose another directory with DIR= or --dir", dir, n>>20))
		}
	}
	check()
	go func() {
		for ctx.Err() == nil {
			time.Sleep(pollInterval)
			check()
		}
	}()
	return ctx, func() { cancel(nil) }
}

// lock waits for the exclusive lock on path; the file stays.
func lock(ctx context.Context, path string, log io.Writer) (unlock func(), err error) {
	l := flock.New(path, flock.SetPermissions(0o666))
	locked, err := l.TryLock()
	if err == nil && !locked {
		fmt.Fprintf(log, "another benchmark holds %s: waiting\n", path)
		_, err = l.TryLockContext(ctx, pollInterval)
	}
	if err != nil {
		return nil, fmt.Errorf("lock %s: %w", path, err)
	}
	return func() { _ = l.Unlock() }, nil
}
