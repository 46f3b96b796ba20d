package wal

import (
	"errors"
	"fmt"
	"path/filepath"
	"sort"
	"time"

	"github.com/mortarmq/mortarmq/wal/internal/format"
	"github.com/mortarmq/mortarmq/wal/internal/journal"
)

// run is a stretch of committed records that waits to be written. It holds a reference to its round.
type run struct {
	round *Round
	data  []byte
	first Sequence
	last  Sequence
	// pos is how much of data is written already.
	pos int
	// roll says that the records don't follow the ones before: they begin a new file.
	roll bool
	// place is where a run file has the records, if one does. link, if not 0, is
	// how many runs from this one on make up that file.
	place journal.Place
	link  int
}

// stream is one stream of records and its files.
type stream struct {
	id  StreamID
	dir string
	// stem replaces dir and the base in the paths of a kept segment; see keptFile.segment.
	stem string

	// runs[head:] wait to be written, pending bytes in all; next is the sequence after them. The first due of them are the present
	// pass's to write, what came after it began is the next one's: a pass that followed a busy partition would not end.
	runs    []run
	head    int
	due     int
	pending int64
	next    Sequence

	// segs are the stream's files by base; the last one, active, is written at off with the record wnext. off is 0
	// where it has no header yet. index describes it.
	segs   []*segment
	active *segment
	off    int64
	wnext  Sequence
	index  format.IndexBuilder
	// linked counts the runs that the active file, linkedFile, holds beyond off.
	linked     int
	linkedFile *journal.RunFile
	// lastMs is the timestamp of the record before wnext.
	lastMs uint64
	ages   recordAges
	// cut says that the active file was found at start: what it holds behind cutAt is of before a crash. The next
	// record goes to off, the block boundary behind.
	cut   bool
	cutAt int64
	// indexed says that there is an index file for the active file as it was found.
	indexed bool
	// keyFiles says that its segments may have key index files.
	keyFiles bool
	// stale are files found at start that no checkpoint knows; the journal has what they hold.
	stale []Sequence
	// resumed is the record that the journal goes on with where those before it are missing, see Add.
	resumed Sequence
	// staleActive says the same of delivery.mql, staleMQC that the partition's checkpoint is of before it began anew.
	staleActive bool
	staleMQC    bool

	queued   bool // in writeback.dirtyStreams
	unsealed bool // in writeback.unsealed
	inPass   bool
	busy     bool // opening, rolling
	// advancing says that writeback.advance is at work on the stream.
	advancing bool
	// held is the active file while it is kept open for the pass.
	held     *segment
	inflight int // writes at the disk

	// readNext is the record behind the last completed write, readSeg and readOff its place: so far the files can be
	// read.
	readNext Sequence
	readSeg  *segment
	readOff  int64
	// readFrom is where this start went on in the file that was the newest then.
	readFrom int64
	// readAt is when the files were read last, if ever.
	readAt  time.Duration
	wasRead bool
	// settling are loads of indexes that wait for writes to end.
	settling []*indexLoad

	// sealed is what the next checkpoint table says, saved what the last one that is durable said.
	sealed, saved format.Checkpoint
	// mqc is the Next of the last MMQC published or queued.
	mqc Sequence

	// first is the stream's first record: 1, but for a partition that was trimmed, or began anew, see Store.Trim and Store.Skip.
	first Sequence
	// anew says that the checkpoint table names first: a start could not tell otherwise, or would take files of before the
	// partition began anew for its own.
	anew bool
	// rolls says that the next record begins a new file.
	rolls bool
	// restarting: records are passed over, see Store.Reset. passed is the newest round that had some.
	restarting bool
	passed     RoundNumber

	dirMade bool
	dropped bool
	jobs    int // files of the stream being published
	// bad is why the stream's files aren't read any more, report the file that says so or is going to.
	bad    error
	report string
	// reported: it was quarantined by an earlier start.
	reported bool
	// endLost: records may be missing at the end of a quarantined partition, and it isn't known how many.
	endLost bool
	// measured is the size of a quarantined partition's directory; see Unmeasured.
	measured measuredSize
	// contained is the zero value unless the partition is quarantined.
	contained containment
}

// streamTable finds streams: those of messages by topic and partition, since each entry of each round looks for one.
type streamTable struct {
	messages [][]*stream
	others   map[StreamID]*stream
}

func newStreamTable() streamTable { return streamTable{others: make(map[StreamID]*stream)} }

// get returns a stream, nil if there is none.
func (t *streamTable) get(id StreamID) *stream {
	if id.Kind != Messages {
		return t.others[id]
	}
	if int(id.Topic) < len(t.messages) {
		if parts := t.messages[id.Topic]; int(id.Partition) < len(parts) {
			return parts[id.Partition]
		}
	}
	return nil
}

func (t *streamTable) put(st *stream) {
	id := st.id
	if id.Kind != Messages {
		t.others[id] = st
		return
	}
	if n := int(id.Topic) + 1 - len(t.messages); n > 0 {
		t.messages = append(t.messages, make([][]*stream, n)...)
	}
	parts := t.messages[id.Topic]
	if n := int(id.Partition) + 1 - len(parts); n > 0 {
		parts = append(parts, make([]*stream, n)...)
		t.messages[id.Topic] = parts
	}
	parts[id.Partition] = st
}

func (t *streamTable) remove(id StreamID) {
	switch {
	case id.Kind != Messages:
		delete(t.others, id)
	case t.get(id) != nil:
		t.messages[id.Topic][id.Partition] = nil
	}
}

func newStream(s *Store, id StreamID) *stream {
	st := &stream{id: id, dir: format.StreamDir(s.o.Dir, s.o.Journal, id), next: format.FirstSequence, first: format.FirstSequence}
	s.streams.put(st)
	s.order = append(s.order, st)
	return st
}

// oldest returns the sequence of the oldest record that there is, or should be.
func (st *stream) oldest() Sequence {
	switch {
	case st.id.Kind == Messages:
		return st.first
	case len(st.segs) > 0:
		return st.segs[0].base
	default:
		return st.next
	}
}

// segmentOf returns the index in segs of the file that holds seq, or -1.
func (st *stream) segmentOf(seq Sequence) int {
	return sort.Search(len(st.segs), func(i int) bool { return st.segs[i].base > seq }) - 1
}

// path returns the path of one of the stream's files.
func (st *stream) path(seg *segment) string {
	if st.stem != "" {
		return st.stem + format.SegmentSuffix
	}
	return filepath.Join(st.dir, format.LogName(st.id.Kind, seg.base, seg == st.active))
}

var errGap = errors.New("records before this one are missing")

// Add takes over one reference to a committed round. Rounds come in the order of their numbers; those left out hold
// nothing that is committed. The records are copied to write buffers and the round released during a later write-out.
// Records that a stream has already are passed over: a follower that catches up gets some of them twice.
//
// The error is one about records that are missing before some of the round's: those were not taken and the round doesn't
// count, so that nothing is forgotten that the journal has. Whoever fills a store from elsewhere starts over then.
func (s *Store) Add(r *Round) error {
	defer r.Release()
	s.links.note(r)
	for i := range r.Entries {
		if err := s.addEntry(r, &r.Entries[i], journal.PlaceOf(r, i)); err != nil {
			return err
		}
	}
	s.purger.note(r)
	log := s.added.Log
	if p := pointOf(r); p.Index > 0 {
		log = p
	}
	s.added = format.JournalPoint{Epoch: r.Epoch, Round: r.Number, Commit: max(s.added.Commit, r.Number), Log: log}
	return nil
}

func (s *Store) addEntry(r *Round, e *Entry, place journal.Place) error {
	if e.Stream.Kind == Replica || e.Stream.Kind == Metadata && s.noMetadata {
		return nil
	}
	st := s.streams.get(e.Stream)
	if st == nil {
		if _, gone := s.dropped[e.Stream.Topic]; gone && e.Stream.Kind == Messages {
			s.purger.touch(e.Stream.Topic)
			return nil
		}
		if e.Stream == ControlStream() {
			return nil
		}
		st = newStream(s, e.Stream)
	}
	if st.restarting {
		st.passed = r.Number
		return nil
	}
	data, first := r.Data(e), e.First
	if first > st.next && s.replicated {
		st.jump(s.snaps.newest(st.id.Kind)) // a snapshot that was installed has what is missing
	}
	roll := st.rolls
	switch {
	case e.Last() < st.next:
		return nil
	case first < st.next:
		var rec Record
		it := Records(data)
		if !it.SkipTo(st.next, &rec) || rec.Sequence != st.next {
			return &CorruptionError{Path: st.dir, Stream: st.id, Sequence: st.next, Round: r.Number, Cause: errInsideBatch}
		}
		data, first = data[it.Offset():], st.next
	case first > st.next:
		gap := &CorruptionError{Path: st.dir, Stream: st.id, Sequence: st.next, Round: r.Number,
			Cause: fmt.Errorf("%w: the journal continues at sequence %d", errGap, first)}
		if !s.recovering {
			return gap
		}
		// The journal was trimmed although the records before had not reached their file, or that file was lost. What
		// is here is kept in a file of its own.
		st.abandonActive()
		s.quarantine(st, gap)
		st.resumed = first
		roll = true
	}
	r.Retain()
	if len(st.runs) == cap(st.runs) && 2*st.head >= len(st.runs) { // some may wait at any time, so it need never be empty
		rest := copy(st.runs, st.runs[st.head:])
		clear(st.runs[rest:])
		st.runs, st.head = st.runs[:rest], 0
	}
	st.rolls = false
	st.runs = append(st.runs, run{round: r, data: data, first: first, last: e.Last(), roll: roll, place: place})
	st.next = e.Last() + 1
	if s.writer.pending == 0 {
		s.writer.oldest = s.now
	}
	s.writer.pending += int64(len(data))
	s.writer.taken += int64(len(data))
	st.pending += int64(len(data))
	if !st.queued {
		st.queued = true
		s.writer.dirtyStreams = append(s.writer.dirtyStreams, st)
	}
	return nil
}

// abandonActive leaves the newest file as it was found at start; what follows goes to another one.
func (st *stream) abandonActive() {
	if st.cut {
		st.active, st.cut, st.off = nil, false, 0
	}
}

var errInsideBatch = errors.New("the partition would continue in the middle of a batch")
