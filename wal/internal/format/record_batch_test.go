package format

import (
	"bytes"
	"errors"
	"testing"

	"github.com/mortarmq/mortarmq/internal/batch"
)

func batchRecord(valueLen int, tag string) Record {
	m := batch.Message{Value: bytes.Repeat([]byte("v"), valueLen)}
	if tag != "" {
		m.Headers = m.Headers.With(nil, batch.TagHeader, []byte(tag))
	}
	var b batch.Builder
	b.Add(&m)
	return Record{Flags: FlagBatch, Sequence: 7, ProducerID: 3, TimestampMs: 99, DelayMs: 5, Value: b.Finish(nil, batch.None)}
}

func TestPutVerifiedBatch_WritesTheSameBytesAsPutRecord(t *testing.T) {
	for _, valueLen := range []int{0, 1, 255, 256, 70_000} {
		for _, tag := range []string{"", "eu"} {
			rec := batchRecord(valueLen, tag)
			want, got := make([]byte, RecordSize(0, len(rec.Value))), make([]byte, RecordSize(0, len(rec.Value)))
			if PutVerifiedBatch(got, &rec) != PutRecord(want, &rec) || !bytes.Equal(got, want) {
				t.Errorf("a value of %d bytes with the tag %q is encoded differently", valueLen, tag)
			}
		}
	}
}

func TestPutVerifiedBatch_EveryBitFlippedAfterVerificationFailsTheRecord(t *testing.T) {
	rec := batchRecord(40, "eu")
	encoded := make([]byte, RecordSize(0, len(rec.Value)))
	for bit := range 8 * len(rec.Value) {
		rec.Value[bit/8] ^= 1 << (bit % 8)
		PutVerifiedBatch(encoded, &rec)
		rec.Value[bit/8] ^= 1 << (bit % 8)
		_, err := DecodeRecord(encoded, new(Record))
		if _, failed := errors.AsType[*CorruptionError](err); !failed {
			t.Fatalf("with bit %d of the batch flipped, decoding returned %v", bit, err)
		}
	}
}
