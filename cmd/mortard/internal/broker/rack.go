package broker

import (
	"time"

	"github.com/mortarmq/mortarmq/cmd/mortard/internal/config"
	"github.com/mortarmq/mortarmq/net/admin"
	"github.com/mortarmq/mortarmq/net/kafka"
)

// useRack lets the Kafka listener serve the consumers of this node's rack, and refer those of other racks.
func (b *broker) useRack(o *kafka.Options) {
	o.Rack, o.NodeID = b.config.Rack, b.config.NodeID
	if n := b.node; n != nil {
		o.ExpediteCommits = func(follower int, d time.Duration) { n.ExpediteCommits(config.ReplicaID(follower), d) }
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
