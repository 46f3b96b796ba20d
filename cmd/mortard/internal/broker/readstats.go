package broker

import (
	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/net/admin"
)

// readCounters are the metrics of follower reads.
func readCounters(s engine.ReadStats) []admin.Counter {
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
