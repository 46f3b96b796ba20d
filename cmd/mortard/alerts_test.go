package main

import (
	"errors"
	"os"
	"regexp"
	"strings"
	"testing"
)

// The alerting rules are about metrics that there are: those that the documentation lists.
func TestAlerts_NameMetricsThatAreDocumented(t *testing.T) {
	rules, err := os.ReadFile("../../deploy/prometheus/alerts.yml")
	if err != nil {
		t.Fatal(err)
	}
	doc, err := os.ReadFile("../../docs/reference/metrics.md")
	if err != nil {
		t.Fatal(err)
	}
	names := regexp.MustCompile(`mortarmq_\w+`).FindAllString(string(rules), -1)
	if len(names) < 8 {
		t.Fatalf("%d metrics are named", len(names))
	}
	for _, name := range names {
		if !strings.Contains(string(doc), "`"+strings.TrimSuffix(name, "_bucket")+"`") {
			t.Errorf("%s isn't in the table of metrics", name)
		}
	}
}

func TestAlerts_EachHasARuleTest(t *testing.T) {
	rules, err1 := os.ReadFile("../../deploy/prometheus/alerts.yml")
	tests, err2 := os.ReadFile("../../deploy/prometheus/alerts.test.yaml")
	if err := errors.Join(err1, err2); err != nil {
		t.Fatal(err)
	}
	for _, m := range regexp.MustCompile(`- alert: (\w+)`).FindAllStringSubmatch(string(rules), -1) {
		if !strings.Contains(string(tests), "alertname: "+m[1]+"\n") {
			t.Errorf("%s has no case in alerts.test.yaml", m[1])
		}
	}
}
