package kafka

import (
	"context"
	"math"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/net/kafka/internal/record"
)

const (
	// indexedReadBytes is read at once from a range that the time index names. It holds the records of one entry.
	indexedReadBytes = 128 << 10
	// maxBoundProbes is how many of the index's bounds are tried as a partition's latest timestamp.
	maxBoundProbes = 3
)

// timeSearch is one lookup by time. The engine's time index rules out most of the partition, and the search scans the
// rest. After a failure, code is set and nothing more is read.
type timeSearch struct {
	ctx     context.Context
	c       *conn
	e       *partitionExtent
	encoder *record.Encoder
	code    int16
	// scannedMs is the latest timestamp that the last walk has read, and skippedMs bounds those that it has not.
	scannedMs, skippedMs int64
}

// findTime returns the first message whose timestamp is at least timeMs, or for maxTimestamp the first with the latest
// one.
func (c *conn) findTime(ctx context.Context, e *partitionExtent, timeMs int64) (found record.Match, code int16) {
	s := timeSearch{ctx: ctx, c: c, e: e, encoder: encoderPool.Get().(*record.Encoder)}
	defer encoderPool.Put(s.encoder)
	s.encoder.AppendTime = usesAppendTime(e.topic)
	if timeMs == maxTimestamp {
		found = s.findLatest()
	} else {
		found = s.walk(timeMs, timeMs)
	}
	return found, s.code
}

// findLatest returns the first message with the latest timestamp. That is the index's highest bound, unless its message
// has been purged.
func (s *timeSearch) findLatest() record.Match {
	found := s.walk(math.MaxInt64, math.MaxInt64)
	for probes := 0; found.Sequence == 0 && s.code == 0; probes++ {
		if probes >= maxBoundProbes { // read everything that may be later than what is known to exist
			s.walk(s.scannedMs, math.MaxInt64)
		}
		latestMs := max(s.scannedMs, s.skippedMs)
		if latestMs < 0 { // no message has a timestamp, and Kafka then returns the first
			return s.walk(math.MinInt64, math.MinInt64)
		}
		found = s.walk(latestMs, latestMs)
	}
	return found
}

// walk scans the ranges that may have a timestamp of at least boundMs, until it finds one of at least timeMs.
func (s *timeSearch) walk(boundMs, timeMs int64) (found record.Match) {
	s.scannedMs, s.skippedMs = math.MinInt64, math.MinInt64
	end := max(s.e.last, s.e.flushed) + 1
	for from := s.e.oldest; from < end && found.Sequence == 0 && s.code == 0; {
		q := engine.TimeLookup{AtLeastMs: boundMs, AppendTime: s.encoder.AppendTime}
		s.read(&engine.Read{From: from, Times: &q})
		s.skippedMs = max(s.skippedMs, q.SkippedMs)
		readBytes, scanTo := indexedReadBytes, uint64(q.ScanTo)
		if q.ScanTo == engine.Unindexed {
			readBytes, scanTo = maxReadBytes, end
		}
		for from = uint64(q.Next); from < scanTo && found.Sequence == 0 && s.code == 0; {
			found, from = s.scan(from, readBytes, timeMs)
		}
	}
	return found
}

// scan searches the records of one read, and returns the sequence after them.
func (s *timeSearch) scan(from uint64, maxBytes int, timeMs int64) (found record.Match, next uint64) {
	r := engine.Read{From: from, MaxBytes: maxBytes}
	s.read(&r)
	defer r.Release()
	found, latestMs, err := s.encoder.Search(r.Records, from, timeMs)
	if err != nil {
		s.code = api.ErrKafkaStorageError
	}
	s.scannedMs = max(s.scannedMs, latestMs)
	return found, max(from, r.Result.Next)
}

func (s *timeSearch) read(r *engine.Read) {
	if s.ctx.Err() != nil {
		s.code = api.ErrRequestTimedOut
		return
	}
	r.Topic, r.Partition, r.Wait = s.e.topic, s.e.partition, time.Second
	r.Uncommitted = true // as in Kafka, whose lookups find aborted messages too
	s.c.readAndWait(r)
	s.code = readErrorCode(r.Code)
}
