package journal

import (
	"testing"

	"github.com/cespare/xxhash/v2"
)

func TestRunSums_EqualAPassOverEachEntry(t *testing.T) {
	entries := [][]byte{[]byte("not hashed"), []byte("hashed in two steps"), []byte("hashed in part"), []byte("after the last")}
	var s runSums
	for range 2 { // as a pooled round is reused
		s.extend(1, entries[1][:6], nil)
		s.extend(1, entries[1], nil)
		s.extend(2, entries[2][:6], nil)
		for i, records := range entries {
			if got, want := s.checksum(i, records), xxhash.Sum64(records); got != want {
				t.Errorf("the entry %q has the checksum %#x, want %#x", records, got, want)
			}
		}
		s.reset()
		entries[1] = []byte("other bytes, reused")
	}
}
