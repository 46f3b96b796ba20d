package shard

import (
	"slices"

	"github.com/mortarmq/mortarmq/wal"
)

// maxPartialRecords bounds the number of partitions for which a partial record is kept. The bound is small because each
// record may have the maximum size.
const maxPartialRecords = 4

// recordSplicer reassembles records of which no node has an intact copy. It combines the intact fragments from this
// node and from successive catch-up sources. For each partition it holds one record: the one at which the catch-up is
// stuck.
type recordSplicer struct{ partialRecords []partialRecord } // the oldest first

type partialRecord struct {
	stream   wal.StreamID
	combined *wal.Fragment
}

// add merges a fragment of a partition's next record, and returns the record once it is complete.
func (p *recordSplicer) add(id wal.StreamID, f *wal.Fragment) []byte {
	i := slices.IndexFunc(p.partialRecords, func(r partialRecord) bool { return r.stream == id })
	if i < 0 {
		if len(p.partialRecords) == maxPartialRecords {
			p.partialRecords = slices.Delete(p.partialRecords, 0, 1)
		}
		i, p.partialRecords = len(p.partialRecords), append(p.partialRecords, partialRecord{stream: id})
	}
	r := &p.partialRecords[i]
	r.combined = r.combined.Combine(f)
	return r.combined.Record()
}

// ReadFragment is wal.Store.ReadFragment; done runs on the store's goroutine. It returns false after a shutdown.
func (s *Shard) ReadFragment(id wal.StreamID, seq wal.Sequence, done func(*wal.Fragment)) bool {
	return s.storeLoop.postQuery(func() { s.storeLoop.segmentStore.ReadFragment(id, seq, done) })
}
