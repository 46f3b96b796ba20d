package broker

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/cmd/mortard/internal/config"
	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/peerwire"
	"github.com/mortarmq/mortarmq/net/peer"
)

func TestForming_NamesTheNodesThatAreMissing(t *testing.T) {
	if state := forming([]string{"node 1 (a:1): refused", "node 2 (a:2): connecting"}); state !=
		"waiting for the other nodes to form the cluster: node 1 (a:1): refused; node 2 (a:2): connecting" {
		t.Error(state)
	}
	if state := forming(nil); strings.Contains(state, "waiting") {
		t.Errorf("with all nodes connected: %s", state)
	}
}

func TestAlone_SaysWhoIsMissingWhereNobodyLeads(t *testing.T) {
	missing := []string{"node 1 (a:1): refused"}
	for _, test := range []struct {
		st      engine.NodeStatus
		healthy bool
		want    string
	}{
		{engine.NodeStatus{Role: "candidate"}, false, ": node 1 (a:1): refused"},
		{engine.NodeStatus{Role: "leader", LeaderAddr: "a:0"}, false, ": node 1 (a:1): refused"},
		{engine.NodeStatus{Role: "leader", LeaderAddr: "a:0"}, true, ""},
		{engine.NodeStatus{Role: "follower", LeaderAddr: "a:2"}, false, ""},
	} {
		if got := alone(&test.st, test.healthy, missing); got != test.want {
			t.Errorf("%+v: %q", test.st, got)
		}
	}
	if got := alone(&engine.NodeStatus{}, false, nil); got != "" {
		t.Errorf("with all nodes connected: %q", got)
	}
}

func TestPeerCounters_NameNodesAsPeopleKnowThem(t *testing.T) {
	list := peerCounters([]peer.LaneStats{
		{Peer: 2, Lane: peerwire.Log, Version: 1, SentBytes: 7}, {Peer: 3, Lane: peerwire.Bulk, RoundTrip: time.Millisecond},
	}, 5)
	got := make(map[string]float64)
	for _, c := range list {
		key := c.Name + " " + c.Peer + " " + c.Lane
		if _, twice := got[key]; twice {
			t.Errorf("%s appears twice", key)
		}
		got[key] = c.Value
	}
	for key, want := range map[string]float64{
		"mortarmq_peer_connected 1 log": 1, "mortarmq_peer_connected 2 bulk": 0, "mortarmq_peer_sent_bytes_total 1 log": 7,
		"mortarmq_peer_round_trip_seconds 2 bulk": 0.001, "mortarmq_peer_handshakes_refused_total  ": 5,
	} {
		if v, ok := got[key]; !ok || v != want {
			t.Errorf("%s is %v", key, v)
		}
	}
}

// clusterConfig returns a valid configuration of node 0 of three on loopback.
func clusterConfig() config.Config {
	c := config.Default()
	c.ListenClient, c.ListenPeer = "127.0.0.1:7188", "127.0.0.1:7189"
	for i := range 3 {
		c.Peers = append(c.Peers, config.Peer{
			NodeID: i, Addr: fmt.Sprintf("127.0.0.1:%d", 7189+10*i), ClientAddr: fmt.Sprintf("127.0.0.1:%d", 7188+10*i),
		})
	}
	return c
}
