package protocol

import (
	"bytes"
	"encoding/hex"
	"errors"
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"
)

type decoder interface{ Decode([]byte) error }

// frozenV2 pins the wire format. Never regenerate it.
var frozenV2 = []struct {
	value decoder
	hex   string
}{
	{&PubBatch{0x01020304, u1, 5, u2, u3, PubFlagDelay | 3, 1000, []byte("b"), 0},
		"00000026 10 01020304 1112131415161718 0005 2122232425262728 3132333435363738 000b 000003e8 62"},
	{&MsgBatch{7, 0x01020304, 5, u1, 1000, u2, 2, u3, []byte("r")},
		"00000028 11 0007 01020304 0005 1112131415161718 000003e8 2122232425262728 0002 3132333435363738 72"},
	{&AckRanges{7, 0x01020304, 5, u1, []AckRun{{u2, 3, u3}, {u4, 1, u5}}},
		"0000003b 12 0007 01020304 0005 1112131415161718 0002 2122232425262728 00000003 3132333435363738 4142434445464748 00000001 5152535455565758"},
	{&Fetch{0x01020304, UnknownIncarnation, 5, FetchFromTime, u1, 1 << 20, 500, NodeLeading, false, false},
		"0000001e 13 01020304 ffffffffffffffff 0005 01 1112131415161718 00100000 01f4"},
	{&Records{0x01020304, 5, []byte("r")}, "00000008 14 01020304 0005 72"},
	{&ConnectResult{FeaturePublishBatch | FeatureFetch, 2, [16]byte{0: 0xaa, 15: 0xbb}, nil},
		"0000001c 09 01 00000016 00000005 0002 aa0000000000000000000000000000bb"},
	{&AckRangesResult{9}, "0000000a 09 12 00000004 00000009"},
	{&FetchResult{u1, u2, u3, u4, u5},
		"0000002e 09 13 00000028 1112131415161718 2122232425262728 3132333435363738 4142434445464748 5152535455565758"},
}

// encodeV2 returns the frame of m and the part of it that Decode reads.
func encodeV2(m decoder) (frame, body []byte) {
	if r, ok := m.(resultCodec); ok {
		frame = r.AppendOK(nil)
		return frame, frame[OKEmptyFrameLen:]
	}
	frame = m.(codec).AppendFrame(nil)
	return frame, frame[HeaderSize:]
}

func emptyLike(m decoder) decoder { return reflect.New(reflect.TypeOf(m).Elem()).Interface().(decoder) }

func TestVersion2_FrozenBytes(t *testing.T) {
	for _, c := range frozenV2 {
		frame, body := encodeV2(c.value)
		if hex.EncodeToString(frame) != strings.ReplaceAll(c.hex, " ", "") {
			t.Errorf("%T encodes as %x, want %s", c.value, frame, c.hex)
		}
		got := emptyLike(c.value)
		if err := got.Decode(body); err != nil || !reflect.DeepEqual(got, c.value) {
			t.Errorf("%T decodes as %+v, %v", c.value, got, err)
		}
		if n := testing.AllocsPerRun(10, func() { _ = got.Decode(body) }); n != 0 {
			t.Errorf("%T: Decode allocates %v times", c.value, n)
		}
		for n := range len(body) - 1 { // the last byte may be all of a batch or of the records
			if err := got.Decode(body[:n]); !errors.Is(err, CodeMalformedPayload) {
				t.Errorf("%T cut to %d bytes: %v", c.value, n, err)
			}
		}
		op, _, n, err := ParseFrameV2(frame)
		if n != len(frame) || err != nil {
			t.Errorf("%T: ParseFrameV2 = %d, %v", c.value, n, err)
		}
		if _, _, _, err := ParseFrame(frame); op != OpOK && !errors.Is(err, CodeUnknownOp) {
			t.Errorf("%v on a version 1 connection: %v", op, err)
		}
	}
}

func TestVersion2_RefusesFieldsOutOfRange(t *testing.T) {
	for _, c := range []struct {
		field string
		value decoder
	}{
		{"partition", &PubBatch{Partition: AnyPartition}},
		{"flags", &PubBatch{Flags: 1 << 4}},
		{"delay_ms", &PubBatch{DelayMs: 1}},
		{"delay_ms", &PubBatch{Flags: PubFlagDelay}},
		{"delay_ms", &PubBatch{Flags: PubFlagDelay, DelayMs: MaxDelayMs + 1}},
		{"count", &MsgBatch{}},
		{"count", &MsgBatch{Count: MaxBatchCount + 1}},
		{"runs_len", &AckRanges{}},
		{"count", &AckRanges{Runs: []AckRun{{math.MaxUint64, 2, 1}}}},
		{"count", &AckRanges{Runs: slices.Repeat([]AckRun{{1, 1 << 15, 1}}, 2)}},
		{"start", &Fetch{Start: FetchFromEnd + 1}},
		{"flags", &Sub{Group: []byte("g"), Partition: AnyPartition, Flags: SubFlagPlain}},
	} {
		_, body := encodeV2(c.value)
		var bad *PayloadError
		if err := emptyLike(c.value).Decode(body); !errors.As(err, &bad) || bad.Field != c.field {
			t.Errorf("%+v: got %v, want an error about %s", c.value, err, c.field)
		}
	}
}

// FuzzDecodeV2 checks that no decoder panics and that what one accepts encodes to the same bytes.
func FuzzDecodeV2(f *testing.F) {
	for i, c := range frozenV2 {
		_, body := encodeV2(c.value)
		f.Add(uint8(i), body)
	}
	f.Fuzz(func(t *testing.T, kind uint8, body []byte) {
		m := emptyLike(frozenV2[int(kind)%len(frozenV2)].value)
		if err := m.Decode(body); err != nil {
			if !errors.Is(err, CodeMalformedPayload) {
				t.Fatal(err)
			}
			return
		}
		_, again := encodeV2(m)
		if _, extensible := m.(*ConnectResult); extensible {
			body = body[:len(again)]
		}
		if !bytes.Equal(again, body) {
			t.Fatalf("%T: %x encodes again as %x", m, body, again)
		}
	})
}
