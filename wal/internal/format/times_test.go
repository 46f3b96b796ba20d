package format

import (
	"encoding/hex"
	"errors"
	"math"
	"reflect"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/internal/batch"
)

func TestTimeBound_FollowsTheTimestampType(t *testing.T) {
	const storedMs = 50
	for _, c := range []struct {
		flags              uint16
		times              []int64
		createMs, appendMs int64
	}{
		{0, []int64{70}, storedMs, storedMs},
		{FlagControl, []int64{70}, NoTime, NoTime},
		{FlagBatch, []int64{10, 20}, 20, storedMs},
		{FlagBatch, []int64{0, 20}, storedMs, storedMs},
		{FlagBatch, []int64{0, 70}, 70, storedMs},
		{FlagBatch | FlagAppendTime, []int64{70}, storedMs, storedMs},
		{FlagBatch | FlagAppendTime | FlagCreateTime, []int64{70}, 70, 70},
		{FlagBatch | FlagCreateTime, []int64{0}, 0, 0},
		{FlagBatch | FlagCreateTime, []int64{-9}, NoTime, NoTime},
		{FlagBatch | FlagCreateTime, []int64{math.MaxInt64}, math.MaxInt64, math.MaxInt64},
	} {
		var builder batch.Builder
		for _, ms := range c.times {
			builder.Add(&batch.Message{TimeMs: ms})
		}
		var b TimeBound
		b.Add(&Record{Flags: c.flags, TimestampMs: storedMs, Value: builder.Finish(nil, batch.None)})
		if !b.Known() || b.LatestMs(false) != c.createMs || b.LatestMs(true) != c.appendMs {
			t.Errorf("%+v has the bounds %d and %d", c, b.LatestMs(false), b.LatestMs(true))
		}
	}
}

func TestIndex_Version2IsFrozenAndChecked(t *testing.T) {
	x := frozenIndex.Resized(frozenIndex.Covered)
	x.StoresTimes, x.Entries[0].Times = true, TimeBound{3, 4}
	b := make([]byte, IndexSize(x))
	PutIndex(b, frozenHeader.Stream, frozenHeader.Base, x)
	const start = "4d4d4958" + "02" + "01"
	const entry = "0000000000000006" + "0000000000000009" + "00001000" + "00000064" +
		"0000000000000003" + "0000000000000004"
	if hex.EncodeToString(b[:6]) != start || hex.EncodeToString(b[IndexHeaderLen:][:TimedEntryLen]) != entry {
		t.Errorf("encoded as %x", b)
	}
	if got, err := DecodeIndex(b, frozenHeader.Stream, frozenHeader.Base); err != nil || !reflect.DeepEqual(got, x) {
		t.Errorf("decoded as %+v, %v", got, err)
	}
	for bit := range len(b) * 8 {
		damaged := slices.Clone(b)
		damaged[bit/8] ^= 1 << (bit % 8)
		if _, err := DecodeIndex(damaged, frozenHeader.Stream, frozenHeader.Base); !errors.Is(err, ErrCorrupt) {
			t.Errorf("with bit %d flipped: %v", bit, err)
		}
	}
}

// BenchmarkMarkRun measures what writeback spends on the index entries of 1,000 single messages of 100 bytes.
func BenchmarkMarkRun(b *testing.B) {
	r := Record{Value: make([]byte, 100)}
	data := make([]byte, 1000*RecordSize(0, len(r.Value)))
	for off := 0; off < len(data); r.Sequence++ {
		off += PutRecord(data[off:], &r)
	}
	var x IndexBuilder
	for b.Loop() {
		x.Start(frozenHeader.Stream, 1, 0)
		x.MarkRun(data, SegmentHeaderLen)
	}
}
