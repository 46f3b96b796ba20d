package report

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/rows"
)

// leastDeletedShare is the part of the expired bytes that a published turn of steady-deletion must have deleted.
const leastDeletedShare = 0.9

// updateSteadyPage fills the steady sections with all lines of several runs. Ratios stay within a run.
func updateSteadyPage(path string, runs []Results) error {
	var lines []steadyLine
	var envs []*results.Environment
	for i, run := range runs {
		for _, earlier := range runs[:i] {
			if err := checkRunsOfOneCommit(earlier, run); err != nil {
				return err
			}
			if a, b := earlier.Env, run.Env; a.CPU != b.CPU || a.CPUs != b.CPUs || a.Kernel != b.Kernel {
				return fmt.Errorf("the runs of %v and %v are from different machines", a.Time, b.Time)
			}
		}
		lines, envs = append(lines, steadyLines(results.Groups(run.Samples))...), append(envs, run.Env)
	}
	sortSteadyLines(lines)
	return writeSections(path, steadySections(lines, envs...))
}

// steadySections returns the latencies with the first chart, the background work with the other charts, and the
// README's lines.
func steadySections(lines []steadyLine, envs ...*results.Environment) []pageSection {
	if len(lines) == 0 {
		return nil
	}
	var refusal error
	for _, l := range lines {
		refusal = cmp.Or(refusal, l.checkPublishable())
	}
	latency, work, charts := steadyTable(lines), backgroundTable(lines), steadyCharts(lines)
	if !slices.ContainsFunc(lines, func(l steadyLine) bool { return l.remark() != "" }) {
		latency = withoutColumns(latency, "")
	}
	machine := machineSection(envs[0], envs[1:]...)
	sections := []pageSection{
		{name: "steady", charts: charts[:1], refusal: refusal,
			text: latency.Markdown() + "\nTimes are in ms. " + latency.Note + "\n" + machine},
		{name: "steady-work", charts: charts[1:], refusal: refusal, text: work.Markdown() + "\n" + work.Note},
	}
	if text := readmeSteadyLines(lines); text != "" {
		readme := readmePart(envs[0], readmeSteadyPrefix, text)
		readme.refusal = refusal
		sections = append(sections, readme)
	}
	return sections
}

// checkPublishable returns an error if the line is not what its row promises.
func (l *steadyLine) checkPublishable() error {
	switch o := l.turn.Steady; {
	case time.Duration(len(o.Seconds))*time.Second < rows.SteadyTurn:
		return fmt.Errorf("%s ran for only %d s in the row %s: repeat the run without --quick and --duration",
			l.system, len(o.Seconds), l.row.Name)
	case l.probed():
		return fmt.Errorf("%s ran beside the flush probe in the row %s: repeat the run without --flush-probe",
			l.system, l.row.Name)
	case float64(o.DeletedBytes) < leastDeletedShare*float64(o.ExpiredBytes):
		return fmt.Errorf("%s deleted only %d of %d MB in the row %s: repeat the run with a longer --duration",
			l.system, o.DeletedBytes/1e6, o.ExpiredBytes/1e6, l.row.Name)
	default:
		return nil
	}
}
