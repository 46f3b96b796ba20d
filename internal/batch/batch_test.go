package batch

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"hash/crc32"
	"math"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"

	"github.com/mortarmq/mortarmq/protocol"
)

var codecs = []Codec{None, Snappy, Zstd}

func headers(pairs ...string) Headers {
	b := AppendHeaderCount(nil, len(pairs)/2)
	for pair := range slices.Chunk(pairs, 2) {
		b = AppendHeader(b, pair[0], []byte(pair[1]))
	}
	return b
}

func build(tb testing.TB, codec Codec, messages ...Message) []byte {
	tb.Helper()
	var b Builder
	for i := range messages {
		if !b.Add(&messages[i]) {
			tb.Fatalf("message %d does not fit", i)
		}
	}
	return b.Finish(nil, codec)
}

func sample() []Message {
	return []Message{
		{Key: []byte("k"), Value: bytes.Repeat([]byte("text "), 100), TimeMs: 5000, Headers: headers(TagHeader, "a", "h", "1", "h", "")},
		{Key: []byte{}, TimeMs: 1},
		{Value: []byte{}, TimeMs: math.MaxInt64, Headers: headers(IDHeader, "id", TagHeader, "b")},
		{TimeMs: math.MinInt64, Headers: headers(TagHeader, "a")},
	}
}

// reseal gives a changed batch a matching checksum.
func reseal(value []byte) []byte {
	if len(value) >= HeaderLen {
		be.PutUint32(value[crcOffset:], checksum(value))
	}
	return value
}

func record(sequence uint64, flags uint16, key string, value []byte) []byte {
	b := append(append(make([]byte, recordHeaderLen), key...), value...)
	be.PutUint32(b, uint32(len(b)-4))
	be.PutUint16(b[8:], flags)
	be.PutUint16(b[10:], uint16(len(key)))
	be.PutUint32(b[12:], uint32(len(value)))
	be.PutUint64(b[16:], sequence)
	be.PutUint32(b[4:], crc32.Checksum(b[8:], castagnoli))
	return b
}

func scan(records []byte) (messages []Message, err error) {
	var s Scanner
	for s.Reset(records); s.Next(); {
		messages = append(messages, s.Message)
	}
	return messages, s.Err()
}

// Stored batches depend on these bytes. Never regenerate them.
func TestBatch_FrozenBytes(t *testing.T) {
	const frozen = "01 00 00000002 00000022 00000002 00000000000003e8 00000000000003e8 00000004 4fee9257" +
		"0100 0174" + // tags
		"2e 00 00 00 026b 0276 02 186d6f727461726d712d746167 0274" +
		"12 00 01 02 01 01 02 0268 01"
	got := build(t, None,
		Message{Key: []byte("k"), Value: []byte("v"), TimeMs: 1000, Headers: headers(TagHeader, "t")},
		Message{TimeMs: 999, Headers: AppendHeader(AppendHeaderCount(nil, 1), "h", nil)})
	if hex.EncodeToString(got) != strings.ReplaceAll(frozen, " ", "") {
		t.Errorf("got %x, want %s", got, frozen)
	}
	if _, err := Validate(got, nil); err != nil {
		t.Error(err)
	}
}

func TestBatch_RoundTripsWithEveryCodec(t *testing.T) {
	for _, codec := range codecs {
		want := sample()
		value := build(t, codec, want...)
		h, err := Validate(value, nil)
		if err != nil || h.Codec != codec || Count(value) != len(want) {
			t.Fatalf("%v: %+v, %v", codec, h, err)
		}
		if got, err := scan(record(1, flagBatch, "", value)); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%v: got %+v, %v", codec, got, err)
		}
		body, _ := Inflate(value, nil)
		plain := append(bytes.Clone(value[:HeaderLen+h.TagsLen]), body...)
		h.Codec = None
		h.seal(plain)
		if !bytes.Equal(plain, build(t, None, want...)) {
			t.Errorf("%v: the inflated batch differs from an uncompressed one", codec)
		}
		if h, err := Validate(build(t, codec, Message{}), nil); err != nil || h.Codec != None {
			t.Errorf("%v: an incompressible batch has codec %v, %v", codec, h.Codec, err)
		}
	}
}

func TestBatch_EveryFlippedBitIsDetected(t *testing.T) {
	for _, codec := range codecs {
		stored := record(1, flagBatch, "", build(t, codec, sample()...))
		for bit := range 8 * len(stored) {
			bad := bytes.Clone(stored)
			bad[bit/8] ^= 1 << (bit % 8)
			if bit/8 >= recordHeaderLen { // as if the damage preceded the broker's checksum
				bad = record(1, flagBatch, "", bad[recordHeaderLen:])
			}
			if got, err := scan(bad); err == nil || len(got) > 0 {
				t.Fatalf("%v, bit %d: %d messages, %v", codec, bit, len(got), err)
			}
		}
	}
}

func TestValidate_SaysWhatIsWrong(t *testing.T) {
	patched := func(codec Codec, off int, b ...byte) []byte {
		value := build(t, codec, sample()...)
		copy(value[off:], b)
		return reseal(value)
	}
	counted := func(count byte) []byte {
		value := build(t, None, Message{Headers: headers("name", "value")}, Message{})
		value[5] = count
		return reseal(value)
	}
	with := func(h Headers) []byte { return build(t, None, Message{Headers: h}) }
	for code, cases := range map[protocol.ErrorCode]map[string][]byte{
		protocol.CodeBadBatch: {
			"too few":               {1},
			"version 2":             patched(None, 0, 2),
			"gzip is not supported": patched(None, 1, 1),
			"count 0":               counted(0),
			"7 bytes follow":        counted(1),
			"holds 2 messages":      counted(3),
			"the body has":          patched(None, 8, 9),
			"zstd body":             patched(Zstd, 8, 9),
			"snappy body":           patched(Snappy, 8, 9),
			"payload_len is":        patched(None, 13, 0),
			"max_time":              patched(None, 22, 0),
			"tags_len":              patched(None, 30, 0xff),
			"with message 0":        patched(None, HeaderLen, 0),
			"with message 3":        patched(None, HeaderLen+3, 2),
			"more than one id":      with(headers(IDHeader, "a", IDHeader, "b")),
			"tag is empty":          with(headers(TagHeader, "")),
			"is not UTF-8":          with(headers("\xff", "")),
			"header 0 is malformed": with(Headers{2, 1, 1}),
			"does not match":        with(append(headers("a", "b"), 0)),
		},
		protocol.CodeBatchTooLarge: {
			"message count":     patched(None, 3, 1),
			"decompressed size": patched(Zstd, 6, 0x40),
			"key's size":        build(t, None, Message{Key: make([]byte, 256)}),
			"id's size":         with(headers(IDHeader, strings.Repeat("i", 256))),
			"headers' size":     with(headers("h", strings.Repeat("v", MaxHeadersLen))),
			"header count":      with(headers(make([]string, 2*MaxHeaders+2)...)),
		},
	} {
		for want, value := range cases {
			if _, err := Validate(value, nil); !errors.Is(err, code) || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want %s with %q", err, code.Name(), want)
			}
		}
	}
}

func TestValidate_StopsDecompressingAtRawLen(t *testing.T) {
	zeros := make([]byte, 8<<20)
	var streamed bytes.Buffer // a streamed frame does not declare its size
	w := must(zstd.NewWriter(&streamed))
	must(w.Write(zeros))
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	zstdDecoder()
	for i, c := range []struct {
		codec Codec
		body  []byte
	}{
		{Snappy, Snappy.compress(nil, zeros)},
		{Zstd, Zstd.compress(nil, zeros)},
		{Zstd, streamed.Bytes()},
		{Zstd, bytes.Repeat(Zstd.compress(nil, zeros[:500]), 16<<10)},
	} {
		value := append(make([]byte, HeaderLen), c.body...)
		(&Header{Codec: c.codec, Count: 1, RawLen: 1000}).seal(value)
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := Validate(value, nil)
		runtime.ReadMemStats(&after)
		if used := after.TotalAlloc - before.TotalAlloc; !errors.Is(err, protocol.CodeBadBatch) || used > 2<<20 {
			t.Errorf("case %d: allocated %d bytes, %v", i, used, err)
		}
	}
}

func TestBuilder_LargestMessageFitsAsADeadLetter(t *testing.T) {
	space := make([]byte, protocol.MaxMsgValueLen)
	for _, h := range []Headers{nil, headers(TagHeader, strings.Repeat("t", MaxTagLen))} {
		room := protocol.MaxValueLen - len(h) - len(h.Get(TagHeader))
		m := Message{Key: space[:protocol.MaxKeyLen], Value: space[:room+1], Headers: h}
		if m.Check() == nil {
			t.Error("a message over the limit passes")
		}
		m.Value = space[:room]
		if m.Check() != nil {
			t.Error(m.Check())
		}
		m.Value = space[:room+512]
		stored := record(1, flagBatch, "", build(t, None, m))
		if _, err := scan(stored); err != nil || len(stored) > protocol.MaxRecordsLen {
			t.Errorf("a record of %d bytes: %v", len(stored), err)
		}
	}
}

func TestBuilder_StaysValidWhenFull(t *testing.T) {
	large := make([]byte, 6<<20)
	for want, next := range map[int]func(int) Message{
		MaxCount: func(int) Message { return Message{} },
		MaxTags:  func(i int) Message { return Message{Headers: headers(TagHeader, fmt.Sprintf("%0255d", i))} },
		2:        func(int) Message { return Message{Value: large} },
	} {
		var b Builder
		for m := next(0); b.Add(&m); {
			m = next(b.Count())
		}
		value := b.Finish(nil, None)
		if h, err := Validate(value, nil); err != nil || h.Count != want || len(value) != b.Len() {
			t.Errorf("%d messages, want %d: %v", h.Count, want, err)
		}
	}
}

func TestBatch_AllocatesNothingInSteadyState(t *testing.T) {
	var b Builder
	var value []byte
	messages := sample()
	if n := testing.AllocsPerRun(20, func() {
		b.Reset()
		for i := range messages {
			b.Add(&messages[i])
		}
		value = b.Finish(value[:0], None)
		must(Validate(value, nil))
	}); n != 0 {
		t.Errorf("%v allocations per batch", n)
	}
}

// FuzzValidate checks that a consumer can read whatever the broker accepts, and that each message can be redelivered in a batch of one.
func FuzzValidate(f *testing.F) {
	for _, codec := range codecs {
		f.Add(build(f, codec, sample()...))
	}
	f.Fuzz(func(t *testing.T, value []byte) {
		value = reseal(bytes.Clone(value))
		messages, scanErr := scan(record(1, flagBatch, "", value))
		h, err := Validate(value, nil)
		if err != nil {
			if _, ok := protocol.CodeOf(err); !ok {
				t.Fatalf("no error code: %v", err)
			}
			return
		}
		if scanErr != nil || len(messages) != h.Count {
			t.Fatalf("read %d of %d messages: %v", len(messages), h.Count, scanErr)
		}
		for one := range slices.Chunk(messages, 1) {
			again := build(t, None, one...)
			must(Validate(again, nil))
			if got := must(scan(record(1, flagBatch, "", again))); !reflect.DeepEqual(got, one) {
				t.Fatalf("%+v became %+v", one, got)
			}
		}
	})
}

// FuzzScanner checks that damaged records cause no panic and no message larger than its stated size.
func FuzzScanner(f *testing.F) {
	f.Add(append(record(1, flagBatch, "", build(f, None, sample()...)), record(5, 1, "k", []byte("v"))...))
	f.Fuzz(func(t *testing.T, records []byte) {
		if records = bytes.Clone(records); len(records) >= 8 {
			end := min(max(int64(be.Uint32(records))+4, 8), int64(len(records)))
			be.PutUint32(records[4:], crc32.Checksum(records[8:end], castagnoli))
		}
		messages, _ := scan(records)
		for _, m := range messages {
			if len(m.Key)+len(m.Value)+len(m.Headers.Get(TagHeader)) > m.Size {
				t.Fatalf("%+v exceeds its size", m)
			}
		}
	})
}
