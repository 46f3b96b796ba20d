package broker

import (
	"context"
	"errors"
	"time"

	goclient "github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/access"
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
		goclient.WithBackoff(50*time.Millisecond, time.Second), goclient.WithLogger(nil), b.source.withLocalLeaders())...)
}

// recallShareWorkers implements cluster.NodeOptions.PrepareTransfer.
func (s *source) recallShareWorkers() error {
	if srv := s.kafka.Load(); srv != nil {
		return srv.PrepareTransfer()
	}
	return nil
}

// stopShareWorkers gives the share consumers of ordered or limited queues a moment to finish their records.
func (b *broker) stopShareWorkers() {
	if srv := b.source.kafka.Load(); srv != nil {
		ctx, cancel := context.WithTimeout(context.Background(), recallTimeout)
		defer cancel()
		srv.PrepareStop(ctx)
	}
}
