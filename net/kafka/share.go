package kafka

import (
	"context"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/net/kafka/internal/share"
)

// startShareGroups creates the share coordinator. If Options.Queues is set, it also runs the coordinator and adds the
// routes of share groups.
func (s *Server) startShareGroups() {
	s.shareCoordinator = share.New(s.ctx, share.Options{
		EngineView: s.opts.Broker.View, GroupCoordinator: s.groupCoordinator, Queues: s.opts.Queues,
		TopicName: s.topicNameCache.nameOfID, DefaultLease: s.opts.DefaultLease, Logger: s.opts.Logger,
	})
	s.groupCoordinator.SetShareCoordinator(s.shareCoordinator)
	if s.opts.Queues != nil {
		s.goroutines.Go(func() {
			s.shareCoordinator.Run()
			s.opts.Queues.Close()
		})
		s.mountFeatureRoutes(feature.KafkaGroupTypes, s.shareCoordinator.Routes())
		s.routes[int16(kmsg.ShareFetch)] = route{
			minVersion: 1, maxVersion: 2, minFeatureLevel: feature.KafkaGroupTypes.Level, serve: (*conn).shareFetch,
		}
	}
}

// shareFetch serves ShareFetch. It charges the response to the same memory budget as Fetch.
func (c *conn) shareFetch(req kmsg.Request) kmsg.Response {
	c.fetcher.reservedMemory.budget = c.s.memory.fetch
	return c.s.shareCoordinator.Fetch(&c.Call, req.(*kmsg.ShareFetchRequest), func(bytes int) []byte {
		if !c.fetcher.resizeReservation(2 * bytes) { // the response's frame is a second copy
			return nil
		}
		c.fetcher.shareFetchBuffer = getBuffer(bytes)
		return *c.fetcher.shareFetchBuffer
	})
}

// PrepareTransfer prepares for a leader transfer. It returns an error while share consumers still hold records from
// work queues with order per key, because a change of leader could then reorder a key's records. It does not block, so
// the caller must repeat it until it returns nil.
func (s *Server) PrepareTransfer() error { return s.shareCoordinator.PrepareLeaderTransfer() }

// PrepareStop is like PrepareTransfer, but for a shutdown: delivery does not resume, and it blocks until share
// consumers hold no such records or ctx ends. The client port must still be running, because share groups acknowledge
// through it.
func (s *Server) PrepareStop(ctx context.Context) { s.shareCoordinator.PrepareStop(ctx) }
