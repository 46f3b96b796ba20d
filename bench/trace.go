package bench

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/bench/internal/load"
	"github.com/mortarmq/mortarmq/internal/benchreport"
)

const (
	// traceTurns are enough to meet a stall that hits one turn in six.
	traceTurns = 18
	// slowLatency is the least latency of a slow message.
	slowLatency = 50 * time.Millisecond

	traceNote = "Slow: when the first and the last message were due that took 50 ms or more. " +
		"At: since the turn began.\n" +
		"Flush: the mean of the journal's flushes, and a bound that the longest exceeded.\n" +
		"Broker: the same for the time from reading a publish request to its OK.\n" +
		"Files: new journal files. Store: the MB of writeback and new files. GC: the broker's collections.\n" +
		"Writer: the longest flush of another process, and the MB that the device moved during it."
)

// Trace says what else happened in a turn, for finding the cause of a high p99.
type Trace struct {
	// Began is when the first message was due. The slowest message was due SlowestAt later, and the slow ones between
	// SlowFrom and SlowUntil.
	Began                          time.Time
	SlowestAt, SlowFrom, SlowUntil time.Duration
	SlowMessages                   int
	// The journal's longest flush took more than LongestFlushAboveSeconds.
	MeanFlushSeconds, LongestFlushAboveSeconds float64
	NewJournalFiles                            int
	// The slowest publish request spent more than LongestPublishAboveSeconds in the broker.
	MeanPublishSeconds, LongestPublishAboveSeconds float64
	// Writer is the longest flush of the independent writer.
	Writer WriterFlush
}

// traceRow is delivery-100000 with a Trace of each turn. The floor shows what the device does without the broker.
func traceRow() *row {
	return &row{name: "trace-100000", title: "100,000/s, traced", job: load.Job{Kind: load.Deliver, Rate: 100_000},
		trial: besideWriter, systems: []string{floorName, mortardName}, turnLength: 3 * time.Second / 2,
		defaultRounds: traceTurns, extra: true}
}

func besideWriter(ctx context.Context, e *entrant, s *Sample) error {
	s.Trace = &Trace{}
	return e.withJob(ctx, func(job load.Job) error {
		job.Meter = func(timed func() error) error { return s.Trace.record(ctx, e.host, timed) }
		return e.measureTimedPart(ctx, s, job)
	})
}

// record watches the journals and the independent writer while fn runs.
func (t *Trace) record(ctx context.Context, h *host, fn func() error) error {
	before, err := readJournals(h)
	if err != nil {
		return err
	}
	flushes, err := withWriter(ctx, h, fn)
	if err != nil {
		return err
	}
	t.Writer = slices.MaxFunc(flushes, func(a, b WriterFlush) int { return cmp.Compare(a.Took, b.Took) })
	after, err := readJournals(h)
	t.MeanFlushSeconds, t.LongestFlushAboveSeconds = after.flushes.since(before.flushes)
	t.MeanPublishSeconds, t.LongestPublishAboveSeconds = after.publishes.since(before.publishes)
	t.NewJournalFiles = after.files - before.files
	return err
}

// locateSlowMessages takes the messages to have completed in the order in which they were due, which is nearly so.
func (t *Trace) locateSlowMessages(res load.Result, rate float64) {
	due := func(n int) time.Duration { return time.Duration(float64(n) / rate * float64(time.Second)) }
	t.Began = res.Began
	t.SlowestAt = due(slices.Index(res.Timeline, slices.Max(res.Timeline)))
	for n, latency := range res.Timeline {
		if latency < slowLatency {
			continue
		}
		if t.SlowMessages == 0 {
			t.SlowFrom = due(n)
		}
		t.SlowUntil = due(n)
		t.SlowMessages++
	}
}

func traceTable(list []*group) benchreport.Table {
	table := benchreport.Table{Title: "Traced turns, in ms", Note: traceNote, Columns: []string{"System", "Turn",
		"p99", "Max", "at", "Slow", "Flush", "over", "Broker", "over", "Files", "Store", "GC", "Writer", "at", "MB"}}
	eachResult(list, func(r *row, g *group) {
		for _, s := range g.samples {
			if s.Trace != nil {
				table.Rows = append(table.Rows, traceCells(r, s))
			}
		}
	})
	return table
}

func traceCells(r *row, s *Sample) []string {
	t, number := s.Trace, benchreport.Number
	offset := func(d time.Duration) string { return fmt.Sprint(d.Milliseconds()) }
	total := func(counter string) float64 { return s.PerMessage[counter] * float64(s.Messages) }
	slow := "-"
	if t.SlowMessages > 0 {
		slow = offset(t.SlowFrom) + "-" + offset(t.SlowUntil)
	}
	return []string{
		r.titleOf(s.System), fmt.Sprint(s.Round),
		number(s.Latency.P99 / 1e3), number(s.Latency.Max / 1e3), offset(t.SlowestAt), slow,
		number(t.MeanFlushSeconds * 1e3), number(t.LongestFlushAboveSeconds * 1e3),
		number(t.MeanPublishSeconds * 1e3), number(t.LongestPublishAboveSeconds * 1e3),
		fmt.Sprint(t.NewJournalFiles), number(total(segmentBytesName) / 1e6), benchreport.Count(total(collectionsName)),
		number(t.Writer.Took.Seconds() * 1e3), offset(t.Writer.Began.Sub(t.Began)),
		number(float64(t.Writer.DeviceBytes) / 1e6),
	}
}
