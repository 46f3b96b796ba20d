package record

import (
	"bytes"
	"compress/gzip"
	"hash/crc32"
	"testing"

	"github.com/klauspost/compress/snappy/xerial"
	"github.com/klauspost/compress/zstd"
	"github.com/pierrec/lz4/v4"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/wal"
)

func sample(times ...int64) (batch.Header, []byte) {
	var b batch.Builder
	for i, ms := range times {
		m := batch.Message{Key: []byte("key"), Value: bytes.Repeat([]byte("v"), 40), TimeMs: ms}
		if i == 1 {
			m.Headers = m.Headers.With(nil, batch.TagHeader, []byte("eu"))
		}
		b.Add(&m)
	}
	return b.Body()
}

func stored(sequence wal.Sequence, value []byte) []byte {
	rec := wal.Record{Sequence: sequence, TimestampMs: 500, Flags: wal.FlagBatch, Value: value}
	out := make([]byte, wal.RecordSize(0, len(value)))
	wal.PutRecord(out, &rec)
	return out
}

var limits = batch.Limits{KeyLen: 300, RawLen: 1 << 20}

// Whatever is adopted must be a valid stored batch, stay within the limits, and be fetched as a batch that is adopted with the same messages.
func FuzzAdopt(f *testing.F) {
	h, body := sample(3, 1, 2)
	var zipped, framed bytes.Buffer
	g, l := gzip.NewWriter(&zipped), lz4.NewWriter(&framed)
	_, _ = g.Write(body)
	_, _ = l.Write(body)
	_, _ = g.Close(), l.Close()
	for codec, data := range [][]byte{body, zipped.Bytes(), xerial.Encode(nil, body), framed.Bytes(), zstd.EncodeTo(nil, body)} {
		h.Codec = batch.Codec(codec)
		f.Add(appendBatch(nil, 1, epochAndAppendTime{}, &h, data))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		if data = bytes.Clone(data); len(data) >= headerLen { // or hardly any mutation would get past the header
			be.PutUint32(data[8:], uint32(len(data)-lengthFieldEnd))
			be.PutUint32(data[magicOffset+1:], crc32.Checksum(data[crcEnd:], castagnoli))
		}
		var p, again ProducedBatch
		if p.VerifyAndConvert(data, limits, new([]byte)) != nil {
			return
		}
		if h, err := batch.ValidateStored(p.Batch, nil); err != nil || h != p.Header || (h.Codec != batch.None && h.RawLen > limits.RawLen) {
			t.Fatalf("adopted as %+v, validated as %+v: %v", p.Header, h, err)
		}
		var e Encoder
		var out Batches
		next, err := e.Append(&out, stored(1, p.Batch), 1, 0, true)
		fetched := out.OwnedBytes
		if err != nil || next != uint64(p.Count)+1 {
			t.Fatalf("fetching %d messages ended at %d: %v", p.Count, next, err)
		}
		if err := again.VerifyAndConvert(fetched, limits, new([]byte)); err != nil || again.Count != p.Count || again.PayloadLen != p.PayloadLen {
			t.Fatalf("%+v came back as %+v: %v", p.Header, again.Header, err)
		}
	})
}

func TestSearch_UsesTheBrokersTimeWhereThereIsNoOther(t *testing.T) {
	var records []byte
	for i, times := range [][]int64{{100, 300, 200}, {0, 400, 0}, {0, 0, 0}, {900, 600, 700}} {
		h, body := sample(times...)
		var p ProducedBatch
		if err := p.VerifyAndConvert(appendBatch(nil, 1, epochAndAppendTime{}, &h, body), limits, nil); err != nil {
			t.Fatal(err)
		}
		records = append(records, stored(wal.Sequence(1+3*i), p.Batch)...)
	}
	for _, tc := range []struct {
		from   uint64
		timeMs int64
		want   TimeMatch
		latest int64
	}{
		{1, 150, TimeMatch{2, 300, 0}, 900},
		{3, 150, TimeMatch{3, 200, 0}, 900},
		{1, 450, TimeMatch{4, 500, 0}, 900},
		{7, 450, TimeMatch{7, 500, 0}, 900},
		{11, 650, TimeMatch{12, 700, 0}, 700},
		{1, 901, TimeMatch{}, 900},
	} {
		if got, latest, err := new(Encoder).SearchByTime(records, tc.from, tc.timeMs); got != tc.want || latest != tc.latest || err != nil {
			t.Errorf("%+v: got %+v and %d, %v", tc, got, latest, err)
		}
	}
}
