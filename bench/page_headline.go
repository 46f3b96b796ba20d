package bench

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"github.com/mortarmq/mortarmq/internal/benchreport"
)

// headlineKafkas are the systems that HeadlineRows compare with.
var headlineKafkas = []struct{ system, column, phrase string }{
	{kafkaFlushSystem, "Kafka, flushing", "a flushing Kafka"},
	{kafkaSystem, "Kafka, not flushing", "a Kafka that does not flush"},
}

// headline has the results of HeadlineRows.
type headline struct {
	rows    []*row
	results []*group
}

// headlineSections returns the README's table, the leads and losses in words, and the ratios on which those rest.
func headlineSections(env *Environment, list []*group) []pageSection {
	if len(list) == 0 {
		return nil
	}
	h := headline{[]*row{headlineSteadyRow(), headlineStallRow()}, list}
	sections := []pageSection{{name: "headline"}, {name: "headline-leads"}, {name: "headline-losses"},
		{name: "headline-ratios"}}
	if err := h.checkWhole(); err != nil {
		for i := range sections {
			sections[i].refusal = err
		}
		return sections
	}
	sections[0].text = h.table().Markdown() + "\n" + h.machineSentence(env)
	sections[1].text = cmp.Or(h.claims(better, "lower"), "- No lead over Kafka's latency showed in both runs.\n")
	sections[2].text = cmp.Or(h.claims(worse, "higher"), "- Neither run showed a higher latency than Kafka's.\n")
	sections[3].text = h.ratios().Markdown() + "\n" + machineSection(env)
	return sections
}

func (h headline) result(r *row, system string) *group {
	return find(h.results, Versus, r.name, system, 0)
}

func (h headline) checkWhole() error {
	for _, r := range h.rows {
		for _, system := range headlineSystems {
			g := h.result(r, system)
			if g == nil {
				return fmt.Errorf("%s has no result in the row %s: use ROWS=headline PEERS=kafka, as root", system, r.name)
			}
			if g.repeat == nil {
				return errors.New("it needs two runs: repeat the run, and pass both results")
			}
			lines := []latencyLine{g.pooledLatency(wholeLatency), g.repeat.pooledLatency(wholeLatency)}
			lines[0].row, lines[1].row = r, r
			if err := requireExtent(lines, headlineTurns, headlineTurns*int64(r.job.Messages(r.turnLength))); err != nil {
				return err
			}
		}
	}
	return nil
}

func (h headline) table() benchreport.Table {
	t := benchreport.Table{Columns: []string{"Producer to consumer: p50 / p99, ms", product + ", flushing"}}
	for _, kafka := range headlineKafkas {
		t.Columns = append(t.Columns, kafka.column)
	}
	for _, r := range h.rows {
		cells := []string{r.title}
		for _, system := range headlineSystems {
			l := h.result(r, system).pooledLatency(wholeLatency)
			cells = append(cells, benchreport.Number(l.At(50)/1e3)+" / "+benchreport.Number(l.At(99)/1e3))
		}
		t.Rows = append(t.Rows, cells)
	}
	return t
}

// machineSentence takes the place of the table's remarks, so it also admits a handicap of Kafka.
func (h headline) machineSentence(env *Environment) string {
	var noise float64
	var handicap string
	for _, g := range h.results {
		l := g.pooledLatency(wholeLatency)
		noise = max(noise, l.noisePercent())
		if isJavaBroker(g.system) && (l.cold || l.Overloaded) {
			handicap = ",\nand where Kafka was overloaded or still warming up in some turns"
		}
	}
	return fmt.Sprintf("This is the less favorable of two runs with franz-go and 1 KiB, on a machine with %d CPUs "+
		"that lost up to\n%.1f%% of its time to pauses or CPU steal%s.\n", env.CPUs, noise, handicap)
}

// headlineVerdict compares one percentile of one row with one Kafka, in both runs.
type headlineVerdict struct {
	percentile, verdict string
	published, repeated pairedRatio
}

// judge returns the verdicts on the p50 and the p99. A lead needs both runs, and a loss only one. Since a lead must
// repeat, mere noise does not void it, but pauses that can explain Kafka's p99 do.
func (h headline) judge(r *row, kafka string) (verdicts []headlineVerdict) {
	ours, theirs := h.result(r, franzSystem), h.result(r, kafka)
	for _, f := range []figure{{"p50", p50, lower}, {"p99", p99, lower}} {
		inRun := func(ours, theirs *group) (pairedRatio, string) {
			ratio, _ := f.compare(ours, theirs) // checkWhole has counted the turns
			verdict := qualify(ratio.verdict(lower), ours, theirs)
			if line := theirs.pooledLatency(wholeLatency); verdict == better && f.name == "p99" && line.paused() {
				verdict = pausesText
			}
			return ratio, verdict
		}
		published, first := inRun(ours, theirs)
		repeated, second := inRun(ours.repeat, theirs.repeat)
		verdict := first
		if second == worse {
			verdict = worse
		} else if first == better && second != better {
			verdict = unrepeatedText
		}
		verdicts = append(verdicts, headlineVerdict{f.name, verdict, published, repeated})
	}
	return verdicts
}

// claims returns a list item for each Kafka against which some percentile has the verdict.
func (h headline) claims(verdict, adjective string) (text string) {
	for _, kafka := range headlineKafkas {
		var parts []string
		for _, r := range h.rows {
			var percentiles []string
			for _, v := range h.judge(r, kafka.system) {
				if v.verdict == verdict {
					percentiles = append(percentiles, v.percentile)
				}
			}
			condition := " under a steady load"
			if r.fault != nil {
				condition = " while a disk stalls"
			}
			if len(percentiles) > 0 {
				parts = append(parts, strings.Join(percentiles, " and ")+condition)
			}
		}
		if len(parts) > 0 {
			text += fmt.Sprintf("- Latency is %s than that of %s:\n  %s.\n", adjective, kafka.phrase, strings.Join(parts, "; "))
		}
	}
	return text
}

func (h headline) ratios() benchreport.Table {
	t := benchreport.Table{Columns: []string{"Load", "Against", "", "Published run (95%)", "Other run (95%)", ""}}
	for _, r := range h.rows {
		for _, kafka := range headlineKafkas {
			for _, v := range h.judge(r, kafka.system) {
				t.Rows = append(t.Rows,
					[]string{r.title, kafka.column, v.percentile, v.published.String(), v.repeated.String(), v.verdict})
			}
		}
	}
	return t
}
