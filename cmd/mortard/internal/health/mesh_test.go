package health

import (
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/cmd/mortard/internal/config"
	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/net/peer"
)

func TestMesh_TellsACutLinkFromAStoppedNode(t *testing.T) {
	reports := func(healthy bool, nodes ...int) peer.Neighbor {
		s := &peerwire.Status{Healthy: healthy}
		for _, n := range nodes {
			s.Connected = append(s.Connected, config.ReplicaID(n))
		}
		return peer.Neighbor{Connected: true, Seen: true, Status: s}
	}
	var (
		never  = peer.Neighbor{}
		lost   = peer.Neighbor{Seen: true}
		silent = peer.Neighbor{Connected: true, Seen: true}
	)
	for _, c := range []struct {
		name            string
		node1, node2    peer.Neighbor // as node 0 sees them
		cluster, joined bool
		cut             string
	}{
		{"all connected", reports(true, 0, 2), reports(true, 0, 1), true, true, ""},
		{"the others are cut", reports(true, 0), reports(true, 0), false, true, "nodes 1 and 2"},
		{"one end has noticed", reports(true, 0, 2), reports(true, 0), false, true, "nodes 1 and 2"},
		{"own link is cut", reports(true, 0, 2), lost, false, false, "nodes 0 and 2"},
		{"a node has stopped", reports(true, 0), lost, false, true, ""},
		{"restarted while a node is stopped", reports(true, 0), never, false, true, ""},
		{"a node is catching up", reports(true, 0, 2), reports(false, 0, 1), false, true, ""},
		{"no report yet", reports(true, 0, 2), silent, false, true, ""},
	} {
		c.node1.ID, c.node2.ID = config.ReplicaID(1), config.ReplicaID(2)
		m := NewMesh(config.ReplicaID(0), []peer.Neighbor{c.node1, c.node2})
		cluster, remarks := m.ClusterReady()
		cuts := strings.Join(m.BrokenLinks(), "; ")
		if cluster != c.cluster || m.Joined() != c.joined || !strings.Contains(cuts, c.cut) || (cuts == "") != (c.cut == "") {
			t.Errorf("%s: cluster ready %v, joined %v, cuts %q", c.name, cluster, m.Joined(), cuts)
		}
		if !cluster && cuts == "" && len(remarks) == 0 {
			t.Errorf("%s: not ready, without a reason", c.name)
		}
	}
}
