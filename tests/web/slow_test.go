package web

import "testing"

func TestHandlers_BlockHangAndLoseLeases(t *testing.T) {
	t.Parallel()
	for _, runtime := range []string{"node", "browser"} {
		t.Run(runtime, func(t *testing.T) {
			t.Parallel()
			runScript(t, "slow.mjs", wsURL(startBroker(t)), runtime)
		})
	}
}
