//go:build interop

package deploy

import (
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/doctest"
)

// It needs promtool, which Debian ships in the package prometheus.
func TestInteropAlerts_PassTheirRuleTests(t *testing.T) {
	dir := filepath.Join(doctest.Root(t), "deploy", "prometheus")
	mustRun(t, exec.Command("promtool", "check", "rules", filepath.Join(dir, "alerts.yml")))
	mustRun(t, exec.Command("promtool", "test", "rules",
		filepath.Join(dir, "alerts.test.yaml"), filepath.Join(dir, "abandoned.test.yaml")))
}
