//go:build interop

package cluster

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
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
	raw, err := json.Marshal(object{"tests": []object{{"interval": "1m", "input_series": series, "promql_expr_test": cases}}})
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
