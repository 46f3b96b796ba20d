package report

import (
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/bench/host"
	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/rows"
	"github.com/mortarmq/mortarmq/internal/benchreport"
)

const traceNote = "Slow: when the first and the last message were due that took 50 ms or more. " +
	"At: since the turn began.\n" +
	"Flush: the mean of the journal's flushes, and a bound that the longest exceeded.\n" +
	"Broker: the same for the time from reading a publish request to its OK.\n" +
	"Files: new journal files. Store: the MB of writeback and new files. GC: the broker's collections.\n" +
	"Writer: the longest flush of another process, and the MB that the device moved during it."

func traceTable(list []*results.Group) benchreport.Table {
	table := benchreport.Table{Title: "Traced turns, in ms", Note: traceNote, Columns: []string{"System", "Turn",
		"p99", "Max", "at", "Slow", "Flush", "over", "Broker", "over", "Files", "Store", "GC", "Writer", "at", "MB"}}
	eachResult(list, func(r *rows.Row, g *results.Group) {
		for _, s := range g.Samples {
			if s.Trace != nil {
				table.Rows = append(table.Rows, traceCells(r, s))
			}
		}
	})
	return table
}

func traceCells(r *rows.Row, s *results.Sample) []string {
	t, number := s.Trace, benchreport.Number
	offset := func(d time.Duration) string { return fmt.Sprint(d.Milliseconds()) }
	total := func(counter string) float64 { return s.PerMessage[counter] * float64(s.Messages) }
	slow := "-"
	if t.SlowMessages > 0 {
		slow = offset(t.SlowFrom) + "-" + offset(t.SlowUntil)
	}
	return []string{
		r.TitleOf(s.System), fmt.Sprint(s.Round),
		number(s.Latency.P99 / 1e3), number(s.Latency.Max / 1e3), offset(t.SlowestAt), slow,
		number(t.MeanFlushSeconds * 1e3), number(t.LongestFlushAboveSeconds * 1e3),
		number(t.MeanPublishSeconds * 1e3), number(t.LongestPublishAboveSeconds * 1e3),
		fmt.Sprint(t.NewJournalFiles), number(total(host.SegmentBytesName) / 1e6),
		benchreport.Count(total(host.CollectionsName)),
		number(t.Writer.Took.Seconds() * 1e3), offset(t.Writer.Began.Sub(t.Began)),
		number(float64(t.Writer.DeviceBytes) / 1e6),
	}
}
