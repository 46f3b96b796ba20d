package metrics

import (
	"slices"

	"github.com/mortarmq/mortarmq/net/admin"
	"github.com/mortarmq/mortarmq/net/kafka"
)

// Kafka describes the Kafka listener.
func Kafka(n kafka.Stats, m kafka.Membership) []admin.Counter {
	return append([]admin.Counter{
		{Name: "mortarmq_kafka_connections", Help: "Open connections to the Kafka port.", Gauge: true, Value: float64(n.Connections)},
		{Name: "mortarmq_kafka_accepted_total", Help: "Kafka connections accepted.", Value: float64(n.Accepted)},
		{Name: "mortarmq_kafka_rejected_total", Help: "Kafka connections refused at the connection limit.", Value: float64(n.Rejected)},
		{Name: "mortarmq_kafka_requests_total", Help: "Kafka requests received.", Value: float64(n.Requests)},
		{Name: "mortarmq_kafka_bad_requests_total", Help: "Kafka connections closed for a request that was malformed, too large, unknown or sent before login.", Value: float64(n.BadRequests)},
		{Name: "mortarmq_kafka_auth_failures_total", Help: "SASL logins with a wrong token or password.", Value: float64(n.AuthFailures)},
		{Name: "mortarmq_kafka_tls_failures_total", Help: "Failed TLS handshakes on the Kafka port.", Value: float64(n.TLSFailures)},
		counter("mortarmq_kafka_stalled_total", n.Stalled,
			"Kafka connections closed because their client had stopped in the middle of a request or response."),
		{Name: "mortarmq_kafka_produced_messages_total", Help: "Messages acknowledged to Kafka producers, resends included.", Value: float64(n.ProducedMessages)},
		{Name: "mortarmq_kafka_produced_bytes_total", Help: "Bytes of the batches acknowledged to Kafka producers, as sent.", Value: float64(n.ProducedBytes)},
		{Name: "mortarmq_kafka_refused_batches_total", Help: "Batches of Kafka producers that got an error.", Value: float64(n.RefusedBatches)},
		{Name: "mortarmq_kafka_fetched_bytes_total", Help: "Bytes of the batches sent to Kafka consumers.", Value: float64(n.FetchedBytes)},
		{
			Name: "mortarmq_kafka_sendfile_bytes_total", Value: float64(n.SendfileBytes),
			Help: "Bytes sent to Kafka consumers straight from files; see kafka_sendfile.",
		},
		{
			Name: "mortarmq_kafka_sendfile_fallbacks_total", Value: float64(n.SendfileFallbacks),
			Help: "Fetch responses that fell back from sendfile to a copy: the consumer was slow, " +
				"or the batches were damaged or no longer cached.",
		},
	}, slices.Concat(
		fetchSessionCounters(n.FetchSessions), rackCounters(n), shareCounters(n.Share),
		kafkaClusterCounters(n, m),
	)...)
}

func fetchSessionCounters(n kafka.FetchSessionStats) []admin.Counter {
	return []admin.Counter{
		gauge("mortarmq_kafka_fetch_sessions", n.Open, "Open fetch sessions of Kafka consumers."),
		gauge("mortarmq_kafka_fetch_session_slots", n.Slots,
			"Slots that fetch sessions occupy, of 131,072: one per partition and 16 per session."),
		counter("mortarmq_kafka_fetch_sessions_opened_total", n.Opened, "Fetch sessions opened."),
		counter("mortarmq_kafka_fetch_sessions_evicted_total", n.Evicted, "Fetch sessions ended for lack of space."),
		counter("mortarmq_kafka_fetch_sessions_declined_total", n.Declined,
			"Requests for a fetch session that were served without one, for lack of space."),
		counter("mortarmq_kafka_incremental_fetches_total", n.Incremental,
			"Fetch requests that continued a session, and so named only the partitions that had changed."),
	}
}

func rackCounters(n kafka.Stats) []admin.Counter {
	serves := gauge("mortarmq_kafka_serves_rack", 0,
		"1 while this node is a follower that takes the Kafka consumers of its rack.")
	if n.ServesRack {
		serves.Value = 1
	}
	return []admin.Counter{
		serves,
		counter("mortarmq_kafka_follower_fetched_bytes_total", n.FollowerBytes,
			"Bytes that this node sent to Kafka consumers as a follower; part of mortarmq_kafka_fetched_bytes_total."),
		counter("mortarmq_kafka_sent_to_follower_total", n.SentToFollower,
			"Times that the leader sent the Kafka consumer of a partition to a follower in its rack."),
		counter("mortarmq_kafka_sent_to_leader_total", n.SentToLeader,
			"Times that a follower sent the Kafka consumer of a partition back to the leader."),
	}
}

func shareCounters(n kafka.ShareStats) []admin.Counter {
	return []admin.Counter{
		gauge("mortarmq_kafka_share_sessions", n.Sessions, "Open share sessions: at most 2,000."),
		gauge("mortarmq_kafka_share_held_records", n.Held, "Records that share consumers hold."),
		counter("mortarmq_kafka_share_acquired_records_total", n.Acquired,
			"Records sent to share consumers, retries included."),
		counter("mortarmq_kafka_share_accepted_records_total", n.Accepted, "Records that share consumers accepted."),
		counter("mortarmq_kafka_share_released_records_total", n.Released, "Records that share consumers released."),
		counter("mortarmq_kafka_share_rejected_records_total", n.Rejected, "Records that share consumers rejected."),
		counter("mortarmq_kafka_share_expired_records_total", n.Expired, "Records whose acquisition lock expired."),
		counter("mortarmq_kafka_share_refused_total", n.Refused,
			"Members of share groups and share sessions that were refused at a limit."),
	}
}

func kafkaClusterCounters(n kafka.Stats, m kafka.Membership) []admin.Counter {
	return []admin.Counter{
		gauge("mortarmq_kafka_replica_groups", int64(len(m.Members)),
			"Replica groups that form one Kafka cluster with this one, itself included; 0 without a home."),
		gauge("mortarmq_kafka_replica_groups_silent", int64(len(m.Silent)),
			"Those of them that this node has not heard from for 3 s; 0 on a follower."),
		counter("mortarmq_kafka_home_requests_total", n.SentToHome,
			"Kafka requests that the home has served for this secondary."),
	}
}

// CorruptKafkaGroups counts a group once, even if it is in both lists.
func CorruptKafkaGroups(offsets, members []string) admin.Counter {
	groups := slices.Concat(offsets, members)
	slices.Sort(groups)
	return admin.Counter{
		Name: "mortarmq_kafka_corrupt_groups", Gauge: true, Value: float64(len(slices.Compact(groups))),
		Help: "Kafka groups that are stopped by a corrupt stored offset, member or config; 0 on a follower.",
	}
}
