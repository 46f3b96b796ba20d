package kafka

import (
	"sync"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/importwire"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

// startWithLongGaps imports three messages. The two gaps between them take fetchOnce several reads each.
func startWithLongGaps(t *testing.T, clock func() time.Time) *importedLog {
	l := startImport(t)
	l.put(0, "first")
	for range 2 {
		l.gap(200 * importwire.MaxGap)
		l.put(0, "next")
	}
	l.opts.skipClock = clock
	l.reopen()
	return l
}

// fetchOnce returns the offsets of a small response's messages, its number of control batches, and the next position.
func (l *importedLog) fetchOnce(position int64) (offsets []int64, markers int, next int64) {
	l.t.Helper()
	req := fetchRequest("t", position)
	req.Topics[0].Partitions[0].PartitionMaxBytes = 2048
	for _, b := range sparseBatches(l.t, l.conn.fetch(req)[0].RecordBatches) {
		const control = 1 << 5
		if b.Attributes&control != 0 {
			markers++
		} else {
			offsets = append(offsets, b.FirstOffset)
		}
		next = b.FirstOffset + int64(b.LastOffsetDelta) + 1
	}
	if next <= position {
		l.t.Fatalf("the consumer stays at offset %d", position)
	}
	return offsets, markers, next
}

// tickingClock returns a clock that advances by step whenever it is read.
func tickingClock(step time.Duration) func() time.Time {
	now := time.Unix(1, 0)
	return func() time.Time {
		now = now.Add(step)
		return now
	}
}

func TestFetch_OnlySlowSkippingEndsARequestInAGap(t *testing.T) {
	for name, c := range map[string]struct {
		timePerRead time.Duration
		wantMarkers bool
	}{
		"each gap is skipped in time": {maxSkipTime / 8, false},
		"a gap takes too long":        {maxSkipTime / 2, true},
	} {
		t.Run(name, func(t *testing.T) {
			l := startWithLongGaps(t, tickingClock(c.timePerRead))
			var all []int64
			allMarkers := 0
			for position := int64(0); position < l.end; {
				offsets, markers, next := l.fetchOnce(position)
				all, allMarkers, position = append(all, offsets...), allMarkers+markers, next
			}
			l.want("the consumer", all, l.offsets)
			if (allMarkers > 0) != c.wantMarkers {
				t.Errorf("got %d control batches", allMarkers)
			}
		})
	}
}

func TestFetch_ASlowReadAheadIsNotTheClientsStall(t *testing.T) {
	readingAhead, resumed := make(chan struct{}), make(chan struct{})
	l := startWithLongGaps(t, sync.OnceValue(func() time.Time {
		close(readingAhead)
		<-resumed
		return time.Unix(1, 0)
	}))
	resume := sync.OnceFunc(func() { close(resumed) })
	defer resume()
	_, _, position := l.fetchOnce(0)
	<-readingAhead
	await.True(t, "the response is no longer watched", func() bool {
		watched := false
		l.kafka.eachConn(func(c *conn) {
			c.transfer.mu.Lock()
			defer c.transfer.mu.Unlock()
			watched = watched || c.transfer.account != nil
		})
		return !watched
	})
	l.checkTransfers(2 * maxIdleChecks)
	resume()
	offsets, _, _ := l.fetchOnce(position)
	l.want("the next request", offsets, l.offsets[1:2])
}
