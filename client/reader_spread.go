package client

import (
	"context"
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/protocol"
)

// spreadReader merges the pages of one ordinary Reader for each share. The shares that have a page take turns.
type spreadReader struct {
	opts   ReaderOptions
	shares *shareSessions[Reader]
	pages  chan page
}

func (c *Client) newSpreadReader(ctx context.Context, route *Route, opts ReaderOptions) (*Reader, error) {
	if err := checkPartitions(opts.Partitions, route.Partitions()); err != nil {
		return nil, err
	}
	s := &spreadReader{opts: opts, pages: make(chan page)}
	s.shares = newShareSessions(c, route, s.open, s.forward)
	if len(opts.Partitions) == 0 {
		s.shares.skipUnrelated(ctx)
	}
	err := s.shares.openNow(ctx, 0)
	if err == nil && len(opts.Partitions) == 0 && len(s.shares.sessions()) == 0 {
		err = errNoDeadLetters
	}
	if err != nil {
		s.close()
		return nil, err
	}
	r := &Reader{spread: s, name: route.Topic, pages: s.pages, done: s.shares.ctx.Done()}
	for _, share := range s.shares.sessions() {
		r.open, r.stale = r.open+share.open, r.stale || share.stale
		for _, p := range share.ranges {
			p.Partition += share.fetcher.first
			r.ranges = append(r.ranges, p)
		}
	}
	if !opts.StopAtEnd {
		r.open++ // more shares may come
	}
	s.shares.start(!opts.StopAtEnd)
	context.AfterFunc(s.shares.ctx, s.close)
	return r, nil
}

func (s *spreadReader) open(ctx context.Context, share *Client, slot *shareSlot[Reader]) (*Reader, error) {
	route, opts := s.shares.route(), s.opts
	var wanted bool
	if opts.Partitions, wanted = localPartitions(opts.Partitions, route, slot.index); !wanted {
		return nil, nil
	}
	if slot.late {
		opts.From = Earliest()
	}
	reads := share.newReadRoute(route.Topic)
	t, err := reads.lookup(ctx)
	if err != nil {
		return nil, err
	}
	return share.openReader(ctx, t, reads, opts, slot.first, max(readAhead/len(route.Shares), maxFetchBytes))
}

func (s *spreadReader) forward(ctx context.Context, share *Reader) error {
	for {
		select {
		case p := <-share.pages:
			select {
			case s.pages <- p:
			case <-ctx.Done():
				return ErrClosed
			}
		case <-share.done:
			return share.fetcher.err
		case <-ctx.Done():
			return ErrClosed
		}
	}
}

func (s *spreadReader) close() {
	for _, share := range s.shares.stop() {
		_ = share.Close() // always nil
	}
}

// checkPartitions checks ascending partition numbers against a topic's count.
func checkPartitions(partitions []uint16, count int) error {
	if n := len(partitions); n > 0 && int(partitions[n-1]) >= count {
		return fmt.Errorf("partition %d is outside 0..%d: %w", partitions[n-1], count-1, protocol.CodeUnknownPartition)
	}
	return nil
}

// localPartitions returns which of some ascending global partitions are in a share, by their local numbers, and whether there are any. Empty means all,
// for the argument and the result.
func localPartitions(global []uint16, route *Route, share int) (local []uint16, wanted bool) {
	first := uint16(route.FirstPartition(share))
	from, _ := slices.BinarySearch(global, first)
	to, _ := slices.BinarySearch(global, first+route.Shares[share].Partitions)
	for _, p := range global[from:to] {
		local = append(local, p-first)
	}
	return local, len(global) == 0 || len(local) > 0
}
