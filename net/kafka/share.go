package kafka

import (
	"context"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/waits/sendwait"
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
		s.mountRoutes(s.shareCoordinator.Routes())
		s.routes[int16(kmsg.ShareFetch)] = route{minVersion: 1, maxVersion: 2, serve: (*conn).shareFetch}
	}
}

// shareFetch serves ShareFetch. It charges the response to the same memory budget as Fetch.
func (c *conn) shareFetch(req kmsg.Request) kmsg.Response {
	const copies = 2 // the records, and the response's frame
	f, fetch := &c.fetcher, req.(*kmsg.ShareFetchRequest)
	f.reservedMemory.account, f.missingBytes = c.accounts[forFetch], 0
	fetch.MaxBytes = int32(min(int64(fetch.MaxBytes), f.reservedMemory.account.Allowance()/copies))
	defer f.requestMissingMemory(c)
	var timer *sendwait.Response
	if c.s.opts.SendWaits.Active() {
		timer = &f.sendTimer.response
	}
	return c.s.shareCoordinator.Fetch(&c.Call, fetch, timer, func(bytes int) []byte {
		f.memoryRequest.collect(&f.reservedMemory)
		if !f.reserveAtLeast(copies * bytes) {
			f.reservedMemory.release()
			f.missingBytes = copies * bytes
			return nil
		}
		f.reservedMemory.resize(copies * bytes)
		f.shareFetchBuffer = getBuffer(bytes)
		return *f.shareFetchBuffer
	})
}

// PrepareTransfer prepares for a leader transfer. It returns an error while share consumers still hold records from
// work queues with order per key or a limit on their jobs in flight, because a change of leader could then reorder a
// key's records or exceed the limit. It does not block, so the caller must repeat it until it returns nil.
func (s *Server) PrepareTransfer() error { return s.shareCoordinator.PrepareLeaderTransfer() }

// PrepareStop is like PrepareTransfer, but for a shutdown: delivery does not resume, and it blocks until share
// consumers hold no such records or ctx ends. The client port must still be running, because share groups acknowledge
// through it.
func (s *Server) PrepareStop(ctx context.Context) { s.shareCoordinator.PrepareStop(ctx) }
