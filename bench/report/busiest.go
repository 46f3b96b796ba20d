package report

import (
	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/rows"
	"github.com/mortarmq/mortarmq/internal/benchreport"
)

// shardLimit estimates the MB/s at which one shard would keep the busiest thread running all the time. It is 0 for a
// system without shards. With several, it assumes that the thread served only one of them, which errs on the low side.
func shardLimit(s *results.Sample) float64 {
	if s.Shards == 0 || s.ThreadSecondsPerMillion == 0 {
		return 0
	}
	return 1000 / results.ThreadPerGB(s) / float64(s.Shards)
}

// busiestThreadTable has the rows of throughputTable.
func busiestThreadTable(list []*results.Group) benchreport.Table {
	const note = "The estimate is not measured. It is the rate at which that thread would be fully busy,\n" +
		"if neither the disk, the network nor the other threads set a lower limit."
	t := benchreport.Table{Title: "The busiest thread", Note: note,
		Columns: []string{"Load", "System", "CPU s/GB", "Estimated MB/s of one shard"}}
	eachResult(list, func(r *rows.Row, g *results.Group) {
		if thread := g.Spread(results.ThreadPerGB).Median; r.MeasuresThroughput() && thread > 0 {
			t.Rows = append(t.Rows, []string{r.Title, r.TitleOf(g.System), benchreport.Number(thread),
				benchreport.Number(g.Spread(shardLimit).Median)})
		}
	})
	return t
}
