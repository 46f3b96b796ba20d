package record

import (
	"bytes"
	"hash/crc32"
	"testing"

	"github.com/pierrec/lz4/v4"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/wal"
)

// Earlier releases stored any LZ4 that their decoder read.
func TestAppend_DecompressesLZ4ThatKafkaConsumersCannotRead(t *testing.T) {
	h, body := sample(3)
	var p ProducedBatch
	if err := p.VerifyAndConvert(appendBatch(nil, 1, epochAndAppendTime{}, &h, body), limits, nil); err != nil {
		t.Fatal(err)
	}
	value := bytes.NewBuffer(bytes.Clone(p.Batch[:batch.HeaderLen]))
	w := lz4.NewWriter(value)
	_ = w.Apply(lz4.LegacyOption(true))
	_, _ = w.Write(body)
	_ = w.Close()
	old := value.Bytes()
	old[1] = byte(batch.LZ4)
	const crcAt = batch.HeaderLen - 4
	be.PutUint32(old[crcAt:], crc32.Update(crc32.Checksum(old[:crcAt], castagnoli), castagnoli, old[batch.HeaderLen:]))
	var got Batches
	_, err := new(Encoder).Append(&got, stored(1, old), 1, 0, true)
	if err != nil || !bytes.Equal(got.OwnedBytes, appendBatch(nil, 1, epochAndAppendTime{}, &h, body)) {
		t.Errorf("got %x, %v", got.OwnedBytes, err)
	}
}

// The due header makes a full delayed batch too large for one Kafka batch. sarama skips a message for each batch that
// ends before its position.
func TestAppend_LeavesOutThePartOfASplitBatchThatEndsBeforeThePosition(t *testing.T) {
	var b batch.Builder
	for value := make([]byte, 300); b.AddPlain(nil, value); {
	}
	h, body := b.Body()
	var p ProducedBatch
	if err := p.VerifyAndConvert(appendBatch(nil, 1, epochAndAppendTime{}, &h, body), batch.Limits{RawLen: batch.MaxRawLen}, nil); err != nil {
		t.Fatal(err)
	}
	records := make([]byte, wal.RecordSize(0, len(p.Batch)))
	wal.PutRecord(records, &wal.Record{Sequence: 1, DelayMs: 1, Flags: wal.FlagBatch, Value: p.Batch})
	var got Batches
	from := uint64(h.Count)
	if _, err := new(Encoder).Append(&got, records, from, 0, true); err != nil {
		t.Fatal(err)
	}
	before, count := be.Uint64(got.OwnedBytes), uint64(be.Uint32(got.OwnedBytes[headerLen-4:]))
	if before == 0 || before+count != from {
		t.Errorf("the first batch has the sequences %d to %d, want the part with %d", before+1, before+count, from)
	}
}
