package broker

import (
	"context"
	"errors"
	"time"

	goclient "github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/net/admin"
	"github.com/mortarmq/mortarmq/net/kafka"
)

// dialForShareGroup connects only to this node, because a share session ends with the node's leadership.
func (b *broker) dialForShareGroup(
	ctx context.Context, session *access.Session, opts ...goclient.Option,
) (*goclient.Client, error) {
	srv := b.source.client.Load()
	if srv == nil {
		return nil, errors.New("the broker is starting")
	}
	return goclient.Dial(ctx, srv.Addr().String(), append(opts,
		goclient.WithDialer(srv.KafkaDialer(session)), goclient.WithReadPreference(goclient.ReadLeader),
		goclient.WithBackoff(50*time.Millisecond, time.Second), goclient.WithLogger(nil))...)
}

// recallShareWorkers implements engine.NodeOptions.PrepareTransfer.
func (s *source) recallShareWorkers() error {
	if srv := s.kafka.Load(); srv != nil {
		return srv.PrepareTransfer()
	}
	return nil
}

// stopShareWorkers gives the share consumers of queues with order per key a moment to finish their records.
func (b *broker) stopShareWorkers() {
	if srv := b.source.kafka.Load(); srv != nil {
		ctx, cancel := context.WithTimeout(context.Background(), recallTimeout)
		defer cancel()
		srv.PrepareStop(ctx)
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
