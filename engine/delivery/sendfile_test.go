package delivery

import (
	"encoding/binary"
	"testing"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/wal"
)

// The store cannot verify the head of a batch with tags. If that is compressed, nothing else confirms its raw_len.
func TestOffer_WaitsForCreditOnlyOnAConfirmedSize(t *testing.T) {
	const rawLenAt = 6
	tag := batch.Message{}.Headers.With(nil, batch.TagHeader, []byte("x"))
	for name, c := range map[string]struct {
		codec           batch.Codec
		tagged, damaged bool
		waits           bool
	}{
		"plain":                       {codec: batch.None, waits: true},
		"compressed":                  {codec: batch.Zstd, waits: true},
		"tagged":                      {codec: batch.None, tagged: true, waits: true},
		"tagged, damaged":             {codec: batch.None, tagged: true, damaged: true},
		"tagged, compressed, damaged": {codec: batch.Zstd, tagged: true, damaged: true},
	} {
		m := batch.Message{Value: make([]byte, 10_000)}
		if c.tagged {
			m.Headers = tag
		}
		var b batch.Builder
		b.Add(&m)
		value := b.Finish(nil, c.codec)
		if c.damaged {
			binary.BigEndian.PutUint32(value[rawLenAt:], 8<<20)
		}
		head := wal.RecordHead{Size: wal.RecordSize(0, len(value))}
		head.Flags, head.Value = wal.FlagBatch, value[:batch.HeaderLen]
		o := frameOffer{availableCredit: creditAmount{count: 10, bytes: 1000}}
		if need := o.creditBytesNeeded(&head); (need > 0) != c.waits {
			t.Errorf("%s: waits for %d bytes of credit", name, need)
		}
	}
}
