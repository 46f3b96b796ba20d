package history

import (
	"os"
	"testing"
)

func TestPrograms_RefuseABrokerWithoutTheTinyHook(t *testing.T) {
	programs := &Programs{Broker: "mortard", dir: t.TempDir()}
	hooked, tiny := programs.path(shiftableBroker), &Plan{Seed: 1}
	for content, usable := range map[string]bool{
		tinyRunsVariable: false, tinyTablesVariable: false, tinyRunsVariable + tinyTablesVariable: true,
	} {
		if err := os.WriteFile(hooked, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		if path, err := programs.brokerFor(tiny); (err == nil) != usable || (path == hooked) != usable {
			t.Errorf("a broker that knows %s: got %q, %v", content, path, err)
		}
	}
	if path, err := programs.brokerFor(&Plan{}); err != nil || path != programs.Broker {
		t.Errorf("a plan with the usual thresholds: got %q, %v", path, err)
	}
}
