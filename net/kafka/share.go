package kafka

import (
	"context"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/net/kafka/internal/share"
)

// startShareGroups adds the requests of share groups, if there are work queues for them.
func (s *Server) startShareGroups() {
	s.shares = share.New(s.ctx, share.Options{
		View: s.opts.Broker.View, Groups: s.groups, Queues: s.opts.Queues, TopicName: s.topicDirectory.name,
		DefaultLease: s.opts.DefaultLease, Logger: s.opts.Logger,
	})
	s.groups.SetShares(s.shares)
	if s.opts.Queues != nil {
		s.running.Go(func() {
			s.shares.Run()
			s.opts.Queues.Close()
		})
		s.mountFeatureRoutes(feature.KafkaGroupTypes, s.shares.Routes())
		s.routes[int16(kmsg.ShareFetch)] = route{
			minVersion: 1, maxVersion: 2, level: feature.KafkaGroupTypes.Level, serve: (*conn).shareFetch,
		}
	}
}

// shareFetch charges its response to the same memory budget as Fetch.
func (c *conn) shareFetch(req kmsg.Request) kmsg.Response {
	c.fetcher.reserved.budget = c.s.memory.fetch
	return c.s.shares.Fetch(&c.Call, req.(*kmsg.ShareFetchRequest), func(bytes int) []byte {
		if !c.fetcher.resizeReservation(2 * bytes) { // the response's frame is a second copy
			return nil
		}
		c.fetcher.shareRecords = getBuffer(bytes)
		return *c.fetcher.shareRecords
	})
}

// PrepareTransfer recalls the records with order per key from share consumers. It returns an error while it waits for
// some, because a change of leader could then reorder a key. It does not block, and must be called repeatedly.
func (s *Server) PrepareTransfer() error { return s.shares.PrepareTransfer() }

// PrepareStop recalls those records permanently, and waits for them until ctx ends. It needs the client port.
func (s *Server) PrepareStop(ctx context.Context) { s.shares.PrepareStop(ctx) }
