package wal

import (
	"maps"
	"path/filepath"
	"slices"

	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// PendingRecords is a copy of the messages in consecutive rounds of Recovery.Pending. Those rounds may have been
// committed without the journal recording it, and recovery has then cut them from their segments.
type PendingRecords struct{ runs map[StreamID]*pendingRun }

type pendingRun struct {
	first, last Sequence
	records     []byte
}

// Add copies the messages of the next round, which is borrowed.
func (p *PendingRecords) Add(r *Round) {
	if p.runs == nil {
		p.runs = map[StreamID]*pendingRun{}
	}
	for i := range r.Entries {
		if e := &r.Entries[i]; e.Stream.Kind == Messages {
			if p.runs[e.Stream] == nil {
				p.runs[e.Stream] = &pendingRun{first: e.First}
			}
			run := p.runs[e.Stream]
			run.last, run.records = e.Last(), append(run.records, r.Data(e)...)
		}
	}
}

// KeepPending writes the records to pending-* files in their topics' directories, and calls done when the files are
// durable. The files are never served, and are removed like those of Replace.
func (s *Store) KeepPending(p *PendingRecords, done func()) {
	ids := slices.SortedFunc(maps.Keys(p.runs), compareStreams)
	var next func()
	next = func() {
		if len(ids) == 0 {
			done()
			return
		}
		id := ids[0]
		ids = ids[1:]
		s.kept.keepPending(id, p.runs[id], next)
	}
	next()
}

func (k *keptSegments) keepPending(id StreamID, run *pendingRun, done func()) {
	s, dir := k.s, format.TopicDir(k.s.o.Dir, id.Topic)
	k.highestSerial++
	f := &keptFile{id: id, first: run.first, last: run.last, maybeUncommitted: true}
	f.pathStem = filepath.Join(dir, f.name(k.highestSerial))
	header := make([]byte, format.SegmentHeaderLen)
	format.PutSegmentHeader(header, &format.SegmentHeader{
		Stream: id, Journal: s.o.Journal, Base: f.first, CreatedMs: s.o.Wall(),
	})
	parts := [][]byte{header, run.records, make([]byte, format.PadLen(int64(len(header)+len(run.records))))}
	s.atomicWrites.add(&atomicWrite{
		path:  f.pathStem + format.SegmentSuffix,
		build: func() [][]byte { return slices.Clone(parts) },
		done: func() {
			k.add(f)
			done()
		},
		onMissingDir: done, // the topic was deleted, or has never had a segment here
	})
}
