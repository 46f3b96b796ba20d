package web

import "testing"

func TestOptions_AnUnknownOneIsRefusedWithTheLikelyOne(t *testing.T) {
	t.Parallel()
	runScript(t, "options.mjs", wsURL(startBroker(t)))
}
