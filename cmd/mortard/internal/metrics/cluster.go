package metrics

import (
	"iter"
	"strconv"

	"github.com/mortarmq/mortarmq/cmd/mortard/internal/config"
	"github.com/mortarmq/mortarmq/engine/cluster"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/net/admin"
	"github.com/mortarmq/mortarmq/net/peer"
)

// Peers returns the metrics of the connections to the other nodes, labelled with the nodes' names.
func Peers(lanes []peer.LaneStats, refused uint64) []admin.Counter {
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

// ShardLinks returns the metrics of each shard's connections to the other nodes.
func ShardLinks(logs []peer.LogStats) (list []admin.Counter) {
	for _, s := range logs {
		c := boolGauge("mortarmq_peer_shard_connected", s.Connected,
			"1 while the connection that replicates the shard to or from the peer is up.")
		c.Shard, c.Peer = strconv.Itoa(s.Log), config.NodeName(s.Peer)
		list = append(list, c)
	}
	return list
}

// Replicas returns the metrics of how far each node has replicated a shard's log. The leader reports all nodes,
// and a follower only itself.
func Replicas(shard int, list []port.ReplicaStats) (counters []admin.Counter) {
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

// Disks returns the metrics that show which nodes' disks are nearly full.
func Disks(disks []cluster.DiskStats) (counters []admin.Counter) {
	for _, d := range disks {
		c := DiskFull(d.Full)
		c.Peer = config.NodeName(d.Node)
		counters = append(counters, c)
	}
	return counters
}

// FollowerReads are the metrics of follower reads.
func FollowerReads(s cluster.ReadStats) []admin.Counter {
	readable := admin.Counter{Name: "mortarmq_replica_readable", Gauge: true, Help: "1 while this node serves readers and searches, as the leader or not."}
	if s.Readable {
		readable.Value = 1
	}
	return []admin.Counter{
		readable,
		{Name: "mortarmq_replica_read_bytes_total", Value: float64(s.FollowerBytes), Help: "Bytes of records that this node sent to clients as a follower."},
		{Name: "mortarmq_replica_detached_consumers_total", Value: float64(s.Detached), Help: "Times that a consumer continued from this node without a leader."},
		{Name: "mortarmq_replica_offloaded_messages_total", Value: float64(s.Offloaded), Help: "Messages that this node delivered as the leader while a follower sent their data."},
		{Name: "mortarmq_replica_offload_timeouts_total", Value: float64(s.OffloadTimeouts), Help: "Times that the leader took a backlog back because the consumer got nothing from a follower in time."},
	}
}

// Links describes the links between nodes, given their names and whether they are up.
func Links(links iter.Seq2[string, bool]) (list []admin.Counter) {
	for name, up := range links {
		c := boolGauge("mortarmq_cluster_link_up", up,
			"1 while the two nodes are connected on every lane. Each node reports all links whose state it knows.")
		c.Link = name
		list = append(list, c)
	}
	return list
}

// UnfitToLead describes whether the node avoids leading.
func UnfitToLead(unfit bool) admin.Counter {
	return boolGauge("mortarmq_unfit_to_lead", unfit,
		"1 while this node has a stalled loop or disk, a wrong clock or a lost port, "+
			"and so leads only if no other node can.")
}
