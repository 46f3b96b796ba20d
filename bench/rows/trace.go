package rows

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/bench/machine"
	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/systems"
)

// traceTurns are enough to meet a stall that hits one turn in six.
const traceTurns = 18

// traceRow is delivery-100000 with a Trace of each turn. The floor shows what the device does without the broker.
func traceRow() *Row {
	return &Row{Name: "trace-100000", Title: "100,000/s, traced", Job: load.Job{Kind: load.Deliver, Rate: 100_000},
		Trial: besideWriter, Systems: []string{systems.Floor, systems.Mortard}, TurnLength: 3 * time.Second / 2,
		DefaultRounds: traceTurns, Extra: true}
}

func besideWriter(ctx context.Context, e *Entrant, s *results.Sample) error {
	s.Trace = &results.Trace{}
	return e.WithJob(ctx, func(job load.Job) error {
		job.Meter = func(timed func() error) error { return recordTrace(ctx, e.Server, s.Trace, timed) }
		return e.MeasureTimedPart(ctx, s, job)
	})
}

// recordTrace watches the journals and the independent writer while fn runs.
func recordTrace(ctx context.Context, h *Server, t *results.Trace, fn func() error) error {
	before, err := h.ReadJournals()
	if err != nil {
		return err
	}
	flushes, err := machine.WithWriter(ctx, h.Dir, fn)
	if err != nil {
		return err
	}
	t.Writer = slices.MaxFunc(flushes, func(a, b machine.WriterFlush) int { return cmp.Compare(a.Took, b.Took) })
	after, err := h.ReadJournals()
	t.MeanFlushSeconds, t.LongestFlushAboveSeconds = after.Flushes.Since(before.Flushes)
	t.MeanPublishSeconds, t.LongestPublishAboveSeconds = after.Publishes.Since(before.Publishes)
	t.NewJournalFiles = after.Files - before.Files
	return err
}
