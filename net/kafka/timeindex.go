package kafka

import (
	"context"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/net/kafka/internal/record"
)

// Producer times are in no order, and the store indexes only the broker's. The first lookup by time therefore scans a partition from its
// start, and notes the latest timestamp of each span on the way. Later lookups read only the span that has their answer.
const (
	spanBytes      = 1 << 20
	maxTimeIndexes = 1 << 14
)

type timeIndexes struct {
	mu  sync.Mutex
	all map[partitionKey]*timeIndex
}

// timeIndex covers consecutive sequences of a partition. busy is its lock.
type timeIndex struct {
	busy  chan struct{}
	spans []timeSpan
	// appendTime is the topic's timestamp type when the spans were read.
	appendTime bool
}

// timeSpan describes the sequences from first up to but not including end.
type timeSpan struct {
	first, end uint64
	latest     int64
	bytes      int
}

func (x *timeIndexes) of(key partitionKey) *timeIndex {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.all[key] == nil {
		if x.all == nil || len(x.all) >= maxTimeIndexes {
			x.all = map[partitionKey]*timeIndex{}
		}
		x.all[key] = &timeIndex{busy: make(chan struct{}, 1)}
	}
	return x.all[key]
}

// timeSearch is one lookup. After a failure, code is set and scans do nothing.
type timeSearch struct {
	ctx     context.Context
	c       *conn
	e       *extent
	index   *timeIndex
	encoder *record.Encoder
	code    int16
}

// findTime returns the first message whose timestamp is at least timeMs, or for maxTimestamp the first with the latest one. A lookup that
// times out keeps its progress for the client's retry.
func (c *conn) findTime(ctx context.Context, e *extent, timeMs int64) (record.Match, int16) {
	s := timeSearch{ctx: ctx, c: c, e: e, index: c.s.times.of(keyOf(e.topic, e.partition)), encoder: encoders.Get().(*record.Encoder)}
	defer encoders.Put(s.encoder)
	select {
	case s.index.busy <- struct{}{}:
		defer func() { <-s.index.busy }()
	case <-ctx.Done():
		return record.Match{}, api.ErrRequestTimedOut
	}
	s.encoder.AppendTime = usesAppendTime(e.topic)
	if s.encoder.AppendTime != s.index.appendTime {
		s.index.spans, s.index.appendTime = nil, s.encoder.AppendTime
	}
	s.trim()
	found := s.find(timeMs)
	if found.Sequence == 0 && s.code == 0 && timeMs == maxTimestamp && e.topic.Settings.Compacted() {
		s.index.spans = nil // the latest message that they know has been replaced
		found = s.find(timeMs)
	}
	return found, s.code
}

// find is findTime once the index is locked.
func (s *timeSearch) find(timeMs int64) record.Match {
	if timeMs == maxTimestamp {
		s.extend(math.MaxInt64)
		for _, span := range s.index.spans {
			timeMs = max(timeMs, span.latest)
		}
	}
	for _, span := range s.index.spans {
		if span.latest >= timeMs {
			if found, _ := s.scan(span.first, span.end, timeMs); found.Sequence != 0 || s.code != 0 {
				return found
			}
		}
	}
	return s.extend(timeMs)
}

// trim forgets what retention has removed.
func (s *timeSearch) trim() {
	x, oldest := s.index, s.e.oldest
	x.spans = slices.DeleteFunc(x.spans, func(span timeSpan) bool { return span.end <= oldest })
	if len(x.spans) > 0 && x.spans[0].first < oldest {
		if _, rest := s.scan(oldest, x.spans[0].end, math.MaxInt64); s.code == 0 {
			x.spans[0].first, x.spans[0].latest = oldest, rest.latest
		}
	}
}

// extend indexes more of the partition, until it finds timeMs or reaches the end.
func (s *timeSearch) extend(timeMs int64) (found record.Match) {
	x := s.index
	for found.Sequence == 0 {
		n, from := len(x.spans), s.e.oldest
		if n > 0 {
			from = x.spans[n-1].end
		}
		if from > s.e.last {
			break
		}
		var span timeSpan
		if found, span = s.scan(from, from+1, timeMs); s.code != 0 {
			break
		}
		if n == 0 || x.spans[n-1].bytes >= spanBytes {
			x.spans = append(x.spans, span)
		} else {
			last := &x.spans[n-1]
			last.end, last.latest, last.bytes = span.end, max(last.latest, span.latest), last.bytes+span.bytes
		}
	}
	return found
}

// scan reads from first until it has found timeMs or passed end, and describes all that it has read.
func (s *timeSearch) scan(first, end uint64, timeMs int64) (found record.Match, span timeSpan) {
	span = timeSpan{first: first, end: first, latest: math.MinInt64}
	for s.code == 0 && span.end < end && found.Sequence == 0 {
		if s.ctx.Err() != nil {
			s.code = api.ErrRequestTimedOut
			break
		}
		r := engine.Read{Topic: s.e.topic, Partition: s.e.partition, From: span.end, MaxBytes: maxReadBytes, Wait: time.Second}
		r.Uncommitted = true // as in Kafka, whose lookups find aborted messages too
		s.c.read(&r)
		match, latest, err := s.encoder.Search(r.Records, r.From, timeMs)
		found, span.latest, span.bytes, span.end = match, max(span.latest, latest), span.bytes+len(r.Records), max(span.end, r.Result.Next)
		s.code = readError(r.Code)
		if err != nil {
			s.code = api.ErrKafkaStorageError
		}
		r.Release()
	}
	return found, span
}
