package shard

import (
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/wal"
)

// refill continues the partitions under repair from their own kept segments, as far as those are intact. It runs before
// a catch-up request is repeated, because the source may have stopped at damage of its own. It belongs to the shard's
// goroutine.
type refill struct {
	f    *receiver
	done func()

	listed     bool
	partitions []wal.StreamID // those that remain
	busy       bool           // the store's reply is pending
	records    []byte         // of the first partition, waiting for the journal
	from       wal.Sequence   // where that partition's refill began, or 0
}

// step advances the refill, and reports whether it has ended.
func (r *refill) step() bool {
	s := r.f.r.s
	for !r.busy {
		if !r.listed {
			r.list()
			break
		}
		if len(r.partitions) == 0 || s.recycler.adopting {
			return true
		}
		switch id := r.partitions[0]; {
		case s.gone.has(id.Topic) || s.dropped.has(id.Topic) || s.partitionOf(id.Topic, id.Partition).refusal != "":
			r.next()
		case r.records == nil:
			r.read(id)
		default:
			taken, err := r.f.append(id, r.records)
			if err != nil || r.f.held {
				r.next() // the source is asked for these records
			} else if !taken {
				return false
			}
			r.records, r.f.off, r.f.held = nil, 0, false
		}
	}
	return false
}

func (r *refill) list() {
	s := r.f.r.s
	r.listed, r.busy = true, true
	s.store.do(func() {
		kept := s.store.store.Kept()
		s.do(func() { r.partitions, r.busy = kept, false })
	})
}

// read asks the store for the records that continue a partition.
func (r *refill) read(id wal.StreamID) {
	s := r.f.r.s
	next := s.partitionOf(id.Topic, id.Partition).last + 1
	if r.busy = true; r.from == 0 {
		r.from = next
	}
	reply := func(records []byte, fragment *wal.Fragment) {
		if fragment != nil {
			records = r.f.splice.add(id, fragment)
		}
		r.records, r.busy = records, false
		if records != nil || r.f.refill != r {
			return
		}
		if next > r.from {
			r.f.r.logger.Info("copied messages back from this node's kept segments", logevent.CatchupRefilled.Attr(),
				"stream", id, "first", r.from, "last", next-1)
		}
		r.next()
	}
	s.store.do(func() {
		s.store.store.ReadKept(id, next, func(records []byte) {
			if records != nil {
				s.do(func() { reply(records, nil) })
				return
			}
			s.store.store.ReadKeptFragment(id, next, func(f *wal.Fragment) { s.do(func() { reply(nil, f) }) })
		})
	})
}

// next moves on to the next partition.
func (r *refill) next() { r.partitions, r.records, r.from, r.f.off = r.partitions[1:], nil, 0, 0 }
