package metrics

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/net/peer"
)

func TestPeerCounters_NameNodesAsPeopleKnowThem(t *testing.T) {
	list := Peers([]peer.LaneStats{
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

func TestCorruptGroupsGauge_CountsEachGroupOnce(t *testing.T) {
	if got := CorruptKafkaGroups([]string{"a", "c"}, []string{"a", "b"}).Value; got != 3 {
		t.Errorf("got %v, want 3", got)
	}
}
