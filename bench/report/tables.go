package report

import (
	"fmt"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/bench/features"
	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/rows"
	"github.com/mortarmq/mortarmq/bench/systems"
	"github.com/mortarmq/mortarmq/internal/benchreport"
)

// eachResult calls fn with the turns of each system in each row, in the order of the tables.
func eachResult(list []*results.Group, fn func(*rows.Row, *results.Group)) {
	for _, r := range rows.All() {
		for _, system := range r.Systems {
			if g := results.Find(list, r.Name, system); g != nil {
				fn(r, g)
			}
		}
	}
}

// splitRows divides results into those of some rows, and the others.
func splitRows(list []*results.Group, names []string) (selected, others []*results.Group) {
	for _, g := range list {
		if slices.Contains(names, g.Row) {
			selected = append(selected, g)
		} else {
			others = append(others, g)
		}
	}
	return selected, others
}

// reportOf has the tables and charts for which a run has results.
func reportOf(list []*results.Group) *benchreport.Report {
	cells, list := splitRows(list, features.Names())
	faults, list := splitFaults(list)
	apps, list := splitRows(list, appRows())
	tail, others := splitRows(list, rows.InSet(rows.TailSet))
	steady, others := splitRows(others, rows.AllSteadyRows())
	lines, steadyResults := latencyLines(others), steadyLines(steady)
	tables := []benchreport.Table{
		throughputTable(list), busiestThreadTable(list), tailTable(latencyLines(tail)), latencyTable(lines),
		otherTable(list), faultTable(faultLines(faults)), failoverTable(apps), idleClientsTable(apps), traceTable(list),
		steadyTable(steadyResults), backgroundTable(steadyResults), queueTable(list), featureTable(cells),
	}
	for _, c := range comparisons {
		tables = append(tables, c.table(list))
	}
	tables = append(tables, linkTables(list)...)
	return &benchreport.Report{Charts: append(benchreport.Charts(pointsOf(lines)), steadyCharts(steadyResults)...),
		Tables: slices.DeleteFunc(tables, func(t benchreport.Table) bool { return len(t.Rows) == 0 })}
}

func throughputTable(list []*results.Group) benchreport.Table {
	const note = "The floor is a minimal durable server: it checksums, writes and flushes the bytes, and responds.\n" +
		"Disk use is the rate of writes as a share of the floor's."
	t := benchreport.Table{Title: "Throughput", Note: note,
		Columns: []string{"Load", "System", "msgs/s", "MB/s", "CPU s/GB", "Disk use", "Limited by"}}
	if advice := shardAdvice(list); advice != "" {
		t.Note += "\n" + advice
	}
	eachResult(list, func(r *rows.Row, g *results.Group) {
		if !r.MeasuresThroughput() {
			return
		}
		median := func(f func(*results.Sample) float64) string { return benchreport.Number(g.Spread(f).Median) }
		use, limit, disk := "-", "-", diskRate(list, r)
		if disk > 0 && r.Job.Kind == load.Publish && !systems.IsPeer(g.System) && g.Samples[0].CPU != nil {
			u := utilizationOf(r, g, disk)
			use, limit = fmt.Sprintf("%.0f%%", 100*u.disk), u.limit(g.System == systems.Floor)
		}
		t.Rows = append(t.Rows,
			[]string{r.Title, r.TitleOf(g.System), median(results.MsgsPerSec), median(results.MBPerSec),
				median(results.CPUPerGB), use, limit})
	})
	return t
}

// shardAdvice recommends the fewest shards that come within a tenth of the best rate. More shards mean more flushes
// for the same small messages, and their number can never be lowered.
func shardAdvice(list []*results.Group) string {
	var counts []string
	var rates []float64
	eachResult(list, func(r *rows.Row, g *results.Group) {
		if r.Name == rows.ShardsRow {
			counts = append(counts, strings.TrimPrefix(g.System, systems.ShardsPrefix))
			rates = append(rates, g.Spread(results.MsgsPerSec).Median)
		}
	})
	if len(rates) < 2 {
		return ""
	}
	enough := slices.IndexFunc(rates, func(rate float64) bool { return rate >= 0.9*slices.Max(rates) })
	return fmt.Sprintf("Recommended here: shards=%s, the fewest that come within 10%% of the best rate.", counts[enough])
}

// otherTable has the rows with figures of their own.
func otherTable(list []*results.Group) benchreport.Table {
	t := benchreport.Table{Title: "Other figures", Columns: []string{"Load", "System", "", "Median"}}
	eachResult(list, func(r *rows.Row, g *results.Group) {
		if r.IsIn(rows.QueuesSet) { // queueTable has them
			return
		}
		for _, f := range r.Figures {
			t.Rows = append(t.Rows,
				[]string{r.Title, r.TitleOf(g.System), f.Name, benchreport.Number(g.Spread(f.Value).Median)})
		}
	})
	return t
}
