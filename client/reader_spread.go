package client

import (
	"context"
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/protocol"
)

// spreadReader merges the pages of a spread topic's fetchers, one per share, into one channel. Shares that have a page
// ready are served in turn.
type spreadReader struct {
	opts              ReaderOptions
	placementFetchers *placementSessions[fetcher]
	pages             chan fetchedPage
	// originalFetcher is the fetcher that read the topic before it became a spread topic, or nil. The Reader takes that
	// fetcher's pages directly, so they are not forwarded.
	originalFetcher *fetcher
}

func (c *Client) newSpreadReader(ctx context.Context, route *Route, opts ReaderOptions) (*Reader, error) {
	if err := checkPartitions(opts.Partitions, route.Partitions()); err != nil {
		return nil, err
	}
	s := &spreadReader{opts: opts, pages: make(chan fetchedPage)}
	s.placementFetchers = newPlacementSessions(c, route, s.openFetcher, s.forwardPages)
	if len(opts.Partitions) == 0 {
		s.placementFetchers.skipUnrelatedPlacements(ctx)
	}
	err := s.placementFetchers.openNow(ctx, 0)
	if err == nil && len(opts.Partitions) == 0 && len(s.placementFetchers.sessions()) == 0 {
		err = errNoDeadLetterTopic
	}
	if err != nil {
		s.close()
		return nil, err
	}
	r := readerOf(s.placementFetchers, s.pages, s.placementFetchers.ctx.Done(), s.placementFetchers.err)
	if !opts.StopAtEnd {
		r.unfinishedPartitionCount++ // more shares may come
	}
	s.placementFetchers.start(!opts.StopAtEnd)
	context.AfterFunc(s.placementFetchers.ctx, s.close)
	return r, nil
}

func (s *spreadReader) openFetcher(ctx context.Context, share *Client, slot *placementSlot[fetcher]) (*fetcher, error) {
	route, opts := s.placementFetchers.route(), s.opts
	var wanted bool
	opts.Partitions, wanted = localPartitions(opts.Partitions, route, slot.index)
	if !wanted {
		return nil, nil
	}
	if slot.addedLater {
		opts.From = Earliest()
	}
	reads := share.newReadNodeSelector(route.Topic)
	t, err := reads.lookUpTopic(ctx)
	if err != nil {
		return nil, err
	}
	f := newFetcher(share, t, opts)
	if err := f.open(ctx, reads, slot.placementPartitionBase,
		max(maxReadAheadBytes/len(route.Shares), maxFetchBytes)); err != nil {
		return nil, err
	}
	return f, nil
}

func (s *spreadReader) forwardPages(ctx context.Context, share *fetcher) error {
	pages := share.pages
	if share == s.originalFetcher {
		pages = nil
	}
	for {
		select {
		case p := <-pages:
			select {
			case s.pages <- p:
			case <-ctx.Done():
				return ErrClosed
			}
		case <-share.done:
			return share.err
		case <-ctx.Done():
			return ErrClosed
		}
	}
}

func (s *spreadReader) close() { closeFetchers(s.placementFetchers) }

// checkPartitions checks ascending partition numbers against a topic's count.
func checkPartitions(partitions []uint16, count int) error {
	if n := len(partitions); n > 0 && int(partitions[n-1]) >= count {
		return fmt.Errorf("partition %d is outside 0..%d: %w", partitions[n-1], count-1, protocol.CodeUnknownPartition)
	}
	return nil
}

// localPartitions converts the global partition numbers that lie in a share to the share's local numbers. The slice
// global must be sorted, and is empty for all partitions. The result wanted says whether anything is to be read from
// the share. If so, an empty local means all of its partitions.
func localPartitions(global []uint16, route *Route, share int) (local []uint16, wanted bool) {
	first := uint16(route.FirstPartition(share))
	from, _ := slices.BinarySearch(global, first)
	to, _ := slices.BinarySearch(global, first+route.Shares[share].Partitions)
	for _, p := range global[from:to] {
		local = append(local, p-first)
	}
	return local, len(global) == 0 || len(local) > 0
}
