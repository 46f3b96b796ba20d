package record

import (
	"bytes"
	"errors"
	"hash/crc32"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/wal"
)

// oneMessage returns a batch of a message whose value ends one byte before the body does.
func oneMessage(valueLen int) (batch.Header, []byte) {
	var b batch.Builder
	b.AddPlain(nil, bytes.Repeat([]byte("v"), valueLen))
	return b.Body()
}

func TestAdopt_ABitFlippedAfterVerificationGetsNoValidChecksum(t *testing.T) {
	h, body := oneMessage(100)
	verified := crc32.Checksum(body, castagnoli)
	for _, flip := range []byte{0, 1} {
		value := slices.Concat(make([]byte, batch.HeaderLen), body)
		value[len(value)-2] ^= flip
		adopted, err := batch.Adopt(value, verified, &h, limits, nil)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := batch.ValidateStored(adopted.Batch, nil); (err == nil) != (flip == 0) {
			t.Errorf("with the bits %#x flipped, validation returned %v", flip, err)
		}
	}
}

// Recent records are fetched from memory, without a check. The consumer must be able to detect the change.
func TestAppend_ABitFlippedInMemoryGetsNoValidChecksum(t *testing.T) {
	for _, valueLen := range []int{10, MinBorrowedBodyLen} {
		h, body := oneMessage(valueLen)
		var p ProducedBatch
		if err := p.VerifyAndConvert(appendBatch(nil, 1, epochAndAppendTime{}, &h, body), limits, nil); err != nil {
			t.Fatal(err)
		}
		p.Batch[len(p.Batch)-2] ^= 1
		for _, delayMs := range []uint32{0, 1} { // a delayed batch is rebuilt
			records := make([]byte, wal.RecordSize(0, len(p.Batch)))
			wal.PutRecord(records, &wal.Record{Sequence: 1, DelayMs: delayMs, Flags: wal.FlagBatch, Value: p.Batch})
			var fetched Batches
			if _, err := new(Encoder).Append(&fetched, records, 1, 0, true); err != nil {
				continue // the broker has noticed
			}
			if err := new(ProducedBatch).VerifyAndConvert(fetched.OwnedBytes, limits, nil); !errors.Is(err, ErrCorrupt) {
				t.Errorf("a value of %d bytes with a delay of %d ms: the consumer gets %v", valueLen, delayMs, err)
			}
		}
	}
}
