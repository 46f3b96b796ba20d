package report

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/bench/features"
	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/rows"
	"github.com/mortarmq/mortarmq/internal/benchreport"
)

const gapNote = "The gap says how many times as fast the floor is, with the 95% confidence interval of that ratio."

// featureLine is a line of the table of features. One that has no gap sorts as the widest.
type featureLine struct {
	gap   float64
	cells []string
}

// featureTable has the measured cells, the widest gap first.
func featureTable(list []*results.Group) benchreport.Table {
	t := benchreport.Table{Title: "Features", Note: gapNote + "\nCPU is the server's time for each item.",
		Columns: []string{"feature/interface/variation", "gap", "result", "floor", "unit", "CPU µs", "the floor is"}}
	hasBase := slices.ContainsFunc(list, func(g *results.Group) bool { return g.System == features.BaseSide })
	if hasBase {
		t.Columns = append(t.Columns, "times as fast as the base")
	}
	var lines []featureLine
	for _, c := range features.All() {
		side := func(name string) *results.Group {
			return cmp.Or(results.Find(list, c.Name(), name), &results.Group{})
		}
		work, floor := side(features.WorkSide), side(features.FloorSide)
		if len(work.Samples)+len(floor.Samples) == 0 {
			continue
		}
		gap, text := speedup(floor, work, c.Figure)
		line := featureLine{gap, []string{c.Name(), text, median(work, c.Figure.Value), median(floor, c.Figure.Value),
			c.Figure.Name, median(work, results.CPU), c.Floor.Via}}
		if hasBase {
			_, text := speedup(work, side(features.BaseSide), c.Figure)
			line.cells = append(line.cells, text)
		}
		lines = append(lines, line)
		for _, g := range []*results.Group{work, floor} {
			if reason, _, _ := strings.Cut(failureOf(g), "\n"); reason != "" {
				t.Note += "\n" + c.Name() + ", " + g.System + ": " + reason
			}
		}
	}
	slices.SortStableFunc(lines, func(a, b featureLine) int { return cmp.Compare(b.gap, a.gap) })
	for _, line := range lines {
		t.Rows = append(t.Rows, line.cells)
	}
	return t
}

// headlineCells are those that the manual shows.
var headlineCells = []string{
	"publish/http/64-callers", "publish/http/1-caller", "publish/http-raw/256k", "publish/http/256k",
	"publish/rocketmq/64-callers", "jobs/http-ack/64-workers", "jobs/share/64-workers", "jobs/go/1-worker",
	"latency/share/100b", "latency/http/100b", "latency/rocketmq/100b", "backlog/share/256k",
}

// featureSections returns the table of the headline cells, if the run has some.
func featureSections(env *results.Environment, list []*results.Group) []pageSection {
	list, _ = splitRows(list, headlineCells)
	if len(list) == 0 {
		return nil
	}
	t := withoutColumns(featureTable(list), "CPU µs")
	t.Note = gapNote
	section := pageSection{name: features.Set, text: t.Markdown() + "\n" + machineSection(env)}
	for _, name := range headlineCells {
		g := results.Find(list, name, features.WorkSide)
		if g == nil || len(g.Samples) < rows.LeastPairs || failureOf(g) != "" {
			section.refusal = fmt.Errorf("%s lacks %d turns: run all of ROWS=%s", name, rows.LeastPairs, features.Set)
		}
	}
	return []pageSection{section}
}

// failureOf returns why a side ended early, if it did.
func failureOf(g *results.Group) string {
	if len(g.Samples) == 0 {
		return ""
	}
	return g.Samples[len(g.Samples)-1].Failure
}

func median(g *results.Group, figure func(*results.Sample) float64) string {
	if failureOf(g) != "" {
		return results.Num(0)
	}
	return results.Num(g.Spread(figure).Median)
}

// speedup returns how many times as fast a was as b in the same rounds, and that as text. Too few rounds give no
// interval.
func speedup(a, b *results.Group, f rows.Figure) (float64, string) {
	switch failure := cmp.Or(failureOf(a), failureOf(b)); {
	case strings.HasPrefix(failure, rows.ErrSkipped.Error()):
		return math.Inf(1), "skipped"
	case failure != "" || len(a.Samples) == 0 || len(b.Samples) == 0:
		return math.Inf(1), "failed"
	}
	if f.Good == rows.Lower {
		a, b = b, a
	}
	var pairs [][2]float64
	for i := range min(len(a.Samples), len(b.Samples)) {
		pairs = append(pairs, [2]float64{f.Value(a.Samples[i]), f.Value(b.Samples[i])})
	}
	if r, ok := comparePairs(pairs); ok {
		return r.ratio, r.String()
	}
	ratio := a.Spread(f.Value).Median / b.Spread(f.Value).Median
	return ratio, results.Num(ratio)
}
