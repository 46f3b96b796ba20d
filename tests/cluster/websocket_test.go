package cluster

import (
	"bufio"
	"context"
	"errors"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// A leader that is cut off still answers heartbeats: a page's consumer has to leave it by itself, as it would get nothing new there. It takes Node.js.
func TestWebSocket_AConsumerInJavaScriptFindsTheNextLeader(t *testing.T) {
	t.Parallel()
	r, n := connect(t, site.Options{WebSocket: true, Config: shortLease(nil)})
	c := r.client()
	r.declare(c, "t")
	urls := make([]string, harness.ClusterSize)
	for i := range urls {
		urls[i] = "ws://" + r.Nodes[i].WebSocketAddr
	}

	ctx, cancel := context.WithTimeout(t.Context(), await.Limit)
	defer cancel()
	cmd, err := harness.JavaScript(ctx, filepath.Join("testdata", "follow.mjs"), strings.Join(urls, ","), "news-0")
	if errors.Is(err, exec.ErrNotFound) {
		t.Skip("there is no Node.js here to run client/web with")
	} else if err != nil {
		t.Fatal(err)
	}
	var complaints strings.Builder
	cmd.Stderr = &complaints
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	lines := bufio.NewScanner(out)
	for lines.Scan() && lines.Text() != "consuming" {
	}
	old := r.Leader()
	n.Isolate(old, true)
	r.Leader(others(old)...)
	r.publish(c, "t", "news", 1, len("news-0"))
	for lines.Scan() {
	}
	if err := cmd.Wait(); err != nil {
		t.Errorf("the consumer has not got what was published to the next leader: %v\n%s", err, complaints.String())
	}
	n.Isolate(old, false)
	r.AwaitHealthy()
}
