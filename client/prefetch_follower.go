package client

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

// maxPrefetchesInFlight is how many FETCH requests may be in flight. A follower's shard makes that many reads at once.
const maxPrefetchesInFlight = 4

var errFollowerBackoff = errors.New("client: a follower has failed a moment ago")

// followerFetcher is the state of the goroutine that fills a prefetcher from a follower. A connection may have only one
// open FETCH per partition. To keep the follower busy, the next FETCH is sent as soon as the previous records arrive,
// before they are verified.
type followerFetcher struct {
	client     *Client
	log        *slog.Logger
	topic      Topic
	binding    *topicBinding
	leaderAddr string
	prefetcher *prefetcher

	conn              *readConn
	stopCloseOnCancel func() bool
	inflight          []pendingFetch // in the order sent
	usedAt, failedAt  time.Time
}

// pendingFetch is a FETCH without a response.
type pendingFetch struct {
	referral     *backlogReferral // nil once the records have arrived
	fromSequence uint64
}

// run fetches until ctx ends.
func (f *followerFetcher) run(ctx context.Context) {
	defer f.closeConn()
	idle := time.NewTicker(f.client.cfg.TickInterval)
	defer idle.Stop()
	for ctx.Err() == nil {
		err := f.sendFetches(ctx)
		for err == nil && len(f.inflight) > 0 {
			err = f.receive(ctx)
		}
		if err != nil {
			f.fail(ctx, err)
			continue
		}
		if time.Since(f.usedAt) > link.IdleTimeout {
			f.closeConn()
		}
		select {
		case <-f.prefetcher.wake:
		case <-idle.C:
		case <-ctx.Done():
		}
	}
}

// pendingIndex returns the index of the FETCH that waits for records of a partition, or -1.
func (f *followerFetcher) pendingIndex(partition uint16) int {
	return slices.IndexFunc(f.inflight, func(p pendingFetch) bool {
		return p.referral != nil && p.referral.part.id == partition
	})
}

// sendFetches sends as many fetches as the limits allow.
func (f *followerFetcher) sendFetches(ctx context.Context) error {
	for len(f.inflight) < maxPrefetchesInFlight {
		r, maxBytes := f.prefetcher.nextFetch(func(part *assignedPartition) bool { return f.pendingIndex(part.id) >= 0 })
		if r == nil {
			break
		}
		f.inflight, f.usedAt = append(f.inflight, pendingFetch{r, r.nextToFetch}), time.Now()
		if err := f.connect(ctx); err != nil {
			return err
		}
		if err := f.conn.sendFetch(r.part.id, r.nextToFetch, maxBytes, false); err != nil {
			return err
		}
	}
	return nil
}

// receive handles the next frame.
func (f *followerFetcher) receive(ctx context.Context) error {
	op, payload, err := f.conn.NextFrame()
	if err != nil {
		return err
	}
	if op == protocol.OpRecords {
		return f.onRecords(ctx, payload)
	}
	if _, answered, err := link.MatchResponse(protocol.OpFetch, op, payload); !answered {
		return err
	}
	f.endOldestFetch()
	return f.sendFetches(ctx)
}

func (f *followerFetcher) onRecords(ctx context.Context, payload []byte) error {
	var m protocol.Records
	if err := m.Decode(payload); err != nil {
		return err
	}
	i := f.pendingIndex(m.Partition)
	if i < 0 {
		return fmt.Errorf("client: %s sent records of partition %d without a request", f.conn.Addr, m.Partition)
	}
	_, next, err := batch.Span(m.Records)
	if err != nil {
		return err
	}
	r, run, final := f.inflight[i].referral, prefetchedRange{firstSequence: f.inflight[i].fromSequence}, false
	f.inflight[i].referral = nil
	if run.firstSequence == r.nextToReport {
		r.nextToFetch = next
		if err = f.sendFetches(ctx); err == nil {
			final, err = run.decode(m.Records, f.conn, f.prefetcher.copyOnArrival.Load())
		}
	}
	f.prefetcher.reportFetch(r, run, final)
	return err
}

// endOldestFetch removes the oldest FETCH in flight. If that FETCH brought no records, prefetching ends for its
// partition, and the leader sends the backlog itself.
func (f *followerFetcher) endOldestFetch() {
	if p := f.inflight[0]; p.referral != nil {
		f.prefetcher.reportFetch(p.referral, prefetchedRange{firstSequence: p.fromSequence}, true)
	}
	f.inflight = slices.Delete(f.inflight, 0, 1)
}

// fail ends the connection and its fetches.
func (f *followerFetcher) fail(ctx context.Context, err error) {
	for f.closeConn(); len(f.inflight) > 0; {
		f.endOldestFetch()
	}
	if ctx.Err() == nil && !errors.Is(err, errFollowerBackoff) {
		f.failedAt = time.Now()
		f.log.Info("no follower serves the backlog; reading it from the leader", "error", err)
	}
}

// connect opens a connection to a follower if there is none. It gets their addresses over a new connection to the
// leader, because the session's own is busy.
func (f *followerFetcher) connect(ctx context.Context) error {
	if f.conn != nil {
		return nil
	}
	if time.Since(f.failedAt) < followerRetryDelay {
		return errFollowerBackoff
	}
	c := f.client
	at, err := c.openReadConn(ctx, f.leaderAddr, f.topic.Name)
	if err != nil {
		return err
	}
	if !at.hasSameTopic(&f.topic, f.binding) {
		at.Close()
		return errTopicReplaced
	}
	if at.role != protocol.NodeFollowing { // behind a load balancer, the leader's address may have reached a follower
		defer at.Close()
		if at, err = c.openFollower(ctx, at); err != nil {
			return err
		}
	}
	at.ReadTimeout = followerTimeout
	f.conn, f.stopCloseOnCancel = at, context.AfterFunc(ctx, at.Close)
	return nil
}

func (f *followerFetcher) closeConn() {
	if f.conn != nil {
		f.stopCloseOnCancel()
		f.conn.Close()
		f.conn = nil
	}
}

// decode verifies records and adds their messages to r, from sequence r.firstSequence on and up to about
// maxDecodedBytes. If the argument owned is true, batches are taken out of their pooled buffers. The result final says
// that prefetching cannot continue, so the leader must send the next message itself. After an error, the messages that
// were already added are still valid.
func (r *prefetchedRange) decode(records []byte, from batch.Owner, owned bool) (final bool, err error) {
	var blocks blockCopier
	s := batch.Scanner{Keep: blocks.copyBytes, Owner: from}
	defer s.Close()
	total := 0
	for s.Reset(records); r.memoryBytes < maxDecodedBytes; {
		p := prefetchedRecord{storedBatch: s.NextRun()}
		if (p.storedBatch == nil && !s.Next()) || r.count+p.count() > protocol.MaxBatchCount {
			break
		}
		if r.count == 0 && s.Sequence < r.firstSequence {
			if r.firstSequence-s.Sequence >= uint64(p.count()) {
				continue
			}
			p.storedBatch.SplitFront(int(r.firstSequence - s.Sequence)).Release() // the first batch begins too early
		} else if s.Sequence != r.firstSequence+uint64(r.count) {
			return true, nil
		}
		if needsLeader(&s.Stored) {
			return true, nil
		}
		if p.storedBatch == nil {
			p.single, total = s.Stored, total+s.Size
		} else if total += p.storedBatch.Size(); owned {
			p.storedBatch.Detach()
		}
		r.records, r.count = append(r.records, p), r.count+p.count()
		r.creditBytesPerMessage, r.memoryBytes = (total+r.count-1)/r.count, total+len(r.records)*decodedOverheadBytes
	}
	return s.Err() != nil, s.Err()
}

// needsLeader reports whether m is delayed or redriven. Only the leader knows whether the group may get such a message
// now.
func needsLeader(m *batch.Stored) bool { return m.DelayMs > 0 || m.Redriven }
