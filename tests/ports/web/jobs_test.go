package web

import (
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestJobs_JavaScriptCreatesQueuesRejectsAndStopsCleanly(t *testing.T) {
	t.Parallel()
	d := startBroker(t)
	c := site.Dial(t, d.ClientAddr)
	_, err := c.Declare(t.Context(), "revoked", client.DeclareOptions{Partitions: 2})
	check(t, err)
	handover := client.GroupOptions{Settings: []byte(`{"handover_ms":600000}`)}
	_, err = c.DeclareGroup(t.Context(), "revoked", "revoked", handover)
	check(t, err)
	runScript(t, "jobs.mjs", wsURL(d))
	for topic, want := range map[string]string{
		"rejects": "Reject: no such address",
		"expires": "TimeoutError: a handler was still running 0 ms after close",
	} {
		trace, err := c.Trace(t.Context(), topic, 0, 1, client.TraceOptions{})
		check(t, err)
		if g := trace.Groups[0]; g.DeadLetter == 0 || g.Error != want {
			t.Errorf("the trace of %s has %+v, want a dead letter with %q", topic, g, want)
		}
	}
}
