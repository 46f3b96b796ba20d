package wal

import (
	"path/filepath"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
)

// RaiseKeeping is Raise, but the partition's segments become kept files, as with Replace.
func (s *Store) RaiseKeeping(id StreamID, first Sequence) (raised bool, err error) {
	st := s.streams.get(id)
	if st == nil || len(st.segs) == 0 {
		return s.Raise(id, first)
	}
	var names []string
	for _, seg := range st.segs {
		names = append(names, filepath.Base(st.path(seg)))
	}
	r := &replacement{s: s, st: st}
	links := r.plan(names)
	if raised, err = s.Raise(id, first); raised {
		k := s.kept()
		k.links = append(append(k.links, links...), ring.Op{Kind: ring.SyncDir, Path: filepath.Dir(st.dir)})
		k.add(r.files...)
	}
	return raised, err
}

// link carries out the links of RaiseKeeping. A failure stops the store before it can remove the originals.
func (k *keeper) link() {
	k.busy = true
	k.s.sequence(k.links, func(op *ring.Op) bool {
		failed := op.Err != nil && !diskio.NotExist(op.Err) // a segment may have no index
		if failed {
			k.s.fail("keep segment", op.Path, op.Err)
		}
		return failed
	}, func() { k.links, k.busy = nil, false })
}
