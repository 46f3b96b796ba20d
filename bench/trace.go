package bench

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/bench/internal/load"
)

// traceTurns are enough to meet a stall that hits one turn in six.
const traceTurns = 18

// traceRow is delivery-100000 with a Trace of each turn. The floor shows what the device does without the broker.
func traceRow() *row {
	return &row{name: "trace-100000", title: "100,000/s, traced", job: load.Job{Kind: load.Deliver, Rate: 100_000},
		trial: besideWriter, systems: []string{floorName, mortardName}, turnLength: 3 * time.Second / 2,
		defaultRounds: traceTurns, extra: true}
}

func besideWriter(ctx context.Context, e *entrant, s *Sample) error {
	s.Trace = &Trace{}
	return e.withJob(ctx, func(job load.Job) error {
		job.Meter = func(timed func() error) error { return recordTrace(ctx, e.host, s.Trace, timed) }
		return e.measureTimedPart(ctx, s, job)
	})
}

// recordTrace watches the journals and the independent writer while fn runs.
func recordTrace(ctx context.Context, h *server, t *Trace, fn func() error) error {
	before, err := h.readJournals()
	if err != nil {
		return err
	}
	flushes, err := withWriter(ctx, h.dir, fn)
	if err != nil {
		return err
	}
	t.Writer = slices.MaxFunc(flushes, func(a, b WriterFlush) int { return cmp.Compare(a.Took, b.Took) })
	after, err := h.readJournals()
	t.MeanFlushSeconds, t.LongestFlushAboveSeconds = after.flushes.since(before.flushes)
	t.MeanPublishSeconds, t.LongestPublishAboveSeconds = after.publishes.since(before.publishes)
	t.NewJournalFiles = after.files - before.files
	return err
}
