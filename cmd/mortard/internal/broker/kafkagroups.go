package broker

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/detach"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/net/gateway/httpapi"
)

var _ httpapi.KafkaSource = (*source)(nil)

// AdministerKafka implements httpapi.KafkaSource.
func (s *source) AdministerKafka(ctx context.Context, who *access.Session, req kmsg.Request) (kmsg.Response, error) {
	srv := s.kafka.Load()
	if srv == nil {
		return nil, httpapi.ErrNoKafka
	}
	return detach.Call(ctx, &s.kafkaCalls, func() (kmsg.Response, error) { return srv.Administer(ctx, who, req) }, nil)
}

// kafkaGroups describes the Kafka groups, if q asks for groups and there is a listener.
func (s *source) kafkaGroups(ctx context.Context, e *engine.Engine, q coord.Query) ([]stat.KafkaGroup, error) {
	srv := s.kafka.Load()
	if srv == nil || !q.Groups {
		return nil, nil
	}
	return detach.Call(ctx, &s.kafkaCalls, func() ([]stat.KafkaGroup, error) { return srv.Groups(ctx, e, q) }, nil)
}
