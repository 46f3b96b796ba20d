package format

import (
	"errors"
	"testing"
)

func encodeGap(r Record) []byte {
	b := make([]byte, RecordSize(len(r.Key), len(r.Value)))
	PutRecord(b, &r)
	return b
}

func TestGap_CoversItsCountIn62Bytes(t *testing.T) {
	for _, count := range []uint32{1, 4097, MaxGapCount} {
		var r Record
		n, err := DecodeRecord(encodeGap(Record{Flags: GapFlags, Sequence: 7, Value: GapValue(count)}), &r)
		if err != nil || n != 62 || !r.IsGap() || r.Last() != 6+Sequence(count) {
			t.Errorf("a gap of %d decodes as %+v in %d bytes: %v", count, r, n, err)
		}
	}
}

func TestGap_AnyOtherFormIsCorrupt(t *testing.T) {
	for name, r := range map[string]Record{
		"empty":       {Flags: GapFlags, Value: GapValue(0)},
		"too long":    {Flags: GapFlags, Value: GapValue(MaxGapCount + 1)},
		"no count":    {Flags: GapFlags, Value: []byte{0, 0, 1}},
		"extra bytes": {Flags: GapFlags, Value: append(GapValue(1), 0)},
		"reserved":    {Flags: GapFlags, Value: []byte{1, 0, 0, 0, 0, 1}},
		"visible":     {Flags: FlagGap, Value: GapValue(1)},
		"batch":       {Flags: GapFlags | FlagBatch, Value: GapValue(1)},
		"key":         {Flags: GapFlags, Key: []byte("k"), Value: GapValue(1)},
		"delay":       {Flags: GapFlags, DelayMs: 1, Value: GapValue(1)},
	} {
		if _, err := DecodeRecord(encodeGap(r), new(Record)); !errors.Is(err, errRecordGap) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
