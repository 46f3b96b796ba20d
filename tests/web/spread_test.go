package web

import (
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness"
)

func TestSpreadTopic_JavaScriptGetsAClearError(t *testing.T) {
	t.Parallel()
	groups, err := harness.StartGroups(t.Context(), harness.GroupsOptions{Binary: mortard, Dir: t.TempDir(), Count: 1, Config: config()})
	check(t, err)
	defer groups.Close()
	_, err = groups.Spread(t.Context(), "spread", 2)
	check(t, err)
	runScript(t, "spread.mjs", wsURL(t, groups[0].Broker))
}
