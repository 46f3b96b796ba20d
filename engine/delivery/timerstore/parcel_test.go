package timerstore

import (
	"slices"
	"testing"
)

func FuzzDecodeParcel(f *testing.F) {
	pc := Parcel{topic: 1, partition: 2, incarnation: 3, recordSeq: 4, removedBySizeLimit: true}
	pc.Span.First, pc.Span.Oldest, pc.Span.Last, pc.Span.Count = 5, 5, 9, 2
	f.Add(string(pc.key()), pc.value())
	f.Fuzz(func(t *testing.T, key string, value []byte) {
		if pc, ok := decodeParcel(key, value); ok && (string(pc.key()) != key || !slices.Equal(pc.value(), value)) {
			t.Errorf("%+v is encoded differently", pc)
		}
	})
}
