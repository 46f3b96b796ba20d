package main

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/cmd/internal/logqueue"
	"github.com/mortarmq/mortarmq/cmd/mortarctl/internal/control"
	"github.com/mortarmq/mortarmq/internal/testkit/doctest"
)

func get(m *monitor, path string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	m.handler().ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
	return w
}

func sevenDropped() logqueue.Stats { return logqueue.Stats{Dropped: 7} }

func TestMonitor_FollowsTheElectionAndTheRegistry(t *testing.T) {
	m, now := newMonitor(sevenDropped), time.Unix(0, 0)
	m.now = func() time.Time { return now }
	want := func(health int, series string) {
		t.Helper()
		var got []string
		for _, line := range regexp.MustCompile(`(?m)^mortarctl_(.*)$`).FindAllStringSubmatch(get(m, "/metrics").Body.String(), -1) {
			got = append(got, line[1])
		}
		if code := get(m, "/healthz").Code; code != health || strings.Join(got, ", ") != series {
			t.Errorf("got %d, %s\nwant %d, %s", code, strings.Join(got, ", "), health, series)
		}
	}
	want(503, "elected 0, etcd_failures_total 0, etcd_up 0, log_dropped_records_total 7")
	m.setState(stateStandby)
	want(200, "elected 0, etcd_failures_total 0, etcd_up 1, log_dropped_records_total 7")

	m.setState(stateElected)
	m.RegistryChanged(&control.Registry{
		Groups: map[string]control.Group{"a": {Health: control.Down, Problems: []string{"no leader"}}},
		Topics: map[string]control.Topic{"old": {}, "done": {Announced: true}, "failed": {Failure: "refused"}},
	})
	m.GroupFailed("a")
	now = now.Add(time.Minute)
	want(200, `elected 1, etcd_failures_total 0, etcd_up 1, kafka_problems 0, log_dropped_records_total 7, `+
		`placement_oldest_seconds 60, placements_failed 1, placements_pending 1, `+
		`replica_group_failures_total{replica_group="a"} 1, replica_group_refusing{replica_group="a"} 0, replica_group_up{replica_group="a"} 0`)

	m.RegistryChanged(&control.Registry{
		Groups: map[string]control.Group{"b": {Health: control.Up, Problems: []string{"a clash of names"}}},
		Topics: map[string]control.Topic{"old": {}, "new": {}},
	})
	now = now.Add(time.Second)
	want(200, `elected 1, etcd_failures_total 0, etcd_up 1, kafka_problems 0, log_dropped_records_total 7, `+
		`placement_oldest_seconds 61, placements_failed 0, placements_pending 2, `+
		`replica_group_failures_total{replica_group="b"} 0, replica_group_refusing{replica_group="b"} 1, replica_group_up{replica_group="b"} 1`)

	m.campaignFailed()
	want(503, "elected 0, etcd_failures_total 1, etcd_up 0, log_dropped_records_total 7")
}

// electedMetrics returns a scrape that has every metric.
func electedMetrics() string {
	m := newMonitor(sevenDropped)
	m.RegistryChanged(&control.Registry{Groups: map[string]control.Group{"g": {}}})
	return get(m, "/metrics").Body.String()
}

// metricsReference is the section on metrics of the reference page.
func metricsReference() string {
	page := "\n## Metrics\n\n`mortarctl run --listen` serves these at `/metrics`, along with `go_*` and `process_*`. Only the elected controller reports those on\n" +
		"placements and replica groups. [Monitoring](monitoring.md#the-controller) describes the alerts.\n\n" +
		doctest.Header("Metric", "Type", "Labels", "Meaning")
	family := regexp.MustCompile(`# HELP (mortarctl_\w+) (.*)\n# TYPE \w+ (\w+)\n\w+(?:\{(\w+)=)?`)
	for _, m := range family.FindAllStringSubmatch(electedMetrics(), -1) {
		page += doctest.Row("`"+m[1]+"`", m[3], m[4], m[2])
	}
	return page
}

func TestAlerts_NameMetricsThatTheControllerServes(t *testing.T) {
	rules, err := os.ReadFile(filepath.Join(doctest.Root(t), "deploy", "prometheus", "alerts.yml"))
	if err != nil {
		t.Fatal(err)
	}
	names, served := regexp.MustCompile(`mortarctl_\w+`).FindAllString(string(rules), -1), electedMetrics()
	if len(names) == 0 {
		t.Fatal("no alert is about the controller")
	}
	for _, name := range names {
		if !strings.Contains(served, "# TYPE "+name+" ") {
			t.Errorf("%s is not served", name)
		}
	}
}
