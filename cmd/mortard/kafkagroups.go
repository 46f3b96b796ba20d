package main

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/cmd/mortard/internal/httpapi"
	"github.com/mortarmq/mortarmq/internal/access"
)

var _ httpapi.KafkaSource = (*source)(nil)

// AdministerKafka implements httpapi.KafkaSource.
func (s *source) AdministerKafka(ctx context.Context, who *access.Session, req kmsg.Request) (kmsg.Response, error) {
	srv := s.kafka.Load()
	if srv == nil {
		return nil, httpapi.ErrNoKafka
	}
	return srv.Administer(ctx, who, req)
}
