package wal

import (
	"fmt"
	"path/filepath"
	"strconv"

	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// snapshotPath returns the path of a snapshot.
func (s *Store) snapshotPath(kind SnapshotKind, id format.SnapshotID) string {
	switch kind {
	case SnapshotCursors:
		return filepath.Join(s.o.Dir, format.LedgerDir, strconv.Itoa(s.o.Journal), format.CursorFile)
	case SnapshotDedup:
		return filepath.Join(s.journalDir, format.DedupFile)
	case SnapshotMetadata:
	}
	return filepath.Join(s.o.Dir, format.MetadataDir, format.MetadataSnapshotName(id))
}

// snapshots tracks the snapshots that are durable or being written.
type snapshots struct {
	// dedupPosition and cursorsPosition are the positions of the published ones.
	dedupPosition, cursorsPosition uint64
	// metadata holds the published metadata snapshots, oldest first. Two are kept: should the newest prove unreadable,
	// the one before and the log still give the same state.
	metadata     []format.SnapshotID
	busy         [format.SnapshotKinds]bool
	queuedWrites [format.SnapshotKinds]*atomicWrite
	// waiters holds the callbacks that wait for a snapshot, by kind.
	waiters [format.SnapshotKinds][]snapshotWaiter
}

// snapshotWaiter is a callback that waits for a snapshot at position or later to become durable.
type snapshotWaiter struct {
	position uint64
	done     func()
}

// coversLogFile reports whether a snapshot replaces the first record of a log file, so that the file can go once it is
// full.
func (n *snapshots) coversLogFile(kind StreamKind, base Sequence) bool {
	switch kind {
	case Ledger:
		return n.cursorsPosition >= uint64(base)
	case Metadata:
		return len(n.metadata) > 0 && n.metadata[len(n.metadata)-1].Position >= uint64(base)
	case Messages, Replica:
	}
	return false
}

// obsoleteUpTo returns the sequence up to which snapshots replace a log. For the metadata the older snapshot decides.
func (n *snapshots) obsoleteUpTo(kind StreamKind) uint64 {
	switch {
	case kind == Ledger:
		return n.cursorsPosition
	case kind == Metadata && len(n.metadata) > 1:
		return n.metadata[0].Position
	default:
		return 0
	}
}

// dedupAllowsCheckpoint reports whether the checkpoint of a sweep up to round may be written.
func (n *snapshots) dedupAllowsCheckpoint(s *Store, round RoundNumber) bool {
	return s.onSweepStart == nil || n.dedupPosition >= uint64(round) ||
		(s.closing.started && !n.busy[SnapshotDedup])
}

// SaveSnapshot durably saves a snapshot that covers everything up to position. It takes ownership of data. If several
// of one kind are waiting, only the newest is written. The ledger and metadata files that it covers are removed later.
func (s *Store) SaveSnapshot(kind SnapshotKind, position uint64, epoch Epoch, data []byte) {
	s.saveSnapshot(kind, position, epoch, data, nil)
}

// saveSnapshot calls done, if there is one, when the snapshot or one that takes its place is published.
func (s *Store) saveSnapshot(kind SnapshotKind, position uint64, epoch Epoch, data []byte, done func()) {
	if s.err != nil {
		return
	}
	id := format.SnapshotID{Position: position, Epoch: epoch}
	path := s.snapshotPath(kind, id)
	if len(data) > MaxSnapshotBytes {
		s.fail("publish", path, fmt.Errorf("%v of %d bytes is larger than %d", kind, len(data), MaxSnapshotBytes))
		return
	}
	pub := &atomicWrite{
		path: path, work: stat.WorkCheckpoint,
		build: func() [][]byte {
			head := make([]byte, format.SnapshotHeaderLen)
			format.PutSnapshotHeader(head, &format.SnapshotHeader{Kind: kind, Epoch: epoch, Position: position}, data)
			return [][]byte{head, data}
		},
		done: func() { s.snapshotPublished(kind, id) },
	}
	if done != nil {
		s.snaps.waiters[kind] = append(s.snaps.waiters[kind], snapshotWaiter{position, done})
	}
	if s.snaps.busy[kind] {
		s.snaps.queuedWrites[kind] = pub
		return
	}
	s.snaps.busy[kind] = true
	s.atomicWrites.add(pub)
}

func (s *Store) snapshotPublished(kind SnapshotKind, id format.SnapshotID) {
	n := &s.snaps
	n.busy[kind] = false
	switch kind {
	case SnapshotMetadata:
		n.addMetadata(id)
		for len(n.metadata) > 2 {
			s.Discard(s.snapshotPath(kind, n.metadata[0]))
			n.metadata = n.metadata[1:]
		}
	case SnapshotCursors:
		n.cursorsPosition = id.Position
	case SnapshotDedup:
		n.dedupPosition = id.Position
	}
	if pub := n.queuedWrites[kind]; pub != nil {
		n.queuedWrites[kind] = nil
		n.busy[kind] = true
		s.atomicWrites.add(pub)
	}
	waiting := n.waiters[kind]
	n.waiters[kind] = nil
	for _, w := range waiting {
		if w.position > id.Position {
			n.waiters[kind] = append(n.waiters[kind], w)
			continue
		}
		w.done()
	}
	s.pruneLogs()
	s.sweep.step()
}

// addMetadata adds a snapshot to the list unless it is there.
func (n *snapshots) addMetadata(id format.SnapshotID) {
	if k := len(n.metadata); k > 0 && !n.metadata[k-1].Less(id) {
		return
	}
	n.metadata = append(n.metadata, id)
}

// pruneLogs removes the files of ledger and metadata that snapshots have made obsolete. It keeps the file that the
// checkpoint table names, and all later ones.
func (s *Store) pruneLogs() {
	for _, kind := range []StreamKind{Ledger, Metadata} {
		st := s.streams.get(StreamID{Kind: kind})
		if st == nil {
			continue
		}
		needless := Sequence(s.snaps.obsoleteUpTo(kind))
		for len(st.segs) > 1 && st.segs[1].base <= needless+1 && st.segs[0].base < st.durableCheckpoint.Base {
			seg := st.segs[0]
			if seg.dirtyBytes() > 0 || seg.users > 0 || seg.opening {
				break
			}
			path := st.path(seg)
			if seg.fd >= 0 {
				s.files.idle.remove(seg)
				s.files.closeFile(seg)
			}
			st.segs = st.segs[1:]
			s.Discard(path)
		}
	}
}
