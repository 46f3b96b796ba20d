//go:build linux

package devcluster

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/mortarmq/mortarmq/cmd/mortarmq/internal/invocation"
	"github.com/mortarmq/mortarmq/internal/testkit/fixture"
)

func TestClusterDev_KafkaPortsFollowThePortFlag(t *testing.T) {
	for first, want := range map[int][groupSize]int{7188: {9092, 9093, 9094}, 17188: {17194, 17204, 17214}, 0: {}} {
		for node, port := range want {
			if got := kafkaListener.portOf(node, first); got != port {
				t.Errorf("--port %d: node %d has Kafka port %d, want %d", first, node, got, port)
			}
		}
	}
}

func TestClusterDev_WebSocketPortsAreAlwaysAboveTheClientPorts(t *testing.T) {
	for first, want := range map[int][groupSize]int{7188: {7196, 7206, 7216}, 17188: {17196, 17206, 17216}, 0: {}} {
		for node, port := range want {
			if got := wsListener.portOf(node, first); got != port {
				t.Errorf("--port %d: node %d has WebSocket port %d, want %d", first, node, got, port)
			}
		}
	}
}

func TestClusterDev_TableLinesUp(t *testing.T) {
	got := string(statusTable([]statusRow{
		{0, 17, "127.0.0.1:7188", "127.0.0.1:7190", "leader of epoch 2, quorum healthy, serving"},
		{1, 0, "127.0.0.1:17198", "127.0.0.1:17200", "ended: signal: killed"},
	}))
	want := "NODE  PID  CLIENT           ADMIN            STATE\x1b[K\n" +
		"0     17   127.0.0.1:7188   127.0.0.1:7190   leader of epoch 2, quorum healthy, serving\x1b[K\n" +
		"1     -    127.0.0.1:17198  127.0.0.1:17200  ended: signal: killed\x1b[K\n"
	if got != want {
		t.Errorf("got\n%q\nwant\n%q", got, want)
	}
}

func TestClusterDev_ReportsRegistrationErrorsOnlyOnceTheGroupAndEtcdAreUp(t *testing.T) {
	var etcdUp, groupUp atomic.Bool
	health := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `{"health": "%t", "healthy": %t}`, etcdUp.Load(), groupUp.Load())
	}))
	defer health.Close()
	addr := health.Listener.Addr().String()
	c := &controlPlane{mortarctl: fixture.Script(t, "echo refused; exit 3"), endpoint: addr}
	c.addGroup([]*process{{admin: addr}})
	for _, up := range [][2]bool{{false, false}, {true, false}, {false, true}} {
		etcdUp.Store(up[0])
		groupUp.Store(up[1])
		if c.tryRegister(t.Context(), 0) || c.registration.Load() != nil {
			t.Fatalf("registration was attempted with etcd up: %t, group up: %t", up[0], up[1])
		}
	}
	etcdUp.Store(true)
	for c.registration.Load() == nil { // a health check may time out
		if c.tryRegister(t.Context(), 0) {
			t.Fatal("a failed registration counts as done")
		}
	}
	if got := *c.registration.Load(); !strings.HasPrefix(got, "registering g1: ") {
		t.Errorf("the state is %q", got)
	}
}

func TestClusterDev_HidesDialErrorsOfPeersThatAreStarting(t *testing.T) {
	const (
		waiting = "waiting for the other nodes to form the cluster"
		refused = waiting + ": node 2 (127.0.0.1:7209): dial tcp 127.0.0.1:7209: connect: connection refused"
		secret  = waiting + ": node 2 (127.0.0.1:7209): node 2 does not know the secret"
	)
	for name, c := range map[string]struct {
		cluster     cluster
		state, want string
	}{
		"terminal":         {cluster{inv: &invocation.Invocation{Terminal: true}}, refused, waiting},
		"several groups":   {cluster{inv: new(invocation.Invocation), control: new(controlPlane)}, refused, waiting},
		"one group, piped": {cluster{inv: new(invocation.Invocation)}, refused, refused},
		"another error":    {cluster{inv: &invocation.Invocation{Terminal: true}}, secret, secret},
	} {
		if got := c.cluster.shorten(c.state); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
