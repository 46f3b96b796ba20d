package shard

import (
	"slices"

	"github.com/mortarmq/mortarmq/wal"
)

// maxPartialRecords bounds the partitions whose fragments are kept. Each may hold a record of the largest size.
const maxPartialRecords = 4

// recordSplicer puts together records of which no node has an intact copy, from the fragments of this node and of
// successive sources. For each partition it holds one record: the one at which the catch-up is stuck.
type recordSplicer struct{ partial []partialRecord } // the oldest first

type partialRecord struct {
	id       wal.StreamID
	combined *wal.Fragment
}

// add merges a fragment of a partition's next record, and returns the record once it is complete.
func (p *recordSplicer) add(id wal.StreamID, f *wal.Fragment) []byte {
	i := slices.IndexFunc(p.partial, func(r partialRecord) bool { return r.id == id })
	if i < 0 {
		if len(p.partial) == maxPartialRecords {
			p.partial = slices.Delete(p.partial, 0, 1)
		}
		i, p.partial = len(p.partial), append(p.partial, partialRecord{id: id})
	}
	r := &p.partial[i]
	r.combined = r.combined.Combine(f)
	return r.combined.Record()
}

// ReadFragment is wal.Store.ReadFragment; done runs on the store's goroutine. It returns false after a shutdown.
func (s *Shard) ReadFragment(id wal.StreamID, seq wal.Sequence, done func(*wal.Fragment)) bool {
	return s.store.inbox.Push(storeMessage{kind: storeRunFunc, done: func() { s.store.store.ReadFragment(id, seq, done) }})
}
