package logread

import (
	"errors"
	"maps"
	"testing"

	"github.com/mortarmq/mortarmq/wal"
)

func TestSearcher_BoundsItsQueueAndEndsEverySearchOnce(t *testing.T) {
	var reads []*wal.ReadRequest
	var posted []func()
	x := &Searcher{Store: NewStore(
		func(r *wal.ReadRequest) { reads = append(reads, r) },
		func(f func()) bool { posted = append(posted, f); return true },
	)}
	turn := func() {
		for ; len(posted) > 0; posted = posted[1:] {
			posted[0]()
		}
	}
	ends := map[error]int{}
	for range maxRunningSearches + maxWaitingSearches + 1 {
		x.Start(&Search{Partition: &Partition{First: 1, Last: 9}, To: 9, BytesLeft: 1, Done: func(err error) { ends[err]++ }})
	}
	if len(reads) != maxRunningSearches || ends[ErrSearchBusy] != 1 {
		t.Fatalf("%d reads, ends %v", len(reads), ends)
	}

	// One read fails, and one finds nothing although the records are committed. Neither search may count as complete.
	errDisk := errors.New("disk")
	reads[0].Err = errDisk
	reads[0].Done(reads[0])
	reads[1].Done(reads[1])
	turn()
	if len(reads) != maxRunningSearches+2 {
		t.Fatalf("%d reads after two searches have ended", len(reads))
	}

	x.EndAll()
	for _, r := range reads[2:] {
		r.Done(r)
	}
	turn()
	if want := (map[error]int{ErrSearchBusy: 1, errDisk: 1, ErrNotReadable: 1, ErrSearchEnded: maxRunningSearches + maxWaitingSearches - 2}); !maps.Equal(ends, want) {
		t.Errorf("ends %v, want %v", ends, want)
	}
}
