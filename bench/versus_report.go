package bench

import (
	"fmt"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/bench/internal/load"
	"github.com/mortarmq/mortarmq/internal/benchreport"
)

// eachResult calls fn with the turns of each system in each row, in the order of the tables.
func eachResult(list []*group, fn func(*row, *group)) {
	for _, r := range versusRows() {
		for _, system := range r.systems {
			if g := find(list, r.name, system); g != nil {
				fn(r, g)
			}
		}
	}
}

// splitRows divides results into those of some rows, and the others.
func splitRows(list []*group, names []string) (selected, others []*group) {
	for _, g := range list {
		if slices.Contains(names, g.row) {
			selected = append(selected, g)
		} else {
			others = append(others, g)
		}
	}
	return selected, others
}

// versusReport has the tables and charts for which a run has results.
func versusReport(list []*group) *benchreport.Report {
	faults, list := splitFaults(list)
	apps, list := splitRows(list, appRows())
	tail, others := splitRows(list, RowsIn(tailSet))
	steady, others := splitRows(others, allSteadyRows())
	lines, steadyResults := latencyLines(others), steadyLines(steady)
	tables := []benchreport.Table{
		throughputTable(list), busiestThreadTable(list), tailTable(latencyLines(tail)), latencyTable(lines),
		otherTable(list), faultTable(faultLines(faults)), failoverTable(apps), idleClientsTable(apps), traceTable(list),
		steadyTable(steadyResults), backgroundTable(steadyResults),
	}
	for _, c := range comparisons {
		tables = append(tables, c.table(list))
	}
	tables = append(tables, linkTables(list)...)
	return &benchreport.Report{Charts: append(benchreport.Charts(pointsOf(lines)), steadyCharts(steadyResults)...),
		Tables: slices.DeleteFunc(tables, func(t benchreport.Table) bool { return len(t.Rows) == 0 })}
}

func throughputTable(list []*group) benchreport.Table {
	const note = "The floor is a minimal durable server: it checksums, writes and flushes the bytes, and responds.\n" +
		"Disk use is the rate of writes as a share of the floor's."
	t := benchreport.Table{Title: "Throughput", Note: note,
		Columns: []string{"Load", "System", "msgs/s", "MB/s", "CPU s/GB", "Disk use", "Limited by"}}
	if advice := shardAdvice(list); advice != "" {
		t.Note += "\n" + advice
	}
	eachResult(list, func(r *row, g *group) {
		if !r.measuresThroughput() {
			return
		}
		median := func(f func(*Sample) float64) string { return benchreport.Number(g.spread(f).median) }
		use, limit, disk := "-", "-", diskRate(list, r)
		if disk > 0 && r.job.Kind == load.Publish && !isPeer(g.system) && g.samples[0].CPU != nil {
			u := utilizationOf(r, g, disk)
			use, limit = fmt.Sprintf("%.0f%%", 100*u.disk), u.limit(g.system == floorName)
		}
		t.Rows = append(t.Rows,
			[]string{r.title, r.titleOf(g.system), median(msgsPerSec), median(mbPerSec), median(cpuPerGB), use, limit})
	})
	return t
}

// shardAdvice recommends the fewest shards that come within a tenth of the best rate. More shards mean more flushes
// for the same small messages, and their number can never be lowered.
func shardAdvice(list []*group) string {
	var counts []string
	var rates []float64
	eachResult(list, func(r *row, g *group) {
		if r.name == shardsRow {
			counts = append(counts, strings.TrimPrefix(g.system, shardsPrefix))
			rates = append(rates, g.spread(msgsPerSec).median)
		}
	})
	if len(rates) < 2 {
		return ""
	}
	enough := slices.IndexFunc(rates, func(rate float64) bool { return rate >= 0.9*slices.Max(rates) })
	return fmt.Sprintf("Recommended here: shards=%s, the fewest that come within 10%% of the best rate.", counts[enough])
}

// otherTable has the rows with figures of their own.
func otherTable(list []*group) benchreport.Table {
	t := benchreport.Table{Title: "Other figures", Columns: []string{"Load", "System", "", "Median"}}
	eachResult(list, func(r *row, g *group) {
		for _, f := range r.figures {
			t.Rows = append(t.Rows,
				[]string{r.title, r.titleOf(g.system), f.name, benchreport.Number(g.spread(f.value).median)})
		}
	})
	return t
}
