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
	// indexedReadBytes is the size of one read within a range that the time index has selected. It is large enough for
	// the records of one index entry.
	indexedReadBytes = 128 << 10
	// maxUpperBoundTries bounds the guesses that findLatest makes for a partition's latest timestamp. Each guess is an
	// upper bound from the time index. After the last guess, findLatest scans all ranges that could have a later
	// timestamp.
	maxUpperBoundTries = 3
)

// timeSearch is one lookup by time. The engine's time index rules out most of the partition, and the search scans the
// rest. After a failure, errorCode is set and nothing more is read.
type timeSearch struct {
	ctx       context.Context
	c         *conn
	extent    *partitionExtent
	encoder   *record.Encoder
	errorCode int16
	// maxScannedMs is the latest timestamp that the last call of searchRanges has read. maxSkippedMs is an upper bound
	// on the timestamps in the ranges that it skipped.
	maxScannedMs, maxSkippedMs int64
}

// findByTimestamp returns the first message whose timestamp is at least timeMs. If timeMs is maxTimestampQuery, it
// returns the first message that has the partition's latest timestamp.
func (c *conn) findByTimestamp(
	ctx context.Context, e *partitionExtent, timeMs int64,
) (found record.TimeMatch, code int16) {
	s := timeSearch{ctx: ctx, c: c, extent: e, encoder: encoderPool.Get().(*record.Encoder)}
	defer encoderPool.Put(s.encoder)
	s.encoder.TopicUsesAppendTime = usesAppendTime(e.topic)
	if timeMs == maxTimestampQuery {
		found = s.findLatest()
	} else {
		found = s.searchRanges(timeMs, timeMs)
	}
	return found, s.errorCode
}

// findLatest returns the first message with the latest timestamp. That timestamp is normally the time index's highest
// upper bound. If the message with that bound has been purged, findLatest tries the next lower bound.
func (s *timeSearch) findLatest() record.TimeMatch {
	found := s.searchRanges(math.MaxInt64, math.MaxInt64)
	for probes := 0; found.Sequence == 0 && s.errorCode == 0; probes++ {
		if probes >= maxUpperBoundTries { // scan every range that may have a later timestamp than the latest seen
			s.searchRanges(s.maxScannedMs, math.MaxInt64)
		}
		latestMs := max(s.maxScannedMs, s.maxSkippedMs)
		if latestMs < 0 { // no message has a timestamp, and Kafka then returns the first
			return s.searchRanges(math.MinInt64, math.MinInt64)
		}
		found = s.searchRanges(latestMs, latestMs)
	}
	return found
}

// searchRanges returns the first message with a timestamp of at least timeMs. It scans only the ranges that, according
// to the time index, may have a timestamp of at least boundMs.
func (s *timeSearch) searchRanges(boundMs, timeMs int64) (found record.TimeMatch) {
	s.maxScannedMs, s.maxSkippedMs = math.MinInt64, math.MinInt64
	end := s.extent.committedSequence + 1
	for from := s.extent.oldestSequence; from < end && found.Sequence == 0 && s.errorCode == 0; {
		q := engine.TimeLookup{AtLeastMs: boundMs, AppendTime: s.encoder.TopicUsesAppendTime}
		s.read(&engine.Read{From: from, Times: &q})
		s.maxSkippedMs = max(s.maxSkippedMs, q.SkippedMs)
		readBytes, scanTo := indexedReadBytes, uint64(q.ScanTo)
		if q.ScanTo == engine.Unindexed {
			readBytes, scanTo = maxReadBytes, end
		}
		for from = uint64(q.Next); from < scanTo && found.Sequence == 0 && s.errorCode == 0; {
			found, from = s.scan(from, readBytes, timeMs)
		}
	}
	return found
}

// scan reads up to maxBytes of records, starting at the sequence from, and searches them for a timestamp of at least
// timeMs. next is the sequence after the records that it read.
func (s *timeSearch) scan(from uint64, maxBytes int, timeMs int64) (found record.TimeMatch, next uint64) {
	r := engine.Read{From: from, MaxBytes: maxBytes}
	s.read(&r)
	defer r.Release()
	found, latestMs, err := s.encoder.SearchByTime(r.Records, from, timeMs)
	if err != nil {
		s.errorCode = api.ErrKafkaStorageError
	}
	s.maxScannedMs = max(s.maxScannedMs, latestMs)
	return found, max(from, r.Result.Next)
}

func (s *timeSearch) read(r *engine.Read) {
	if s.ctx.Err() != nil {
		s.errorCode = api.ErrRequestTimedOut
		return
	}
	r.Topic, r.Partition, r.Wait = s.extent.topic, s.extent.partition, time.Second
	r.Uncommitted = true // as in Kafka, whose lookups find aborted messages too
	s.c.readAndWait(r)
	s.errorCode = readErrorCode(r.Code)
}
