package web

import "testing"

func TestWatch_JavaScriptFollowsElections(t *testing.T) {
	t.Parallel()
	runScript(t, "watch.mjs")
}
