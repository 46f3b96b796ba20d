package bench

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/mortarmq/mortarmq/bench/internal/load"
)

const (
	deletionRow  = "beside-deletion"
	deletionTurn = 3 * time.Second
	// deletedBacklogs is the size of the deleted topic in units of VersusConfig.BacklogBytes: 3 GiB by default.
	deletedBacklogs = 4
	// removalKey names, in Sample.Values, the time from the deletion of a topic until its files are gone.
	removalKey   = "removal_seconds"
	removalLimit = 2 * time.Minute
	removalPoll  = 60 * time.Millisecond
	// removalSlackBytes allows for the quiet topic and the delivery ledger, which grow meanwhile.
	removalSlackBytes = 64 << 20
)

// besideDeletion runs the row's job while a large topic is deleted. Latency covers a fixed time, so that brokers that
// remove files at different speeds have the same number of samples. The turn lasts until the files are gone.
func besideDeletion(ctx context.Context, e *entrant, s *Sample) error {
	bytes := deletedBacklogs * e.r.cfg.Versus.BacklogBytes
	if err := e.needSpace(bytes); err != nil {
		return err
	}
	remaining := e.host.storedBytes() + removalSlackBytes
	stored, err := e.newJob(ctx)
	if err != nil {
		return err
	}
	if err := e.fill(ctx, &stored, bytes, 0); err != nil {
		return err
	}
	time.Sleep(writebackDelay)
	if err := e.host.flush(); err != nil {
		return err
	}
	var deletion errgroup.Group
	var took time.Duration
	err = e.withJob(ctx, func(quiet load.Job) error {
		quiet.Meter = func(timed func() error) error {
			deletion.Go(func() error {
				time.Sleep(quiet.LeadIn) // by then the timed messages have begun
				began := time.Now()
				defer func() { took = time.Since(began) }()
				if err := e.remove(ctx, stored.Topic); err != nil {
					return err
				}
				return e.host.awaitShrunk(ctx, remaining)
			})
			return timed()
		}
		return e.measureTimedPart(ctx, s, quiet)
	})
	if err := errors.Join(err, deletion.Wait()); err != nil {
		return err
	}
	s.Values[removalKey] = took.Seconds()
	s.CPUSecondsPerMillion = 0 // most of it belongs to the deletion
	return nil
}

// storedBytes returns the size of the host's files, without the journal files, which are reused.
func (h *host) storedBytes() (sum int64) {
	_ = filepath.Walk(h.dir, func(path string, info fs.FileInfo, err error) error {
		if err == nil && filepath.Ext(path) != ".mmj" { // a file may vanish meanwhile
			sum += info.Size()
		}
		return nil
	})
	return sum
}

// awaitShrunk waits until the host's files have at most so many bytes and have stopped shrinking.
func (h *host) awaitShrunk(ctx context.Context, most int64) error {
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
