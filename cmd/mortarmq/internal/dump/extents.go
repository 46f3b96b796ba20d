//go:build linux

package dump

import (
	"cmp"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"

	"github.com/mortarmq/mortarmq/wal"
	"github.com/mortarmq/mortarmq/wal/inspect"
)

// logName matches the files that hold a stream's records, and the sequence in their names.
var logName = regexp.MustCompile(`^(?:(\d{20})\.mqs|delivery(?:-(\d{20}))?\.mql|mmml-(\d{20})\.log)$`)

// extent is the sequences from first up to, but not including, next.
type extent struct{ first, next wal.Sequence }

// logExtent is what one file holds.
type logExtent struct {
	extent
	damaged bool // so it is not known where it ends
}

// streamFiles is what the files in the directory of a partition, a ledger or the metadata say about their sequences.
type streamFiles struct {
	id   wal.StreamID
	logs map[string]*logExtent
	// snapshot is the position of the newest snapshot.
	snapshot wal.Sequence
	// indexed is the first sequence that has an index, and checkpointed the next one after the partition's checkpoint.
	indexed, checkpointed wal.Sequence
}

// observer returns the function that takes the findings of one of the directory's files.
func (s *streamFiles) observer(path string) func(inspect.Finding) {
	if filepath.Ext(path) == ".tmp" {
		return func(inspect.Finding) {}
	}
	name := logName.FindStringSubmatch(filepath.Base(path))
	if name == nil {
		return s.observeOther
	}
	base, _ := strconv.ParseUint(cmp.Or(name[1:]...), 10, 64) // the ledger's newest file has none
	log := &logExtent{extent: extent{wal.Sequence(base), wal.Sequence(base)}}
	if s.logs == nil {
		s.logs = map[string]*logExtent{}
	}
	s.logs[name[0]] = log
	return func(f inspect.Finding) {
		switch f := f.(type) {
		case *inspect.LogFound:
			s.id, log.first = f.Stream, cmp.Or(log.first, f.Base)
		case *inspect.RecordFound:
			log.next = f.Record.Last() + 1
		case *inspect.Damage:
			log.damaged = true
		}
	}
}

func (s *streamFiles) observeOther(f inspect.Finding) {
	switch f := f.(type) {
	case *inspect.SnapshotFound:
		s.snapshot = max(s.snapshot, wal.Sequence(f.Position))
	case *inspect.IndexFound:
		s.id, s.indexed = f.Stream, min(cmp.Or(s.indexed, f.Base), f.Base)
	case *inspect.CheckpointFound:
		s.checkpointed = f.Next
	}
}

// implied returns the sequences that must be there, going by these files alone.
func (s *streamFiles) implied() extent {
	want := extent{s.indexed, s.checkpointed}
	for _, log := range s.logs {
		want = extent{min(cmp.Or(want.first, log.first), log.first), max(want.next, log.first)}
	}
	if s.id.Kind != wal.Messages {
		want.first = s.snapshot + 1
	}
	return want
}

// gaps returns the parts of want that no file holds. A damaged file, which is reported anyway, counts as reaching the
// next one.
func (s *streamFiles) gaps(want extent) (gaps []extent) {
	logs := slices.SortedFunc(maps.Values(s.logs), func(a, b *logExtent) int { return cmp.Compare(a.first, b.first) })
	next, unknown := want.first, false
	for _, log := range append(logs, &logExtent{extent: extent{want.next, want.next}}) {
		if log.first == 0 {
			return nil // its place is unknown
		}
		if end := min(log.first, want.next); next < end && !unknown {
			gaps = append(gaps, extent{next, end})
		}
		next, unknown = max(next, log.first, log.next), log.damaged
	}
	return gaps
}
