//go:build interop

package cluster

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// promtool evaluates every query over the series of a real leader, with made-up values. Each must parse and return data.
func TestInteropDashboard_QueriesReturnData(t *testing.T) {
	t.Parallel()
	type object = map[string]any
	const target, values = `job="mortarmq",instance="node"`, "1+1x10"
	series := []object{{"series": "up{" + target + "}", "values": values}}
	for _, m := range regexp.MustCompile(`(?m)^(mortarmq_\w+)(?:\{(.*)\})? `).FindAllStringSubmatch(leaderMetrics(t), -1) {
		series = append(series, object{"series": m[1] + "{" + strings.TrimSuffix(target+","+m[2], ",") + "}", "values": values})
	}
	variables := strings.NewReplacer("$job", "mortarmq", "$topic", ".*", "$group", ".*", "$__rate_interval", "5m")
	var cases []object
	for _, q := range dashboardQueries(t) {
		cases = append(cases, object{
			"expr":        "count(" + variables.Replace(q.expr) + ") > bool 0",
			"eval_time":   "10m",
			"exp_samples": []object{{"labels": "{}", "value": 1}},
		})
	}
	// Scraping by annotation puts other pods into the job. Of these targets only the broker that is down is unhealthy.
	mixed := []object{
		{"series": `up{job="pods",instance="well"}`, "values": "1x10"},
		{"series": `mortarmq_healthy{job="pods",instance="well"}`, "values": "1x10"},
		{"series": `up{job="pods",instance="down"}`, "values": "1 1 0x8"},
		{"series": `mortarmq_healthy{job="pods",instance="down"}`, "values": "1 1 stale"},
		{"series": `up{job="pods",instance="replaced"}`, "values": "1 1 stale"},
		{"series": `mortarmq_healthy{job="pods",instance="replaced"}`, "values": "1 1 stale"},
		{"series": `up{job="pods",instance="other-pod"}`, "values": "1x10"},
		{"series": `up{job="pods",instance="other-pod-down"}`, "values": "0x10"},
	}
	queries := dashboardQueries(t)
	unhealthy := queries[slices.IndexFunc(queries, func(q dashboardQuery) bool { return q.legend == "Unhealthy nodes" })]
	counted := object{"interval": "1m", "input_series": mixed, "promql_expr_test": []object{{
		"expr":      strings.ReplaceAll(unhealthy.expr, "$job", "pods"),
		"eval_time": "10m", "exp_samples": []object{{"labels": "{}", "value": 1}},
	}}}
	raw, err := json.Marshal(object{"tests": []object{{"interval": "1m", "input_series": series, "promql_expr_test": cases}, counted}})
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "dashboard.yaml") // JSON is YAML
	if err := os.WriteFile(file, raw, 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("promtool", "test", "rules", file).CombinedOutput(); err != nil {
		t.Fatalf("promtool: %v\n%s", err, out)
	}
}
