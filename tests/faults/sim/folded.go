package sim

import (
	"bytes"
	"fmt"
	"math"
	"path"
	"strings"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/wal/inspect"
)

// foldedLog is the newest snapshot that a node's disk has of the metadata or of a journal's deliveries. Without one both fields are zero.
type foldedLog struct {
	host     *host
	position uint64 // the last record that it includes
	snapshot []byte
}

// foldedRecord is a record of the metadata log or of a ledger.
type foldedRecord struct {
	seq   uint64
	epoch uint32
	value []byte
}

// compareFolded compares what the nodes, which are down, have made of the metadata log and of the ledgers.
func (s *scenario) compareFolded() {
	s.compareLog("/data/metadata", foldMetadata)
	for i := range s.w.logs {
		s.compareLog(fmt.Sprintf("%s/ledger/%d", shardDir(i), i), foldLedger)
	}
}

// compareLog compares the log in a directory. Nodes end at different records, and their snapshots do: each goes on from its own with the
// records behind it, whoever has them, up to the last one that any node has.
func (s *scenario) compareLog(dir string, fold func(snapshot []byte, records []foldedRecord) ([]byte, error)) {
	w := s.w
	var logs []*foldedLog
	oldest, newest := uint64(math.MaxUint64), uint64(0)
	for _, h := range w.hosts {
		if l := newestSnapshot(h, dir); l != nil {
			logs = append(logs, l)
			oldest, newest = min(oldest, l.position), max(newest, l.position)
		}
	}
	records, end := map[uint64]foldedRecord{}, newest
	for _, l := range logs {
		end = max(end, readRecords(l.host, dir, oldest, records))
	}
	var first *foldedLog
	var want []byte
	for _, l := range logs {
		var behind []foldedRecord
		for seq := l.position + 1; seq <= end; seq++ {
			if r, ok := records[seq]; ok {
				behind = append(behind, r)
			}
		}
		if uint64(len(behind)) < end-l.position {
			if l.position < newest {
				continue // records that a newer snapshot includes may have been removed everywhere
			}
			w.fail("of the records %d to %d in %s the nodes have only %d", l.position+1, end, dir, len(behind))
			return
		}
		got, err := fold(l.snapshot, behind)
		switch {
		case err != nil:
			w.fail("node %d: cannot apply %s from record %d: %v", l.host.id, dir, l.position, err)
		case first == nil:
			first, want = l, got
		case !bytes.Equal(got, want):
			w.fail("nodes %d and %d derived different states from the records up to %d in %s", first.host.id, l.host.id, end, dir)
		}
	}
}

// newestSnapshot reads a node's newest snapshot in a directory; nil: it is damaged.
func newestSnapshot(h *host, dir string) *foldedLog {
	l := &foldedLog{host: h}
	paths := h.disk.Paths()
	at := len(paths) - 1
	for ; at >= 0; at-- {
		name := path.Base(paths[at])
		if path.Dir(paths[at]) == dir && (name == "cursor.mqc" || (strings.HasPrefix(name, "mmms-") && path.Ext(name) == ".bin")) {
			break
		}
	}
	if at < 0 {
		return l
	}
	whole := inspectFile(h, paths[at], func(f inspect.Finding) {
		if f, ok := f.(*inspect.SnapshotFound); ok {
			l.position, l.snapshot = f.Position, bytes.Clone(f.Data)
		}
	})
	if !whole {
		return nil
	}
	return l
}

// readRecords adds the records in a directory of a node that come behind the given one, and returns the last one's number. They are the
// same on all nodes.
func readRecords(h *host, dir string, behind uint64, records map[uint64]foldedRecord) (last uint64) {
	for _, p := range h.disk.Paths() {
		if path.Dir(p) != dir || (path.Ext(p) != ".mql" && path.Ext(p) != ".log") {
			continue
		}
		inspectFile(h, p, func(f inspect.Finding) {
			found, ok := f.(*inspect.RecordFound)
			if !ok || uint64(found.Record.Sequence) <= behind {
				return
			}
			r := foldedRecord{uint64(found.Record.Sequence), uint32(found.Record.LeaderEpoch), found.Record.Value}
			last = max(last, r.seq)
			was, ok := records[r.seq]
			if !ok {
				r.value = bytes.Clone(r.value)
				records[r.seq] = r
			} else if was.epoch != r.epoch || !bytes.Equal(was.value, r.value) {
				h.w.fail("node %d differs from the other nodes at record %d of %s", h.id, r.seq, dir)
			}
		})
	}
	return last
}

// inspectFile reads a file, and tells whether it is whole, as it has to be unless the host is the victim.
func inspectFile(h *host, p string, found func(f inspect.Finding)) (whole bool) {
	whole = true
	_ = inspect.Bytes(p, h.disk.ReadFile(p), func(f inspect.Finding) error {
		if d, ok := f.(*inspect.Damage); ok {
			whole = false
			if !h.victim {
				h.w.fail("node %d: %v", h.id, d.Err)
			}
		}
		found(f)
		return nil
	})
	return whole
}

func foldMetadata(snapshot []byte, records []foldedRecord) ([]byte, error) {
	state := metadata.NewState()
	if snapshot != nil {
		var err error
		if state, err = metadata.DecodeSnapshot(snapshot); err != nil {
			return nil, err
		}
	}
	for _, r := range records {
		m, err := metadata.DecodeMutation(r.value)
		if err == nil {
			err = state.Apply(r.seq, r.epoch, m)
		}
		if err != nil {
			return nil, fmt.Errorf("record %d: %w", r.seq, err)
		}
	}
	return state.AppendSnapshot(nil), nil
}

func foldLedger(snapshot []byte, records []foldedRecord) ([]byte, error) {
	book := ledger.NewBook(nil, nil)
	if snapshot != nil {
		if err := book.Load(snapshot); err != nil {
			return nil, err
		}
	}
	var fx ledger.Effects
	for _, r := range records {
		if err := book.Apply(r.value, 0, &fx); err != nil {
			return nil, fmt.Errorf("record %d: %w", r.seq, err)
		}
	}
	// When retries are due is written down by each node's own clock. At the end of time all of them are.
	book.Restore(0, math.MaxInt64, &fx)
	return book.AppendSnapshot(nil, 0, 0), nil
}
