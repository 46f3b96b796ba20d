package docs

import (
	"regexp"
	"strings"
	"testing"
)

const monitoringReference = "docs/reference/monitoring.md"

// underHeading returns the text of a second-level section, with its subsections.
func underHeading(t *testing.T, text, heading string) string {
	t.Helper()
	_, rest, found := strings.Cut(text, "\n## "+heading+"\n")
	if !found {
		t.Fatalf("the page has no section %q", heading)
	}
	section, _, _ := strings.Cut(rest, "\n## ")
	return section
}

// advisedMetrics returns the metrics that the manual says to alert on: in the guide's section of that name, in the
// reference of alerts, or in a sentence or table row that says "alert on".
func advisedMetrics(t *testing.T) (names []string) {
	pages := manual(t)
	advice := underHeading(t, pages["docs/operating/monitoring.md"].text, "What to alert on") +
		underHeading(t, pages[monitoringReference].text, "Alerts")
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

func TestManual_EveryAlertHasARemedy(t *testing.T) {
	page := manual(t)[monitoringReference].text
	file := readFiles(t, "deploy/prometheus", func(string) bool { return true })["deploy/prometheus/alerts.yml"]
	alerts := regexp.MustCompile(`- alert: (\w+)`).FindAllStringSubmatch(file, -1)
	if len(alerts) < 50 {
		t.Fatalf("found only %d alerts", len(alerts))
	}
	for _, m := range alerts {
		if !regexp.MustCompile("\n\\| `" + m[1] + "` \\| [^|\n]+ \\| [^|\n]+ \\|\n").MatchString(page) {
			t.Errorf("%s has no row with the signal and the remedy of %s", monitoringReference, m[1])
		}
	}
}

func TestManual_AlertsSayWhichScrapeTheyNeed(t *testing.T) {
	pages := manual(t)
	byTopic := regexp.MustCompile("(?m)^\\| `(\\w+)` \\| \\w+ \\| [^|]*\\b(topic|group)\\b").
		FindAllStringSubmatch(pages["docs/reference/metrics.md"].text, -1)
	advice := underHeading(t, pages[monitoringReference].text, "Scrape fewer series")
	file := readFiles(t, "deploy/prometheus", func(string) bool { return true })["deploy/prometheus/alerts.yml"]
	rule := regexp.MustCompile(`(?:# Needs: (\w+)\n +)?- alert: (\w+)\n +expr: (.*(?:\n {10}.*)*)`)
	marked := 0
	for _, m := range rule.FindAllStringSubmatch(file, -1) {
		says, name, expr, needs := m[1], m[2], m[3], ""
		for _, metric := range byTopic {
			if regexp.MustCompile(metric[1] + `\b`).MatchString(expr) {
				needs = "totals"
			}
		}
		if strings.Contains(expr, `group!=""`) {
			needs = "topics"
		}
		if says != needs || (needs == "topics") != strings.Contains(advice, "`"+name+"`") {
			t.Errorf("%s needs %q: say so in its comment, and list it in the manual if that is topics", name, needs)
		}
		if says != "" {
			marked++
		}
	}
	if marked < 9 {
		t.Errorf("found only %d rules about topics", marked)
	}
}
