package record

import (
	"bytes"
	"hash/crc32"
	"testing"

	"github.com/pierrec/lz4/v4"

	"github.com/mortarmq/mortarmq/internal/batch"
)

// Earlier releases stored any LZ4 that their decoder read.
func TestAppend_DecompressesLZ4ThatKafkaConsumersCannotRead(t *testing.T) {
	h, body := sample(3)
	var p Produced
	if err := p.Adopt(appendBatch(nil, 1, origin{}, &h, body), limits, nil); err != nil {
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
	if err != nil || !bytes.Equal(got.Own, appendBatch(nil, 1, origin{}, &h, body)) {
		t.Errorf("got %x, %v", got.Own, err)
	}
}
