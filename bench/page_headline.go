package bench

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/internal/benchreport"
)

// headlineKafkas are the systems that the headline rows compare with.
var headlineKafkas = []struct{ system, column, phrase string }{
	{kafkaFlushSystem, "Kafka, flushing", "a Kafka that also flushes"},
	{kafkaSystem, "Kafka, not flushing", "a Kafka that does not flush"},
}

// headline has the results of a headline row.
type headline struct {
	row     *row
	results []*group
}

// headlineSections returns a section with the details of each row that ran, named after it. The row without a fault
// also gives the README's comparison, and the leads and losses in words.
func headlineSections(env *Environment, list []*group) (sections []pageSection) {
	for _, r := range []*row{headlineSteadyRow(), headlineStallRow()} {
		if slices.ContainsFunc(list, func(g *group) bool { return g.row == r.name }) {
			sections = append(sections, headline{r, list}.sections(env)...)
		}
	}
	return sections
}

func (h headline) sections(env *Environment) []pageSection {
	const leadsSection, lossesSection = "headline-leads", "headline-losses"
	if err := h.checkWhole(); err != nil {
		refused := []pageSection{{name: h.row.name, refusal: err}}
		if h.row.fault == nil {
			for _, name := range []string{readmeSection, leadsSection, lossesSection} {
				refused = append(refused, pageSection{name: name, refusal: err})
			}
		}
		return refused
	}
	details := pageSection{name: h.row.name,
		text: h.figures().Markdown() + "\n" + h.ratios().Markdown() + "\n" + h.conditions() + machineSection(env)}
	if h.row.fault != nil {
		return []pageSection{details}
	}
	return []pageSection{
		details,
		readmePart(env, readmeKafkaPrefix, readmeKafkaLine(h)),
		{name: leadsSection, text: cmp.Or(h.claims(better, "lower"), "No lead over Kafka's latency showed in both runs.\n")},
		{name: lossesSection, text: cmp.Or(h.claims(worse, "higher"), "Neither run showed a higher latency than Kafka's.\n")},
	}
}

func (h headline) result(system string) *group {
	return find(h.results, h.row.name, system)
}

func (h headline) latency(system string) latencyLine {
	return pooledLatency(h.result(system), wholeLatency)
}

func (h headline) checkWhole() error {
	r := h.row
	for _, system := range headlineSystems {
		g := h.result(system)
		if g == nil {
			return fmt.Errorf("%s has no result in the row %s: use ROWS=%[2]s PEERS=kafka", system, r.name)
		}
		if g.repeat == nil {
			return errors.New("it needs two runs: repeat the run, and pass both results")
		}
		lines := []latencyLine{pooledLatency(g, wholeLatency), pooledLatency(g.repeat, wholeLatency)}
		lines[0].row, lines[1].row = r, r
		if err := requireExtent(lines, headlineTurns, headlineTurns*int64(r.job.Messages(r.turnLength))); err != nil {
			return err
		}
	}
	return nil
}

func (h headline) figures() benchreport.Table {
	columns := []string{"Producer to consumer: p50 / p99, ms", product + ", flushing"}
	cells := []string{h.row.title, medianAndTail(h.latency(franzSystem).Latency)}
	for _, kafka := range headlineKafkas {
		columns, cells = append(columns, kafka.column), append(cells, medianAndTail(h.latency(kafka.system).Latency))
	}
	return benchreport.Table{Columns: columns, Rows: [][]string{cells}}
}

// conditions takes the place of the figures' remarks, so it also admits a handicap of Kafka.
func (h headline) conditions() string {
	var noise float64
	var handicap string
	for _, system := range headlineSystems {
		l := h.latency(system)
		noise = max(noise, l.noisePercent())
		if isJavaBroker(system) && (l.cold || l.Overloaded) {
			handicap = "Kafka was overloaded or still warming up in some turns.\n"
		}
	}
	return fmt.Sprintf("The machine lost up to %.1f%% of its time to pauses or CPU steal.\n%s\n", noise, handicap)
}

// headlineVerdict compares one percentile with that of one Kafka, in both runs.
type headlineVerdict struct {
	percentile          float64
	name, verdict       string
	published, repeated pairedRatio
}

// judge returns the verdicts on the p50 and the p99. A lead needs both runs, and a loss only one. Since a lead must
// repeat, mere noise does not void it, but pauses that can explain Kafka's p99 do.
func (h headline) judge(kafka string) (verdicts []headlineVerdict) {
	ours, theirs := h.result(franzSystem), h.result(kafka)
	for _, f := range []struct {
		figure
		percentile float64
	}{
		{figure{name: "p50", value: p50, good: lower}, 50},
		{figure{name: "p99", value: p99, good: lower}, 99},
	} {
		inRun := func(ours, theirs *group) (pairedRatio, string) {
			ratio, _ := compareTurns(f.figure, ours, theirs) // checkWhole has counted the turns
			verdict := qualify(ratio.verdict(lower), ours, theirs)
			if line := pooledLatency(theirs, wholeLatency); verdict == better && f.name == "p99" && line.paused() {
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
		verdicts = append(verdicts, headlineVerdict{f.percentile, f.name, verdict, published, repeated})
	}
	return verdicts
}

// claims returns a sentence for each Kafka against which some percentile has the verdict.
func (h headline) claims(verdict, adjective string) (text string) {
	for _, kafka := range headlineKafkas {
		var percentiles []string
		for _, v := range h.judge(kafka.system) {
			if v.verdict == verdict {
				percentiles = append(percentiles, v.name)
			}
		}
		if len(percentiles) > 0 {
			text += fmt.Sprintf("At %s messages a second, %s has a %s %s than %s.\n",
				benchreport.Count(h.row.job.Rate), product, adjective, strings.Join(percentiles, " and "), kafka.phrase)
		}
	}
	return text
}

func (h headline) ratios() benchreport.Table {
	t := benchreport.Table{Columns: []string{"Against", "", "Published run (95%)", "Other run (95%)", ""}}
	for _, kafka := range headlineKafkas {
		for _, v := range h.judge(kafka.system) {
			t.Rows = append(t.Rows, []string{kafka.column, v.name, v.published.String(), v.repeated.String(), v.verdict})
		}
	}
	return t
}
