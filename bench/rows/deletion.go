package rows

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/bench/results"
)

const (
	deletionTurn = 3 * time.Second
	// deletedBacklogs is the size of the deleted topic in units of Settings.BacklogBytes: 3 GiB by default.
	deletedBacklogs = 4
	// RemovalKey names, in Sample.Values, the time from the deletion of a topic until its files are gone.
	RemovalKey = "removal_seconds"
	// removalSlackBytes allows for the quiet topic and the delivery ledger, which grow meanwhile.
	removalSlackBytes = 64 << 20
)

// besideDeletion runs the row's job while a large topic is deleted. Latency covers a fixed time, so that brokers that
// remove files at different speeds have the same number of samples. The turn lasts until the files are gone.
func besideDeletion(ctx context.Context, e *Entrant, s *results.Sample) error {
	bytes := deletedBacklogs * e.Settings.BacklogBytes
	if err := e.needSpace(bytes); err != nil {
		return err
	}
	remaining := e.Server.StoredBytes() + removalSlackBytes
	stored, err := e.newJob(ctx)
	if err != nil {
		return err
	}
	if err := e.fill(ctx, &stored, bytes, 0); err != nil {
		return err
	}
	time.Sleep(writebackDelay)
	if err := e.Server.Flush(); err != nil {
		return err
	}
	var deletion errgroup.Group
	var took time.Duration
	err = e.WithJob(ctx, func(quiet load.Job) error {
		quiet.Meter = func(timed func() error) error {
			deletion.Go(func() error {
				time.Sleep(quiet.LeadIn) // by then the timed messages have begun
				began := time.Now()
				defer func() { took = time.Since(began) }()
				if err := e.Remove(ctx, stored.Topic); err != nil {
					return err
				}
				return e.Server.AwaitShrunk(ctx, remaining)
			})
			return timed()
		}
		return e.MeasureTimedPart(ctx, s, quiet)
	})
	if err := errors.Join(err, deletion.Wait()); err != nil {
		return err
	}
	s.Values[RemovalKey] = took.Seconds()
	s.CPUSecondsPerMillion = 0 // most of it belongs to the deletion
	return nil
}
