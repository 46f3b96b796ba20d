package cluster

import (
	"net/http"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func TestAwaitStop_LetsOneNodeStopAtATime(t *testing.T) {
	t.Parallel()
	r := start(t, nil)
	want := func(admin, timeout string, wantCode int, text string) {
		t.Helper()
		_, stderr, code := site.Run(t, "", site.Program(t, "mortarmq"),
			"cluster", "await-stop", "--admin", admin, "--timeout", timeout)
		if code != wantCode || !strings.Contains(stderr, text) {
			t.Fatalf("exit code %d, want %d with %q: %s", code, wantCode, text, stderr)
		}
	}
	const unreachable = 3
	for id := range r.Nodes {
		r.awaitRoute(id, "/readyz", http.StatusOK, `"ready": true`)
	}
	want(r.Nodes[2].AdminAddr, "1m", 0, "")
	want(r.Nodes[1].AdminAddr, "2s", unreachable, "node 2 is about to stop")

	r.Stop(2)
	r.Leader(0, 1)
	want(r.Nodes[1].AdminAddr, "2s", unreachable, "node 2 is not connected")
	want(harness.LastingAddr(), "2s", unreachable, "never responded")

	r.Launch(2)
	want(r.Nodes[1].AdminAddr, "1m", 0, "")
}
