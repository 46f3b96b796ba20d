package report

import (
	"fmt"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/bench/load"
	"github.com/mortarmq/mortarmq/bench/machine"
	"github.com/mortarmq/mortarmq/bench/results"
	"github.com/mortarmq/mortarmq/bench/rows"
	"github.com/mortarmq/mortarmq/bench/systems"
	"github.com/mortarmq/mortarmq/internal/benchreport"
)

// The remarks that only a pooled latency has, and the notes that explain all remarks.
const (
	pausesNote   = `"pauses" says that the machine's pauses can explain the p99, and gives their share of the time.`
	noisyText    = "noisy"
	noisyNote    = `"noisy" gives the share of the time that the host took, in short pauses or as CPU steal.`
	coldText     = "not warm"
	coldNote     = `"not warm" says that the broker was still getting faster when its warm-up ended.`
	busyDiskNote = `"busy disk" says that a turn began before the disk was quiet.`
	tmpfsNote    = "On tmpfs nothing is durable, so that row shows the software's own latency."
	rawNote      = "Nothing is subtracted from any figure."
)

// latencyLine is the latency of one system in one row, over all its turns.
type latencyLine struct {
	benchreport.Point
	row    *rows.Row
	system string
	turns  int
	// messages is 0 for saved results that have no histograms.
	messages int64
	pauses   machine.Pauses
	steal    steal
	busyDisk bool
	cold     bool
}

// paused reports whether the machine's pauses can explain the line's p99.
func (l *latencyLine) paused() bool { return l.pauses.Explain(l.At(99)) }

// noisePercent returns the share of the time that the host withheld, by the measure that saw more of it.
func (l *latencyLine) noisePercent() float64 { return max(l.pauses.LostPercent(), l.steal.percent()) }

// noisy reports whether the host must have raised the p99, by however little, although no pauses explain it. A host
// that withholds this much CPU time may also delay the virtual disk.
func (l *latencyLine) noisy() bool { return l.noisePercent() >= noisyPercent && !l.paused() }

func (l *latencyLine) remark() string {
	var remarks []string
	if l.Overloaded {
		remarks = append(remarks, results.OverloadedText)
	}
	if l.paused() {
		remarks = append(remarks, fmt.Sprintf("%s %.1f%%", results.PausesText, l.pauses.LostPercent()))
	}
	if l.noisy() {
		remarks = append(remarks, fmt.Sprintf("%s %.1f%%", noisyText, l.noisePercent()))
	}
	if l.cold {
		remarks = append(remarks, coldText)
	}
	if l.busyDisk {
		remarks = append(remarks, results.BusyDiskText)
	}
	return strings.Join(remarks, ", ")
}

func wholeLatency(s *results.Sample) *results.Quantiles { return s.Latency }

// pooledLatency returns the distribution of one latency over the turns that have it.
func pooledLatency(g *results.Group, of func(*results.Sample) *results.Quantiles) (l latencyLine) {
	var turns []*results.Quantiles
	for _, s := range g.Samples {
		if q := of(s); q != nil {
			turns = append(turns, q)
		}
		l.steal.add(s.CPU)
		l.busyDisk = l.busyDisk || s.BusyDisk
		l.cold = l.cold || s.Unsteady
	}
	l.Latency, l.messages = results.Pool(turns)
	l.system, l.turns, l.pauses, l.Overloaded = g.System, len(turns), g.PooledPauses(), g.Overloaded()
	return l
}

func latencyLines(list []*results.Group) (lines []latencyLine) {
	eachResult(list, func(r *rows.Row, g *results.Group) {
		add := func(until string, of func(*results.Sample) *results.Quantiles) {
			l := pooledLatency(g, of)
			l.row, l.Load, l.System, l.Until = r, r.Title, r.TitleOf(g.System), until
			if r.InRateSeries() {
				l.Rate = r.Job.Rate
			}
			if l.turns > 0 {
				lines = append(lines, l)
			}
		}
		if r.Job.Kind == load.Deliver {
			add(benchreport.Publish, func(s *results.Sample) *results.Quantiles { return s.PublishLatency })
			add(benchreport.Delivery, wholeLatency)
		} else if r.MeasuresLatency() {
			add(benchreport.Publish, wholeLatency)
		}
	})
	return lines
}

func pointsOf(lines []latencyLine) (points []benchreport.Point) {
	for _, l := range lines {
		points = append(points, l.Point)
	}
	return points
}

func latencyTable(lines []latencyLine) benchreport.Table {
	t := benchreport.LatencyTable(pointsOf(lines))
	for i, cells := range t.Rows {
		cells[len(cells)-1] = lines[i].remark()
	}
	if slices.ContainsFunc(lines, func(l latencyLine) bool { return l.system == systems.Floor }) {
		t.Note += "\nThe floor overwrites one file, while " + systems.Product + " keeps every message."
	}
	t.Note += "\n" + remarkNotes(lines)
	return t
}

// remarkNotes explains the remarks that the lines have, in whole lines of text.
func remarkNotes(lines []latencyLine) (notes string) {
	if slices.ContainsFunc(lines, func(l latencyLine) bool { return l.system == systems.Tmpfs }) {
		notes += tmpfsNote + "\n"
	}
	if slices.ContainsFunc(lines, func(l latencyLine) bool { return l.paused() }) {
		notes += pausesNote + "\n" + rawNote + "\n"
	}
	if slices.ContainsFunc(lines, func(l latencyLine) bool { return l.noisy() }) {
		notes += noisyNote + "\n"
	}
	if slices.ContainsFunc(lines, func(l latencyLine) bool { return l.cold }) {
		notes += coldNote + "\n"
	}
	if slices.ContainsFunc(lines, func(l latencyLine) bool { return l.busyDisk }) {
		notes += busyDiskNote + "\n"
	}
	return notes
}

// noisyPercent is the share of the time from which the host delays enough messages to reach the p99.
const noisyPercent = 1

// minStolenSeconds is five ticks of /proc/stat.
const minStolenSeconds = 0.05

// steal is the CPU time that the machine wanted, and the part of it that the host gave to others, in seconds. It covers
// every CPU and the shortest delays, both of which the probe misses.
type steal struct{ wanted, stolen float64 }

// add counts a turn, if its CPU time is known.
func (s *steal) add(c *results.CPUSplit) {
	if c != nil {
		s.wanted += c.Sum() - c.Idle
		s.stolen += c.Stolen
	}
}

// percent returns the stolen share. The kernel counts in ticks, so a few of them mean nothing.
func (s *steal) percent() float64 {
	if s.stolen < minStolenSeconds {
		return 0
	}
	return 100 * s.stolen / s.wanted
}
