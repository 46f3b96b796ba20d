package wal

import (
	"cmp"
	"math"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// A segment's key index covers a prefix of its records. New entries go to tables in memory, and each table is later
// appended to the index file as a run. Records are indexed as writeback copies them. Those that it misses, such as
// older segments or the part after damage in an index file, are backfilled: read from the segment at a limited rate.
// Nothing waits for the index. A lookup reports the range that is not covered, and the caller scans it.
//
//	keyindex.go         state and scheduling
//	keyindex_file.go    loading, extending and removing files
//	keyindex_lookup.go  lookups

const (
	// DefaultKeyMemoryBytes is how much memory tables may take before the largest are written. At twice that amount,
	// indexing pauses.
	DefaultKeyMemoryBytes = 32 << 20

	// inlineInflateBytes bounds what writeback decompresses for one stretch of records, and backfillInflateBytes one
	// step of a backfill.
	inlineInflateBytes   = 8 << 20
	backfillInflateBytes = 2 << 20
	// These are the rates, in bytes per second, that the backfills on a device share while the store is busy and while
	// it is idle.
	busyBackfillBytesPerSec = 64 << 20
	idleBackfillBytesPerSec = 512 << 20
	// keyIndexRetryDelay is the least time between two calls of reviewTopics, and the delay before postponed work is
	// retried. keyIndexFaultDelay is the delay after an I/O error.
	keyIndexRetryDelay = 200 * time.Millisecond
	keyIndexFaultDelay = 10 * time.Second

	noSequence = Sequence(math.MaxUint64)
)

// KeyOptions configures the index by key and message id. The zero value indexes nothing.
type KeyOptions struct {
	// Indexed reports whether a topic is indexed. While known is false, the topic's index files are neither extended
	// nor removed. Call Store.ReviewKeys after the result has changed.
	Indexed func(topic uint16) (indexed, known bool)
	// Room returns how many more bytes of disk space index files may use. nil means no limit.
	Room func() int64
	// MemoryBytes is DefaultKeyMemoryBytes if 0.
	MemoryBytes int
}

// KeyStats describes the key indexes of a store. The counters begin at 0 when the store is opened.
type KeyStats struct {
	// Entries counts the entries added, and WrittenBytes the bytes written to index files. Rebuilds counts the files
	// that were found damaged, stale or removed.
	Entries, WrittenBytes, Rebuilds uint64
	// PendingSegments counts the segments that have records that are not indexed, or a file that has not been checked
	// since the start.
	PendingSegments int
	MemoryBytes     int
}

// keyIndex is the index of one segment.
type keyIndex struct {
	seg *segment
	// loaded is set once the index file has been read or is known to be unusable. Until then the index covers nothing.
	loaded bool
	runs   []format.KeyRun
	// tables follow the runs. The first closedTableCount of them take no more records and wait to be written.
	tables           []*format.KeyTable
	closedTableCount int
	// firstUnindexed is the first sequence that is not covered.
	firstUnindexed Sequence
	// nextUndecodable is set if the record at firstUnindexed cannot be decoded.
	nextUndecodable bool
	// These are set while the index is in keyIndexer.backfillQueue, residentIndexes and writeQueue, respectively.
	needsBackfill, inResidentList, inWriteQueue bool
}

// keyIndexer maintains a store's key indexes. It has at most one task in progress.
type keyIndexer struct {
	s    *Store
	busy bool

	lookups         []*ReadRequest
	backfillQueue   []*keyIndex // to be loaded or backfilled; the last goes first
	residentIndexes []*keyIndex // have tables
	writeQueue      []*keyIndex // have closed tables
	removalQueue    []*segment
	// lookupsFirst alternates, so that lookups and writes cannot starve each other.
	lookupsFirst bool

	topicReviewWanted                      bool
	nextTopicReviewAt, backfillAt, writeAt time.Duration
	writeFailed                            bool
	scratch                                []byte

	entryCount, writtenBytes, rebuilds atomic.Uint64
	pendingSegments, memoryBytes       atomic.Int64
}

// ReviewKeys makes the store ask KeyOptions.Indexed about all topics again.
func (s *Store) ReviewKeys() { s.sideFiles.keys.topicReviewWanted = s.o.Keys.Indexed != nil }

// KeyStats returns statistics of the key indexes. Any goroutine may call it.
func (s *Store) KeyStats() KeyStats {
	x := &s.sideFiles.keys
	return KeyStats{
		Entries: x.entryCount.Load(), WrittenBytes: x.writtenBytes.Load(), Rebuilds: x.rebuilds.Load(),
		PendingSegments: int(x.pendingSegments.Load()), MemoryBytes: int(x.memoryBytes.Load()),
	}
}

func (st *stream) keyPath(base Sequence) string {
	return filepath.Join(st.dir, format.SequenceName(base)+format.KeyIndexSuffix)
}

// isServed reports whether the stream's files may be read and added to.
func (st *stream) isServed() bool { return !st.dropped && !st.resetting && st.quarantineErr == nil }

// isCurrent reports whether k is still the index of a segment that is served.
func (k *keyIndex) isCurrent() bool { return k.seg.keys == k && k.seg.st.isServed() }

// nextSegmentBase returns the first sequence of the next segment, or noSequence if there is none yet.
func (k *keyIndex) nextSegmentBase() Sequence {
	st := k.seg.st
	if i := st.segmentOf(k.seg.base) + 1; i < len(st.segs) {
		return st.segs[i].base
	}
	return noSequence
}

// complete reports whether k covers every record that was written to its segment.
func (k *keyIndex) complete() bool {
	return k.loaded && k.firstUnindexed >= min(k.nextSegmentBase(), k.seg.st.nextSequenceToWrite)
}

// lastRun returns the last run in the index file, or the empty run that precedes the first.
func (k *keyIndex) lastRun() format.KeyRun {
	if len(k.runs) == 0 {
		return format.KeyChainStart(k.seg.st.id, k.seg.base)
	}
	return k.runs[len(k.runs)-1]
}

func (x *keyIndexer) isIndexed(st *stream) bool {
	if x.s.o.Keys.Indexed == nil || x.s.recovering || !st.isServed() {
		return false
	}
	indexed, _ := x.s.o.Keys.Indexed(st.id.Topic)
	return indexed
}

// indexOf returns the index of a segment of an indexed topic.
func (x *keyIndexer) indexOf(seg *segment) *keyIndex {
	if seg.keys == nil {
		seg.keys, seg.st.hasKeyFiles = &keyIndex{seg: seg, firstUnindexed: seg.base}, true
	}
	return seg.keys
}

func (x *keyIndexer) memoryBudget() int64 {
	return int64(cmp.Or(x.s.o.Keys.MemoryBytes, DefaultKeyMemoryBytes))
}

// indexWrittenRun indexes records that writeback begins to copy to the stream's active segment. It returns how many
// bytes it decompressed. If writeback is urgent, it leaves compressed batches to the backfill.
func (x *keyIndexer) indexWrittenRun(st *stream, r *recordRun) (inflated int) {
	if !x.isIndexed(st) {
		return 0
	}
	k := x.indexOf(st.active)
	if r.first == st.active.base {
		k.loaded = true // the segment is new, so any index file of that name is stale
	}
	if mutant.Is("key-index-gap") && k.loaded && k.firstUnindexed < r.first {
		k.firstUnindexed = r.first
	}
	if k.loaded && k.firstUnindexed == r.first {
		allowance := inlineInflateBytes
		if x.s.writer.isUrgent() {
			allowance = 0
		}
		_, inflated = x.indexRecords(k, r.data, allowance)
	}
	if k.firstUnindexed <= r.last {
		x.queueBackfill(k)
	}
	return inflated
}

// indexRecords indexes records that begin at k.firstUnindexed. It stops at a compressed batch once it has decompressed
// allowance bytes, and when memory is exhausted. It returns the bytes that it took from data and those that it
// decompressed.
func (x *keyIndexer) indexRecords(k *keyIndex, data []byte, allowance int) (taken, inflated int) {
	if k.nextUndecodable || x.memoryBytes.Load() >= 2*x.memoryBudget() {
		return 0, 0
	}
	for stopped := false; !stopped && taken < len(data); {
		t := &format.KeyTable{}
		if k.closedTableCount < len(k.tables) {
			t = k.tables[k.closedTableCount]
		}
		fresh, entries, memory := t.First == t.Next, t.Len(), t.Memory()
		n, raw, err := x.fillTable(t, data[taken:], allowance-inflated)
		taken, inflated, stopped = taken+n, inflated+raw, !t.Full()
		if err != nil {
			k.nextUndecodable = true
			x.s.log.Warn("cannot index a record; the rest of its segment is scanned instead", logevent.KeyIndexStopped.Attr(),
				"path", k.seg.st.path(k.seg), "sequence", max(k.firstUnindexed, t.Next), "err", err)
		}
		if fresh && n == 0 {
			break
		}
		if fresh {
			k.tables = append(k.tables, t)
		}
		k.firstUnindexed = t.Next
		x.entryCount.Add(uint64(t.Len() - entries))
		x.memoryBytes.Add(int64(t.Memory() - memory))
		if t.Full() {
			x.closeTable(k)
		}
	}
	if len(k.tables) > 0 && !k.inResidentList {
		k.inResidentList, x.residentIndexes = true, append(x.residentIndexes, k)
	}
	return taken, inflated
}

// fillTable adds records to one table until it is full. A long gap thus ends one run, instead of taking thousands.
func (x *keyIndexer) fillTable(t *format.KeyTable, data []byte, allowance int) (taken, inflated int, err error) {
	var rec Record
	for it := Records(data); it.Next(&rec) && (!t.Full() || rec.IsGap()); taken += len(it.Bytes()) {
		if inflated >= allowance && rec.Flags&FlagBatch != 0 && batch.Codec(rec.Value[1]) != batch.None {
			break
		}
		n, err := t.Add(&rec, it.Bytes(), &x.scratch)
		if err != nil {
			return taken, inflated, err
		}
		inflated += n
	}
	if cap(x.scratch) > backfillInflateBytes {
		x.scratch = nil
	}
	return taken, inflated, nil
}

// closeTable queues all of k's tables for writing. k may be nil.
func (x *keyIndexer) closeTable(k *keyIndex) {
	if k == nil || len(k.tables) == 0 {
		return
	}
	k.closedTableCount = len(k.tables)
	if !k.inWriteQueue {
		k.inWriteQueue, x.writeQueue = true, append(x.writeQueue, k)
	}
}

// queueBackfill schedules k to be loaded and backfilled.
func (x *keyIndexer) queueBackfill(k *keyIndex) {
	if !k.needsBackfill && !k.nextUndecodable {
		k.needsBackfill, x.backfillQueue = true, append(x.backfillQueue, k)
	}
}

// reset makes k cover nothing.
func (x *keyIndexer) reset(k *keyIndex) {
	for _, t := range k.tables {
		x.memoryBytes.Add(-int64(t.Memory()))
	}
	k.runs, k.tables, k.closedTableCount, k.firstUnindexed, k.nextUndecodable = nil, nil, 0, k.seg.base, false
}

// forget frees the index of a segment. Tasks that still refer to the index notice this through keyIndex.isCurrent.
func (x *keyIndexer) forget(seg *segment) {
	if seg.keys != nil {
		x.reset(seg.keys)
		seg.keys = nil
	}
}

// step starts the next task, if none is running.
func (x *keyIndexer) step() {
	for !x.busy && x.startTask() {
	}
	x.pendingSegments.Store(int64(len(x.backfillQueue)))
}

// startTask starts the next task and reports whether there was one. A task clears busy when it ends, possibly at once.
func (x *keyIndexer) startTask() bool {
	s := x.s
	if x.topicReviewWanted && s.now >= x.nextTopicReviewAt && x.mayMaintain() {
		x.reviewTopics()
	}
	if len(x.writeQueue) == 0 && x.memoryBytes.Load() > x.memoryBudget() {
		x.queueLargestTables()
	}
	write := len(x.writeQueue) > 0 && s.now >= x.writeAt && s.err == nil && !s.closing.gaveUpOnFullDisk && !s.closing.closed &&
		(!s.closing.started || s.now < s.closing.startedAt+closeSideFilesTimeout)
	switch {
	case len(x.lookups) > 0 && (x.lookupsFirst || !write):
		req := x.lookups[0]
		x.lookups, x.lookupsFirst = slices.Delete(x.lookups, 0, 1), false
		x.lookUp(req)
	case write:
		x.lookupsFirst = true
		x.writeNextClosedTable()
	case len(x.removalQueue) > 0 && x.mayMaintain():
		x.removeNextIndexFile()
	case len(x.backfillQueue) > 0 && s.now >= x.backfillAt && x.mayMaintain():
		x.backfill()
	default:
		return false
	}
	return true
}

// mayMaintain reports whether background work may start.
func (x *keyIndexer) mayMaintain() bool {
	return x.s.err == nil && !x.s.recovering && !x.s.closing.started
}

// nextStepAt returns when step is due.
func (x *keyIndexer) nextStepAt() time.Duration {
	next := Never
	if x.busy || !x.mayMaintain() {
		return next
	}
	if x.topicReviewWanted {
		next = x.nextTopicReviewAt
	}
	if len(x.writeQueue) > 0 {
		next = min(next, x.writeAt)
	}
	if len(x.backfillQueue) > 0 {
		next = min(next, x.backfillAt)
	}
	return next
}

// reviewTopics queues the segments of indexed topics that are not complete, and the removal of other topics' files.
func (x *keyIndexer) reviewTopics() {
	x.topicReviewWanted, x.nextTopicReviewAt = false, x.s.now+keyIndexRetryDelay
	x.freeUnservedTables()
	for _, st := range x.s.streamList {
		if st.id.Kind != Messages || !st.isServed() {
			continue
		}
		switch indexed, known := x.s.o.Keys.Indexed(st.id.Topic); {
		case indexed:
			for _, seg := range st.segs {
				if k := x.indexOf(seg); !k.complete() {
					x.queueBackfill(k)
				}
			}
		case known && st.hasKeyFiles:
			for _, seg := range st.segs {
				x.forget(seg)
			}
			st.hasKeyFiles, x.removalQueue = false, append(x.removalQueue, st.segs...)
		}
	}
}

// freeUnservedTables frees the tables of segments that are no longer served, and removes the indexes without tables
// from x.residentIndexes.
func (x *keyIndexer) freeUnservedTables() {
	x.residentIndexes = slices.DeleteFunc(x.residentIndexes, func(k *keyIndex) bool {
		if !k.isCurrent() {
			x.reset(k)
		}
		k.inResidentList = len(k.tables) > 0
		return !k.inResidentList
	})
}

// queueLargestTables queues the largest tables for writing, until half of the budget will be free.
func (x *keyIndexer) queueLargestTables() {
	x.freeUnservedTables()
	slices.SortStableFunc(x.residentIndexes, func(a, b *keyIndex) int { return cmp.Compare(b.tables[0].Memory(), a.tables[0].Memory()) })
	excess := x.memoryBytes.Load() - x.memoryBudget()/2
	for i := 0; excess > 0 && i < len(x.residentIndexes); i++ {
		excess -= int64(x.residentIndexes[i].tables[0].Memory())
		x.closeTable(x.residentIndexes[i])
	}
}

// backfill takes one step with the index that was queued last.
func (x *keyIndexer) backfill() {
	s, k := x.s, x.backfillQueue[len(x.backfillQueue)-1]
	switch {
	case !k.isCurrent() || k.nextUndecodable || k.complete():
		k.needsBackfill, x.backfillQueue[len(x.backfillQueue)-1] = false, nil
		x.backfillQueue = x.backfillQueue[:len(x.backfillQueue)-1]
		if k.seg != k.seg.st.active {
			x.closeTable(k)
		}
	case !k.loaded:
		x.busy = true
		x.load(k, func(err error) { x.endBackfillStep(k, minReadWindowBytes, err) })
	case x.memoryBytes.Load() >= 2*x.memoryBudget():
		x.backfillAt = s.now + keyIndexRetryDelay
	case k.firstUnindexed >= k.seg.st.readableNext: // its writes are in flight
		x.postponeBackfill(k, keyIndexRetryDelay)
	default:
		x.busy = true
		x.readRecords(k.seg.st, k.firstUnindexed, MaxReadBytes, func(c *Chunk, err error) {
			taken, inflated := 0, 0
			if c != nil && k.isCurrent() && c.First == k.firstUnindexed {
				taken, inflated = x.indexRecords(k, c.Bytes(), backfillInflateBytes)
			}
			x.endBackfillStep(k, taken+inflated, err)
		})
	}
}

// endBackfillStep ends a step that has processed the given number of bytes, and schedules the next one.
func (x *keyIndexer) endBackfillStep(k *keyIndex, bytes int, err error) {
	s, rate := x.s, int64(idleBackfillBytesPerSec)
	switch x.busy = false; {
	case err != nil && !isResourceShortage(err) && k.isCurrent():
		s.log.Warn("cannot read a segment to index its keys; retrying", logevent.KeyIndexReadFailed.Attr(), "path", k.seg.st.path(k.seg), "err", err)
		x.postponeBackfill(k, keyIndexFaultDelay)
	case err != nil || bytes == 0:
		x.postponeBackfill(k, keyIndexRetryDelay)
	default:
		if s.writer.pendingBytes > 0 || s.hasForegroundWork() {
			rate = busyBackfillBytesPerSec
		}
		x.backfillAt = s.o.Budgets.KeyIndex.Spend(s.now, int64(bytes), rate)
	}
}

// postponeBackfill pauses the backfill and lets the other indexes go before k.
func (x *keyIndexer) postponeBackfill(k *keyIndex, pause time.Duration) {
	x.backfillAt = x.s.now + pause
	if i := slices.Index(x.backfillQueue, k); i > 0 {
		copy(x.backfillQueue[1:i+1], x.backfillQueue[:i])
		x.backfillQueue[0] = k
	}
}

// readRecords reads from a stream's segments. The chunk, which may be nil, is valid until then returns.
func (x *keyIndexer) readRecords(st *stream, from Sequence, maxBytes int, then func(*Chunk, error)) {
	x.s.Read(&ReadRequest{Stream: st.id, From: from, MaxBytes: maxBytes, Done: func(r *ReadRequest) {
		if r.Chunk != nil {
			defer r.Chunk.Release()
		}
		then(r.Chunk, r.Err)
	}})
	x.s.stepReads()
}
