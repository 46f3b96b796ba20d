package wal

import (
	"path/filepath"

	"github.com/mortarmq/mortarmq/ring"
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
	r := &partitionReplacement{s: s, st: st}
	links := r.planLinkOps(names)
	if raised, err = s.Raise(id, first); raised {
		k := s.kept
		k.pendingLinks = append(append(k.pendingLinks, links...), ring.Op{Kind: ring.SyncDir, Path: filepath.Dir(st.dir)})
		k.add(r.files...)
	}
	return raised, err
}

// runPendingLinks carries out the remaining links of RaiseKeeping.
func (k *keptSegments) runPendingLinks(ops []ring.Op) {
	k.pendingLinks, k.busy = ops, len(ops) > 0
	if k.busy && k.s.err == nil {
		k.runNextLinkOp(ops, k.runPendingLinks)
	}
}
