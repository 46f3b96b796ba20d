package docs

import (
	"regexp"
	"strings"
	"testing"
)

// advisedMetrics returns the metrics that the manual says to alert on: in the section of that name, or in a sentence
// or table row that says "alert on".
func advisedMetrics(t *testing.T) (names []string) {
	pages := manual(t)
	_, advice, _ := strings.Cut(pages["docs/operating/monitoring.md"].text, "\n## What to alert on\n")
	advice, _, _ = strings.Cut(advice, "\n#")
	sentence := regexp.MustCompile(`(?im)^\|.*alert on this|alert\s+on\s[^.|]*`)
	for _, p := range pages {
		if strings.Contains(p.text, "lert") {
			advice += " " + strings.Join(sentence.FindAllString(p.text, -1), " ")
		}
	}
	return regexp.MustCompile(`mortarmq_\w+`).FindAllString(advice, -1)
}

func TestManual_EveryMetricToAlertOnHasARuleAndAPanel(t *testing.T) {
	names := advisedMetrics(t)
	if len(names) < 25 {
		t.Fatalf("found only %v", names)
	}
	files := readFiles(t, "deploy", func(string) bool { return true })
	for file, expr := range map[string]string{
		"deploy/prometheus/alerts.yml": `expr: .*(\n {10}.*)*`,
		"deploy/grafana/mortarmq.json": `"expr": .*`,
	} {
		queries := strings.Join(regexp.MustCompile(expr).FindAllString(files[file], -1), "\n")
		for _, name := range names {
			if !regexp.MustCompile(name + `(_bucket)?\b`).MatchString(queries) {
				t.Errorf("the manual says to alert on %s, but %s does not query it", name, file)
			}
		}
	}
	checkMentions(t, "`(MortarMQ[A-Z]\\w+)`", func(m []string) bool {
		return strings.Contains(files["deploy/prometheus/alerts.yml"], "- alert: "+m[1]+"\n")
	})
}
