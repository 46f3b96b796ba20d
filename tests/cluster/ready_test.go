package cluster

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// awaitRoute polls a route of a node's admin port until it answers with the status and a body that contains text, and returns that answer.
func (r *rig) awaitRoute(node int, path string, status int, text string) (last string) {
	r.t.Helper()
	await.Until(r.t, fmt.Sprintf("%s of node %d answers %d %q", path, node, status, text), func() error {
		resp, err := (&http.Client{Timeout: await.Limit}).Get("http://" + r.Node(node).AdminAddr + path)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		body, err := io.ReadAll(resp.Body)
		last = resp.Status + "\n" + string(body)
		if resp.StatusCode != status || !strings.Contains(string(body), text) {
			return errors.New(last)
		}
		return err
	})
	return last
}

func TestReadiness_WaitsForTheLinkBetweenTheFollowers(t *testing.T) {
	t.Parallel()
	const probe = "/readyz?scope=node" // the readiness probe of deploy/kubernetes
	r, network := connect(t, site.Options{})
	allReady := func() {
		t.Helper()
		for i := range harness.ClusterSize {
			r.awaitRoute(i, probe, 200, "")
			r.awaitRoute(i, "/readyz", 200, `"ready": true`)
		}
	}
	allReady()
	leader := r.Leader()
	a, b := slices.Min(others(leader)), slices.Max(others(leader))
	text := fmt.Sprintf("link between nodes %d and %d is down", a, b)
	metric := fmt.Sprintf(`mortarmq_cluster_link_up{link="%d-%d"} `, a, b)

	network.Lose(a, b, true)
	network.Lose(b, a, true)
	for i := range harness.ClusterSize {
		r.awaitRoute(i, "/healthz", 200, text)
		r.awaitRoute(i, "/readyz", 503, text)
		r.awaitRoute(i, "/metrics", 200, metric+"0")
	}
	r.awaitRoute(leader, probe, 200, text)
	r.awaitRoute(a, probe, 503, text)
	r.awaitRoute(b, probe, 503, text)

	// With one node down the survivors stay in service, but no rollout may begin.
	r.Kill(b)
	for _, i := range []int{leader, a} {
		r.awaitRoute(i, "/readyz", 503, fmt.Sprintf("node %d is not connected", b))
		r.awaitRoute(i, probe, 200, "")
	}

	// A restarted node holds the rollout until the link is back.
	r.Launch(b)
	r.AwaitHealthy(b)
	r.awaitRoute(b, probe, 503, text)
	network.Lose(a, b, false)
	network.Lose(b, a, false)
	allReady()
	r.awaitRoute(leader, "/metrics", 200, metric+"1")

	r.Stop(leader)
	c := r.client()
	r.declare(c, "t")
	r.publish(c, "t", "after", 1, 100)
}
