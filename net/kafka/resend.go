package kafka

import (
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/net/kafka/internal/record"
)

// confirmResend checks a batch that its shard treated as a duplicate. It returns 0 if the batch matches one of the
// producer's last five, and otherwise an error code. Producer state that was loaded from a snapshot does not say where
// batches begin, so confirmResend reads up to six batches from the log to find out.
func confirmResend(e *engine.Engine, b *producedBatch) int16 {
	spans, left := b.Doubt.Spans, b.Doubt.Batches
	for _, span := range spans {
		for next := max(span.First, b.First); next <= span.Last; {
			stored, code := lookUpBatch(e, b, next, span.Last)
			if code == api.ErrOffsetOutOfRange { // retention removed the records, so each span counts as one batch
				stored.First, stored.Last = span.First, span.Last
			} else if code != 0 {
				return code
			}
			differs := next == b.First && (stored.First != b.First || stored.Last != b.First+uint64(b.messageCount)-1)
			if left--; differs || left < 0 {
				return api.ErrOutOfOrderSequenceNumber
			}
			next = stored.Last + 1
		}
	}
	return 0
}

// appendTimeOf returns when a batch was stored, in Unix milliseconds. For a duplicate, that is the time of the
// original. If the original cannot be read, it is the time of the partition's last record.
func appendTimeOf(e *engine.Engine, b *producedBatch) uint64 {
	if b.Resent {
		if stored, code := lookUpBatch(e, b, b.First, b.First); code == 0 {
			return stored.TimeMs
		}
	}
	return b.TimeMs
}

// lookUpReadBytes is how much lookUpBatch reads at once.
const lookUpReadBytes = 64 << 10

// lookUpBatch finds the batch that holds a committed sequence of b's partition. It looks for further parts of that
// batch up to the sequence limit. Any goroutine may call it.
func lookUpBatch(e *engine.Engine, b *producedBatch, sequence, limit uint64) (stored record.Bounds, code int16) {
	for ; code == 0 && !stored.Complete && sequence <= limit; sequence = stored.Last + 1 {
		code = readRecords(e, b.Topic, b.Partition, sequence, stored.Extend)
	}
	return stored, code
}

// readRecords passes some records to visit, which borrows them. The first one holds the given committed sequence.
func readRecords(e *engine.Engine, t *port.Topic, partition uint16, sequence uint64, visit func([]byte)) int16 {
	var done engineWaitGroup
	done.Add(1)
	r := engine.Read{
		Topic: t, Partition: partition, From: sequence, MaxBytes: lookUpReadBytes, Wait: time.Second,
		Uncommitted: true, Sink: &done,
	}
	in := e.NewIngress()
	in.Read(&r)
	if in.Flush() {
		in.Lend()
	}
	done.Wait()
	defer r.Release()
	switch {
	case r.Code != 0:
		return readErrorCode(r.Code)
	case r.Extent.Dense > sequence, r.Result.Start > sequence:
		return api.ErrOffsetOutOfRange
	case len(r.Records) == 0:
		return api.ErrRequestTimedOut
	}
	visit(r.Records)
	return 0
}
