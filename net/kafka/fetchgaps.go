package kafka

import (
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

const (
	// maxEmptyReads bounds the consecutive reads of one partition that return only aborted or compacted messages,
	// within one request.
	maxEmptyReads = 64
	// maxSkipTime bounds the time for which a request skips gaps, in all of its partitions. Gaps never fill a response.
	// On a slow disk, the client would otherwise time out and repeat the same request forever.
	maxSkipTime = 2 * time.Second
)

// skipTimer measures how long a request has been skipping gaps.
type skipTimer struct{ started time.Time }

func (t *skipTimer) reset() { t.started = time.Time{} }

// hasExpired reports whether maxSkipTime has passed since the first call after a reset.
func (t *skipTimer) hasExpired(now time.Time) bool {
	if t.started.IsZero() {
		t.started = now
	}
	return now.Sub(t.started) >= maxSkipTime
}

// skipGap moves p past a read that has found only aborted or compacted messages.
//
// Kafka Streams and Kafka Connect read until their position reaches the end offset. So if the gap reaches the end of
// the partition, a control batch is added to move the consumer past it. The same is done if the gap is too long for one
// request. Other gaps get no control batch, because kafka-go passes control batches to the application.
func (c *conn) skipGap(p *partitionFetch) {
	f, r := &c.fetcher, &p.read
	r.From = r.Result.Next
	p.emptyReadCount++
	if f.skipTimer.hasExpired(c.s.opts.skipClock()) {
		f.limitReached = true
	} else if r.From <= r.Result.Last && p.emptyReadCount < maxEmptyReads {
		return
	}
	if p.batches == nil {
		p.batches = newBatchList(&c.s.memory.borrowedReadCount)
	}
	f.batchBytes += p.batches.addAbortMarker(r.From-1, c.markerEpoch(r), int64(r.Result.NowMs))
	p.bytesLeft = 0
}

// markerEpoch returns the leader epoch for a control batch at the end of the gap that r has found. Consumers commit
// that epoch, so it must not exceed the epoch of any later record.
func (c *conn) markerEpoch(r *engine.Read) int32 {
	switch {
	case r.GapEpoch != 0:
		return int32(uint32(r.GapEpoch) + c.LeaderEpochBase())
	case r.Follower: // the leader may have further records of any epoch
		return api.UnknownEpoch
	case r.Result.Next > r.Extent.End: // compaction has left no record in the gap, and none follows it yet
		return int32(c.LeaderEpoch())
	}
	return c.EpochOfStoredOffset(r.Topic)
}
