package web

import (
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestSpreadTopic_JavaScriptGetsAClearError(t *testing.T) {
	t.Parallel()
	f := site.Start(t, site.Options{WebSocket: true})
	_, err := f.Routes().Spread(t.Context(), "spread", 2)
	check(t, err)
	runScript(t, "spread.mjs", wsURL(f.Nodes[0]))
}
