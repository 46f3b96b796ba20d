package kafka

import (
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/net/kafka/internal/record"
)

// confirmResend checks a batch that its shard treated as a duplicate. It returns 0 if the batch matches one of the
// producer's last five, and otherwise an error code. Producer state that was loaded from a snapshot does not say where
// batches begin, so confirmResend reads up to six records from the log to find out.
func confirmResend(e *engine.Engine, b *producedBatch) int16 {
	spans, left := b.Doubt.Spans, b.Doubt.Batches
	for _, span := range spans {
		for next := max(span.First, b.First); next <= span.Last; {
			stored, code := lookUpBatch(e, b.Topic, b.Partition, next)
			if code == api.ErrOffsetOutOfRange { // retention removed the records, so each span counts as one batch
				stored.first, stored.last = span.First, span.Last
			} else if code != 0 {
				return code
			}
			differs := next == b.First && (stored.first != b.First || stored.last != b.First+uint64(b.messageCount)-1)
			if left--; differs || left < 0 {
				return api.ErrOutOfOrderSequenceNumber
			}
			next = stored.last + 1
		}
	}
	return 0
}

// appendTimeOf returns when a batch was stored, in Unix milliseconds. For a duplicate, that is the time of the
// original. If the original cannot be read, it is the time of the partition's last record.
func appendTimeOf(e *engine.Engine, b *producedBatch) uint64 {
	if b.Resent {
		if stored, code := lookUpBatch(e, b.Topic, b.Partition, b.First); code == 0 {
			return stored.timeMs
		}
	}
	return b.TimeMs
}

// storedBatchBounds holds the first and last sequence of a stored record, and its timestamp.
type storedBatchBounds struct{ first, last, timeMs uint64 }

// lookUpBatch finds the record that holds a committed sequence. Any goroutine may call it.
func lookUpBatch(e *engine.Engine, t *coord.Topic, partition uint16, sequence uint64) (storedBatchBounds, int16) {
	var done engineWaitGroup
	done.Add(1)
	r := engine.Read{Topic: t, Partition: partition, From: sequence, MaxBytes: 1, Wait: time.Second, Sink: &done}
	r.Uncommitted = true
	in := e.NewIngress()
	in.Read(&r)
	if in.Flush() {
		in.Lend()
	}
	done.Wait()
	defer r.Release()
	switch {
	case r.Code != 0:
		return storedBatchBounds{}, readErrorCode(r.Code)
	case r.Extent.Dense > sequence, r.Result.Start > sequence:
		return storedBatchBounds{}, api.ErrOffsetOutOfRange
	case len(r.Records) == 0:
		return storedBatchBounds{}, api.ErrRequestTimedOut
	}
	first, last, timeMs := record.FirstRecordBounds(r.Records)
	return storedBatchBounds{first, last, timeMs}, 0
}
