package batch

import (
	"bytes"
	"encoding/hex"
	"hash/crc32"
	"slices"
	"testing"
)

func sparseOf(codec Codec, valueLen int, indexes ...int) []byte {
	var b Builder
	for _, index := range indexes {
		b.AddAt(&Message{Key: []byte{byte(index)}, Value: make([]byte, valueLen), TimeMs: 9}, index)
	}
	return b.Finish(nil, codec)
}

func TestSparse_FrozenBytes(t *testing.T) {
	const header = "02" + "00" + "00000006" + "00000010" + "00000002" + "0000000000000009" + "0000000000000009" +
		"00000002"
	const body = "0e00000202010000" + "0e00000a02050000"
	got := sparseOf(None, 0, 1, 5)
	if hex.EncodeToString(got[:crcOffset]) != header || hex.EncodeToString(got[HeaderLen:]) != body {
		t.Errorf("got %x", got)
	}
}

func TestSparse_KeepsIndexesWithEveryCodec(t *testing.T) {
	want := []int{2, 3, 70, 9000, MaxCount - 1}
	for _, codec := range []Codec{None, Gzip, Gzip, Snappy, LZ4, LZ4, Zstd} { // twice, for a reused encoder
		value := sparseOf(codec, 30_000, want...)
		h, err := ValidateStored(value, nil)
		if err != nil || h.Codec != codec || h.Count != len(want) || Count(value) != MaxCount {
			t.Fatalf("%v: got %+v, %v", codec, h, err)
		}
		const blockSizeAt, blocksOf64KiB = HeaderLen + 5, 4 << 4
		if codec == LZ4 && (CheckLZ4(value[HeaderLen:]) != nil || value[blockSizeAt] != blocksOf64KiB) {
			t.Errorf("the LZ4 frame begins with %x", value[HeaderLen:blockSizeAt+1])
		}
		body, previous := must(Inflate(value, nil)), -1
		for _, wanted := range want {
			var m Message
			n, index := NextAt(body, &h, &m, previous)
			if index != wanted || m.Key[0] != byte(wanted) {
				t.Fatalf("%v: got index %d, want %d", codec, index, wanted)
			}
			body, previous = body[n:], index
		}
		if _, err := Validate(value, nil); err == nil {
			t.Errorf("%v: a producer may publish a sparse batch", codec)
		}
	}
}

func TestBuilder_IsSparseOnlyWithAHole(t *testing.T) {
	if _, err := Validate(sparseOf(None, 1, 0, 1, MaxCount), nil); err != nil { // the last one does not fit
		t.Error(err)
	}
}

func adoptBody(body []byte, count, holes int) ([]byte, error) {
	value := append(make([]byte, HeaderLen), body...)
	h := Header{Count: count, Holes: holes, BaseTimeMs: 9}
	return value, AdoptSparse(value, crc32.Checksum(body, castagnoli), &h, Limits{KeyLen: 1}, nil)
}

func TestAdoptSparse_ChecksIndexes(t *testing.T) {
	want := sparseOf(None, 0, 1, 5)
	body := want[HeaderLen:]
	if got, err := adoptBody(body, 2, 4); err != nil || !bytes.Equal(got, want) {
		t.Errorf("got %x, %v", got, err)
	}
	first, second := body[:len(body)/2], body[len(body)/2:]
	for name, c := range map[string]struct {
		body         []byte
		count, holes int
	}{
		"a hole at the end":   {body, 2, 5},
		"beyond the span":     {body, 2, 3},
		"a missing message":   {body, 3, 3},
		"an extra message":    {body, 1, 1},
		"no message":          {nil, 0, 6},
		"too many holes":      {body, 2, MaxCount},
		"an index twice":      {slices.Concat(second, second), 2, 4},
		"a descending index":  {slices.Concat(second, first, second), 3, 3},
		"a truncated message": {body[:len(body)-1], 2, 4},
	} {
		if _, err := adoptBody(c.body, c.count, c.holes); err == nil {
			t.Errorf("%s was adopted", name)
		}
	}
}
