package batch

import (
	"hash/crc32"
	"testing"
)

// Span survives any bytes, and is exact for a batch that a Scanner accepts.
func FuzzSpan(f *testing.F) {
	f.Add([]byte("value"), uint32(7), uint8(2))
	f.Add(make([]byte, recordHeaderLen), uint32(1), uint8(0))
	f.Fuzz(func(t *testing.T, data []byte, sequence uint32, more uint8) {
		_, _, _ = Span(data)
		var b Builder
		for range int(more) + 1 {
			b.Add(&Message{Value: data})
		}
		record := b.Finish(make([]byte, recordHeaderLen), None)
		be.PutUint32(record, uint32(len(record)-4))
		be.PutUint16(record[8:], flagBatch)
		be.PutUint32(record[12:], uint32(len(record)-recordHeaderLen))
		be.PutUint64(record[16:], uint64(sequence))
		be.PutUint32(record[4:], crc32.Checksum(record[8:], castagnoli))
		var s Scanner
		want := uint64(0)
		for s.Reset(record); s.Next(); {
			want = s.Sequence + 1
		}
		if first, next, err := Span(record); first != uint64(sequence) || next != want || err != nil {
			t.Fatalf("Span = %d, %d, %v; want %d, %d", first, next, err, sequence, want)
		}
		if _, _, err := Span(record[:len(record)-1]); err == nil {
			t.Fatal("a truncated record was accepted")
		}
	})
}
