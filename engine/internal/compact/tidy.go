package compact

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/mortarmq/mortarmq/wal"
)

// maxMoved is the most parcels that one task moves, so that passes get their turn.
const maxMoved = 4096

// Tidy returns where the journal's partition of Topic may begin: at the oldest record that a row refers to. If more of
// what follows is garbage than not, it has the oldest parcels moved to the end.
func (s *Store) Tidy() wal.Beginning {
	s.Sweep(func(error) {}) // the next call retries a failure
	found := wal.Beginning{Partition: s.stream.Partition, First: s.log.Last + 1}
	for _, pc := range s.garbage {
		found.First = min(found.First, pc.at)
	}
	oldest, live := s.offset, uint64(0)
	for _, p := range s.parts {
		for _, pc := range p.parcels {
			found.First, oldest, live = min(found.First, pc.at), min(oldest, pc.offset), live+uint64(pc.bytes)
		}
	}
	if s.offset-oldest > 2*live && !s.moving {
		s.moving = true
		s.run(func() { s.move(s.stragglers()) })
	}
	return found
}

// stragglers returns the oldest parcels, as far as the garbage after them exceeds half the size of all parcels.
func (s *Store) stragglers() []*parcel {
	var all []*parcel
	var live uint64
	for _, p := range s.parts {
		all = append(all, p.parcels...)
	}
	for _, pc := range all {
		live += uint64(pc.bytes)
	}
	slices.SortFunc(all, func(a, b *parcel) int { return cmp.Compare(a.at, b.at) })
	n, after := 0, live
	for ; n < min(len(all), maxMoved) && s.offset-all[n].offset > after+live/2; n++ {
		after -= uint64(all[n].bytes)
	}
	return all[:n]
}

// move writes parcels again, and ends the task. Tidy retries a failure.
func (s *Store) move(list []*parcel) {
	for len(list) > 0 && list[0].dropped {
		list = list[1:]
	}
	if len(list) == 0 {
		s.moving = false
		s.endTask()
		return
	}
	next := func(err error) {
		if err != nil {
			list = list[:1]
		}
		s.move(list[1:])
	}
	s.readWhole(list[0], func(records []byte, err error) {
		if err != nil || list[0].dropped {
			next(err)
			return
		}
		s.write(list[0], bytes.Clone(records), nil, next)
	})
}
