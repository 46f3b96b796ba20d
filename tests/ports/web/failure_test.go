package web

import (
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/client"
)

func TestFailure_AJavaScriptHandlerChoosesItsDelayAndGivesAReason(t *testing.T) {
	t.Parallel()
	d := startBroker(t)
	c, err := client.Dial(t.Context(), d.ClientAddr)
	check(t, err)
	defer c.Close()
	_, err = c.Declare(t.Context(), "jobs", client.DeclareOptions{Partitions: 1})
	check(t, err)
	settings := []byte(`{"max_attempts":3,"retry":[86400000]}`)
	_, err = c.DeclareGroup(t.Context(), "jobs", "workers", client.GroupOptions{Settings: settings})
	check(t, err)
	runScript(t, "failure.mjs", wsURL(d))
	trace, err := c.Trace(t.Context(), "jobs", 0, 1, client.TraceOptions{})
	check(t, err)
	if g := trace.Groups[0]; g.Failures != 3 || g.Error != "Error: "+strings.Repeat("€", 339) {
		t.Errorf("the trace has %+v", g)
	}
}
