//go:build interop

package alerts

import (
	"bytes"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/mortarmq/mortarmq/internal/testkit/doctest"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

var rulesFile = flag.String("alerts.rules", "", "the absolute path of rules to evaluate in place of the shipped ones")

// minute is the real time between two scrapes, which the rules take for a minute.
const minute = 600 * time.Millisecond

// groupTime matches the series that measure how long a group has waited. They are scaled like the scrapes' times.
var groupTime = regexp.MustCompile(`^mortarmq_(kafka_)?group_\w+_seconds\{`)

// recording has the value of each series at each scrape.
type recording struct {
	fixture *site.Fixture
	scrapes []map[string]float64
}

// record scrapes all nodes once a minute. On a busy machine that takes longer, and the groups only look later.
func (r *recording) record(minutes int) {
	for range minutes {
		next, samples := time.Now().Add(minute), map[string]float64{}
		for id := range r.fixture.Nodes {
			r.scrape(id, samples)
		}
		r.scrapes = append(r.scrapes, samples)
		time.Sleep(time.Until(next))
	}
}

func (r *recording) scrape(id int, samples map[string]float64) {
	target := fmt.Sprintf(`job="mortarmq",instance="node%d"`, id)
	var text strings.Builder
	if r.fixture.Node(id).Fetch("/metrics", &text) != nil {
		samples["up{"+target+"}"] = 0
		return
	}
	samples["up{"+target+"}"] = 1
	for line := range strings.Lines(text.String()) {
		if !strings.HasPrefix(line, "mortarmq_") {
			continue
		}
		space := strings.LastIndexByte(line, ' ')
		name, labels, _ := strings.Cut(strings.TrimSuffix(line[:space], "}"), "{")
		if value, err := strconv.ParseFloat(strings.TrimSpace(line[space:]), 64); err == nil {
			samples[name+"{"+target+","+labels+"}"] = value
		}
	}
}

// expectation is a query on the rules' results at the last scrape, and whether it must find something.
type expectation struct {
	query string
	found bool
}

func fires(c *cell) expectation {
	return expectation{fmt.Sprintf(`ALERTS{alertstate="firing",alertname=%q,group=%q}`, c.way.alert, c.name), true}
}

func isSilent(c *cell) expectation {
	return expectation{fmt.Sprintf(`ALERTS{alertstate="firing",topic=%q}`, c.name), false}
}

func neverFired(selector string) expectation {
	return expectation{fmt.Sprintf(`last_over_time(ALERTS{alertstate="firing",%s}[1y])`, selector), false}
}

// batchRule returns the manual's rule that marks batch consumers, for the groups that match a pattern.
func batchRule(t *testing.T, pattern string) []byte {
	page, err := os.ReadFile(filepath.Join(doctest.Root(t), "docs", "operating", "monitoring.md"))
	check(t, err)
	found := regexp.MustCompile("(?s)```yaml\n(groups:.*?)```").FindSubmatch(page)
	if found == nil {
		t.Fatal("the manual has no rule for batch consumers")
	}
	return regexp.MustCompile(`group=~".*"`).ReplaceAllLiteral(found[1], fmt.Appendf(nil, "group=~%q", pattern))
}

// evaluation returns a function that has promtool run the rules, as if the scrapes had been interval apart.
func (r *recording) evaluation(t *testing.T, interval time.Duration, expectations []expectation) func() {
	t.Helper()
	type object = map[string]any
	rules := *rulesFile
	if rules == "" {
		rules = filepath.Join(doctest.Root(t), "deploy", "prometheus", "alerts.yml")
	}
	rulesText, err := os.ReadFile(rules)
	check(t, err)
	var series, queries []object
	for name, values := range r.series(float64(interval) / float64(minute)) {
		if metric, _, _ := strings.Cut(name, "{"); bytes.Contains(rulesText, []byte(metric)) { // others only cost time
			series = append(series, object{"series": name, "values": values})
		}
	}
	for _, e := range expectations {
		query := object{"expr": e.query, "eval_time": (time.Duration(len(r.scrapes)-1) * interval).String()}
		if e.found {
			query["expr"], query["exp_samples"] = "group("+e.query+")", []object{{"labels": "{}", "value": 1}}
		}
		queries = append(queries, query)
	}
	dir := t.TempDir()
	test, err := yaml.Marshal(object{
		"rule_files": []string{"batch.yml", rules}, "evaluation_interval": interval.String(),
		"group_eval_order": []string{"batch-groups", "mortarmq", "mortarctl"},
		"tests":            []object{{"interval": interval.String(), "input_series": series, "promql_expr_test": queries}},
	})
	check(t, err)
	check(t, os.WriteFile(filepath.Join(dir, "batch.yml"), batchRule(t, ".*"+markedBatch.name), 0o600))
	check(t, os.WriteFile(filepath.Join(dir, "test.yml"), test, 0o600))
	return func() {
		out, err := exec.Command("promtool", "test", "rules", filepath.Join(dir, "test.yml")).CombinedOutput()
		if err != nil {
			t.Errorf("with a scrape every %v: %v\n%s", interval, err, out)
		}
	}
}

// series returns the values of each series in promtool's notation.
func (r *recording) series(scale float64) map[string]string {
	all := map[string]string{}
	for _, samples := range r.scrapes {
		for name := range samples {
			all[name] = ""
		}
	}
	for name := range all {
		factor := 1.0
		if groupTime.MatchString(name) {
			factor = scale
		}
		values := make([]string, len(r.scrapes))
		for i, samples := range r.scrapes {
			values[i] = "stale" // as Prometheus marks a series that a scrape lacks
			if value, ok := samples[name]; ok {
				values[i] = strconv.FormatFloat(value*factor, 'f', -1, 64)
			}
		}
		all[name] = strings.Join(values, " ")
	}
	return all
}
