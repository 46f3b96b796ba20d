package shard

import "github.com/mortarmq/mortarmq/wal"

// splice puts together a record of which no node has an intact copy, from the fragments of this node and of successive
// sources. It holds one record: the one at which the catch-up is stuck.
type splice struct {
	id  wal.StreamID
	sum *wal.Fragment
}

// add takes a fragment of a partition's next record, and returns the record once it is complete.
func (p *splice) add(id wal.StreamID, f *wal.Fragment) []byte {
	if id != p.id {
		*p = splice{id: id}
	}
	p.sum = p.sum.Combine(f)
	return p.sum.Record()
}

// ReadFragment is wal.Store.ReadFragment; done runs on the store's goroutine. It returns false after a shutdown.
func (s *Shard) ReadFragment(id wal.StreamID, seq wal.Sequence, done func(*wal.Fragment)) bool {
	return s.store.inbox.Push(storeMessage{kind: storeDo, done: func() { s.store.store.ReadFragment(id, seq, done) }})
}
