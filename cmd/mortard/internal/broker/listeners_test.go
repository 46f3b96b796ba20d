package broker

import (
	"net/http"
	"sync/atomic"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/net/admin"
	"github.com/mortarmq/mortarmq/net/gateway/httpapi"
)

// losablePort is an optional listener whose port a test can take away.
type losablePort struct {
	listener
	lost atomic.Bool
}

func (p *losablePort) LostPorts() []string {
	if p.lost.Load() {
		return []string{"127.0.0.1:9092"}
	}
	return nil
}

func (*losablePort) counters() []admin.Counter           { return nil }
func (*losablePort) countConnections(*httpapi.Listeners) {}

func TestListeners_ALeaderThatHasLostAPortIsNotReadyAndHandsOver(t *testing.T) {
	t.Parallel()
	nodes, _ := startBlockableCluster(t)
	old := awaitReadyLeader(t, nodes)
	port := &losablePort{}
	port.lost.Store(true)
	old.source.optional.Store(&[]openListener{{listener: port}})
	defer old.source.optional.Store(nil)

	old.awaitResponse(t, "GET", "/healthz", "", http.StatusServiceUnavailable, "cannot listen on 127.0.0.1:9092")
	old.awaitResponse(t, "GET", "/readyz?scope=node", "", http.StatusServiceUnavailable, "cannot listen")
	old.awaitResponse(t, "GET", "/healthz", "", http.StatusServiceUnavailable, "follows node")
	old.awaitResponse(t, "GET", "/metrics", "", http.StatusOK, "\nmortarmq_unfit_to_lead 1\n")

	port.lost.Store(false)
	old.awaitResponse(t, "GET", "/readyz", "", http.StatusOK, "")
	await.True(t, "the node is fit again", func() bool { return old.node.Status().Unfit == 0 })
}
