package broker

import (
	"strconv"

	"github.com/mortarmq/mortarmq/cmd/mortard/internal/config"
	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/net/admin"
	"github.com/mortarmq/mortarmq/net/peer"
)

// peerCounters returns the metrics of the connections to the other nodes, labelled with the nodes' names.
func peerCounters(lanes []peer.LaneStats, refused uint64) []admin.Counter {
	list := []admin.Counter{{
		Name: "mortarmq_peer_handshakes_refused_total", Help: "Connections to the peer port that were refused.", Value: float64(refused),
	}}
	for i := range lanes {
		s := &lanes[i]
		connected := 0.0
		if s.Version > 0 {
			connected = 1
		}
		for _, c := range []admin.Counter{
			{Name: "mortarmq_peer_connected", Help: "1 while the lane (control, log or bulk) to the peer is connected.", Gauge: true, Value: connected},
			{Name: "mortarmq_peer_connections_total", Help: "Connections established. A steady rise indicates an unstable network.", Value: float64(s.Connects)},
			{Name: "mortarmq_peer_sent_bytes_total", Help: "Bytes sent to the node.", Value: float64(s.SentBytes)},
			{Name: "mortarmq_peer_received_bytes_total", Help: "Bytes received from the node.", Value: float64(s.ReceivedBytes)},
			{Name: "mortarmq_peer_sent_frames_total", Help: "Frames sent to the node.", Value: float64(s.SentFrames)},
			{Name: "mortarmq_peer_received_frames_total", Help: "Frames received from the node.", Value: float64(s.ReceivedFrames)},
			{Name: "mortarmq_peer_queued_bytes", Help: "Bytes waiting to be sent to the node.", Gauge: true, Value: float64(s.QueuedBytes)},
			{Name: "mortarmq_peer_refused_total", Help: "Frames not queued because the lane was disconnected or full. Replication resends them.", Value: float64(s.Refused)},
			{Name: "mortarmq_peer_round_trip_seconds", Help: "Latest round-trip time, measured while the lane is idle.", Gauge: true, Value: s.RoundTrip.Seconds()},
		} {
			c.Peer, c.Lane = config.NodeName(s.Peer), s.Lane.String()
			list = append(list, c)
		}
	}
	return list
}

// replicaCounters returns the metrics of how far each node has replicated a shard's log. The leader reports all nodes,
// and a follower only itself.
func replicaCounters(shard int, list []engine.ReplicaStats) (counters []admin.Counter) {
	for i := range list {
		for _, c := range []admin.Counter{
			{Name: "mortarmq_replica_flush_seconds", Help: "Running median of the time until a round is durable on the node. The leader reports all nodes, a follower only itself.", Gauge: true, Value: list[i].Pace.Seconds()},
			{Name: "mortarmq_replica_lag_bytes", Help: "Journal bytes not yet durable on the node. The leader reports all nodes, a follower only itself.", Gauge: true, Value: float64(list[i].LagBytes)},
		} {
			c.Shard, c.Peer = strconv.Itoa(shard), config.NodeName(list[i].Node)
			counters = append(counters, c)
		}
	}
	return counters
}

const diskFullHelp = "1 while the node's disk is too full to accept messages. The leader reports all nodes; a standalone broker omits the peer label."

// diskCounters returns the metrics that show which nodes' disks are nearly full.
func diskCounters(disks []engine.DiskStats) (counters []admin.Counter) {
	for _, d := range disks {
		c := admin.Counter{Name: "mortarmq_disk_full", Help: diskFullHelp, Gauge: true, Peer: config.NodeName(d.Node)}
		if d.Full {
			c.Value = 1
		}
		counters = append(counters, c)
	}
	return counters
}
