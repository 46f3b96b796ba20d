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

// recordRun is a sequence of committed records that awaits writeback. It holds a reference to its round.
type recordRun struct {
	round *Round
	data  []byte
	first Sequence
	last  Sequence
	// writtenBytes is how much of data is written already.
	writtenBytes int
	// startsNewFile is set if the records must begin a new file.
	startsNewFile bool
	// runFilePlace locates the records in a run file, if they are in one. runsInLinkableFile, unless 0, is how many
	// runs from this one on make up that file.
	runFilePlace       journal.Place
	runsInLinkableFile int
}

// stream is the state of a partition, the ledger or the metadata log, and of its files.
type stream struct {
	id  StreamID
	dir string
	// pathStem replaces dir and the base in the paths of a kept segment; see keptFile.segment.
	pathStem string

	// runs[firstUnwrittenRun:] await writeback. pendingBytes is their size in bytes, and nextAddedSequence the sequence
	// after them. The current pass writes only the first runsLeftInPass of them; otherwise it would never finish a busy
	// partition.
	runs              []recordRun
	firstUnwrittenRun int
	runsLeftInPass    int
	pendingBytes      int64
	nextAddedSequence Sequence

	// segs lists the stream's files by base sequence. The last one is active: the record nextSequenceToWrite goes to
	// its writeOffset, which is 0 until it has a header. index is the active file's index.
	segs                []*segment
	active              *segment
	writeOffset         int64
	nextSequenceToWrite Sequence
	index               format.IndexBuilder
	// linkedRunsLeft counts the runs that the active file, linkedFile, holds beyond writeOffset.
	linkedRunsLeft int
	linkedFile     *journal.RunFile
	// lastTimestampMs is the timestamp of the record before nextSequenceToWrite.
	lastTimestampMs uint64
	ages            recordAges
	// needsTruncate is set if the active file may hold bytes from before a crash after truncateAt. The next record goes
	// to writeOffset, which is truncateAt rounded up to a block boundary.
	needsTruncate bool
	truncateAt    int64
	// hasIndexFile is set if recovery found an index file for the active file.
	hasIndexFile bool
	// hasKeyFiles says that its segments may have key index files.
	hasKeyFiles bool
	// hasTempFiles says that a crash or a failed write may have left index files under their temporary names.
	hasTempFiles bool
	// staleBases lists the bases of the files that recovery found outside the checkpoint. The journal has their
	// records, unless they were trimmed or the stream is quarantined.
	staleBases []Sequence
	// sequenceAfterGap is the sequence at which the replay continued after a gap; see Store.addEntry.
	sequenceAfterGap Sequence
	// activeLedgerIsStale marks delivery.mql as stale. staleCheckpointFile marks a checkpoint file from before a reset
	// or trim.
	activeLedgerIsStale bool
	staleCheckpointFile bool

	inDirtyList       bool // in writeback.dirtyStreams
	writtenSinceSweep bool // in writeback.streamsWrittenSinceSweep
	inPass            bool
	busy              bool // a file is being opened or rolled
	// advancing guards writeback.advance against reentry.
	advancing bool
	// pinnedSegment is the active file while it is kept open for the pass.
	pinnedSegment  *segment
	writesInFlight int // writes at the disk

	// readableNext is the sequence after the last completed write, at readableOff in readableSeg. Reads stop there.
	readableNext Sequence
	readableSeg  *segment
	readableOff  int64
	// appendStartOffset is the offset at which this process began appending to the file that recovery left active.
	appendStartOffset int64
	// lastReadAt is when the files were read last, if ever.
	lastReadAt time.Duration
	wasRead    bool
	// waitingLoads are index loads that wait for writes to complete.
	waitingLoads []*indexLoad

	// sealedCheckpoint is the stream's row in the next checkpoint table, and durableCheckpoint its row in the last
	// durable one.
	sealedCheckpoint, durableCheckpoint format.Checkpoint
	// checkpointFileNext is the Next of the partition's last checkpoint file, written or queued.
	checkpointFileNext Sequence

	// first is the stream's first sequence: 1 unless the partition was trimmed or reset.
	first Sequence
	// needsFirstSequenceRow is set if the checkpoint table must record first. Recovery could not derive it otherwise,
	// or would mistake files from before a reset for current ones.
	needsFirstSequenceRow bool
	// copies is nil unless records were copied before a trim; see Store.KeepUntilFlushed.
	copies *copiedRecords
	// rollPending says that the next record begins a new file.
	rollPending bool
	// resetting is set while Store.Reset discards added records. lastSkippedRound is the newest round that had any.
	resetting        bool
	lastSkippedRound RoundNumber

	dirMade      bool
	dropped      bool
	sideFileJobs int // files of the stream being published
	// quarantineErr is why the stream is quarantined, or nil. reportPath is its report, which may not be written yet.
	quarantineErr error
	reportPath    string
	// quarantinedEarlier is set if recovery found a quarantine report.
	quarantinedEarlier bool
	// endLost is set if an unknown number of records may be missing at the end of a quarantined partition.
	endLost bool
	// measuredDirSize is the size of a quarantined partition's directory; see Unmeasured.
	measuredDirSize measuredSize
	// repair is the zero value unless the partition is quarantined.
	repair quarantineRepair
}

// streamTable maps ids to streams. Partitions are in slices, because every entry of every round needs a lookup.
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
	st := &stream{id: id, dir: format.StreamDir(s.o.Dir, s.o.Journal, id), nextAddedSequence: format.FirstSequence, first: format.FirstSequence}
	s.streams.put(st)
	s.streamList = append(s.streamList, st)
	return st
}

// oldestSequence returns the stream's first sequence. For a partition it does so even if that record's file is missing.
func (st *stream) oldestSequence() Sequence {
	switch {
	case st.id.Kind == Messages:
		return st.first
	case len(st.segs) > 0:
		return st.segs[0].base
	default:
		return st.nextAddedSequence
	}
}

// segmentOf returns the index in segs of the file that holds seq, or -1.
func (st *stream) segmentOf(seq Sequence) int {
	return sort.Search(len(st.segs), func(i int) bool { return st.segs[i].base > seq }) - 1
}

// path returns the path of one of the stream's files.
func (st *stream) path(seg *segment) string {
	if st.pathStem != "" {
		return st.pathStem + format.SegmentSuffix
	}
	return filepath.Join(st.dir, format.LogName(st.id.Kind, seg.base, seg == st.active))
}

var errSequenceGap = errors.New("records before this one are missing")

// Add takes over one reference to a committed round, and releases it once writeback has copied its records. Rounds must
// be added in order; any that are left out must hold nothing committed. Records that a stream already has are skipped,
// because a follower that catches up receives some twice.
//
// An error means that an entry does not continue its stream. That entry and the later ones are not added, and the round
// does not count towards a checkpoint, so the journal keeps it. A catch-up must then start over.
func (s *Store) Add(r *Round) error {
	defer r.Release()
	s.links.observeRound(r)
	s.rounds.add(r)
	for i := range r.Entries {
		if err := s.addEntry(r, &r.Entries[i], journal.PlaceOf(r, i)); err != nil {
			return err
		}
	}
	s.purger.observeRound(r)
	log := s.lastAdded.Log
	if p := logPointOf(r); p.Index > 0 {
		log = p
	}
	s.lastAdded = format.JournalPoint{Epoch: r.Epoch, Round: r.Number, Commit: max(s.lastAdded.Commit, r.Number), Log: log}
	return nil
}

func (s *Store) addEntry(r *Round, e *Entry, place journal.Place) error {
	if e.Stream.Kind == Replica || (e.Stream.Kind == Metadata && s.metadataQuarantined) {
		return nil
	}
	st := s.streams.get(e.Stream)
	if st == nil {
		if _, gone := s.droppedTopics[e.Stream.Topic]; gone && e.Stream.Kind == Messages {
			s.purger.markSeen(e.Stream.Topic)
			return nil
		}
		if e.Stream == ControlStream() {
			return nil
		}
		st = newStream(s, e.Stream)
	}
	if st.resetting {
		st.lastSkippedRound = r.Number
		return nil
	}
	data, first := r.Data(e), e.First
	if first > st.nextAddedSequence && s.replicated {
		st.skipPastSnapshot(s.snaps.newestPosition(st.id.Kind)) // an installed snapshot may cover the gap
	}
	roll := st.rollPending
	switch {
	case e.Last() < st.nextAddedSequence:
		return nil
	case first < st.nextAddedSequence:
		var rec Record
		it := Records(data)
		if !it.SkipTo(st.nextAddedSequence, &rec) || rec.Sequence != st.nextAddedSequence {
			return &CorruptionError{Path: st.dir, Stream: st.id, Sequence: st.nextAddedSequence, Round: r.Number, Cause: errInsideBatch}
		}
		data, first = data[it.Offset():], st.nextAddedSequence
	case first > st.nextAddedSequence:
		gap := &CorruptionError{Path: st.dir, Stream: st.id, Sequence: st.nextAddedSequence, Round: r.Number,
			Cause: fmt.Errorf("%w: the journal continues at sequence %d", errSequenceGap, first)}
		if !s.recovering {
			return gap
		}
		// Earlier records are in neither the journal nor the files: a file was lost, or the journal was trimmed too
		// early. Quarantine the stream, and keep the remaining records in a new file.
		st.abandonActive()
		s.quarantine(st, gap)
		st.sequenceAfterGap = first
		roll = true
	}
	r.Retain()
	if len(st.runs) == cap(st.runs) && 2*st.firstUnwrittenRun >= len(st.runs) { // compact, since the queue may never drain
		rest := copy(st.runs, st.runs[st.firstUnwrittenRun:])
		clear(st.runs[rest:])
		st.runs, st.firstUnwrittenRun = st.runs[:rest], 0
	}
	st.rollPending = false
	st.runs = append(st.runs, recordRun{round: r, data: data, first: first, last: e.Last(), startsNewFile: roll, runFilePlace: place})
	st.nextAddedSequence = e.Last() + 1
	if s.writer.pendingBytes == 0 {
		s.writer.pendingSince = s.now
	}
	s.writer.pendingBytes += int64(len(data))
	s.writer.totalAddedBytes += int64(len(data))
	st.pendingBytes += int64(len(data))
	if !st.inDirtyList {
		st.inDirtyList = true
		s.writer.dirtyStreams = append(s.writer.dirtyStreams, st)
	}
	return nil
}

// abandonActive leaves the active file as recovery found it, without truncating it. Later records go to a new file.
func (st *stream) abandonActive() {
	if st.needsTruncate {
		st.active, st.needsTruncate, st.writeOffset = nil, false, 0
	}
}

var errInsideBatch = errors.New("the partition would continue in the middle of a batch")
