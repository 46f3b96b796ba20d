package admin

import (
	"maps"
	"net/http"
	"slices"
	"strconv"

	"github.com/mortarmq/mortarmq/engine/coord"
)

// peerView is an element of /nodes: one node of the cluster as the responding node sees it.
type peerView struct {
	NodeID    int  `json:"node_id"`
	Connected bool `json:"connected"`
	// LagBytes is the sum over all shards. The leader knows it for every node, a follower only for itself.
	LagBytes *uint64 `json:"lag_bytes,omitempty"`
}

func (s *Server) nodes(w http.ResponseWriter, r *http.Request) {
	if snap, ok := s.view(w, r, coord.Query{}); ok {
		reply(w, http.StatusOK, peersOf(snap))
	}
}

func peersOf(snap *Snapshot) []peerView {
	byID := map[int]peerView{snap.NodeID: {NodeID: snap.NodeID, Connected: true}}
	for _, c := range slices.Concat(snap.Peers, snap.Storage) {
		id, err := strconv.Atoi(c.Peer)
		if err != nil {
			continue // not about one node
		}
		p := byID[id]
		p.NodeID = id
		switch c.Name {
		case "mortarmq_peer_connected":
			p.Connected = p.Connected || c.Value > 0
		case "mortarmq_replica_lag_bytes":
			if p.LagBytes == nil {
				p.LagBytes = new(uint64)
			}
			*p.LagBytes += uint64(c.Value)
		}
		byID[id] = p
	}
	return slices.SortedFunc(maps.Values(byID), func(a, b peerView) int { return a.NodeID - b.NodeID })
}
