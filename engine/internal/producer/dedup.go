// Package producer holds what a shard remembers about producers, so that it stores a resent publish only once.
package producer

import (
	"fmt"
	"slices"
	"sort"

	"github.com/mortarmq/mortarmq/engine/dedupsnap"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// A producer's window remembers where its last protocol.ProducerWindow messages to one partition were stored, so that a
// publish sent again is recognised. It is kept as runs: consecutive producer_seqs that got consecutive sequences are one
// run, so a producer alone on a partition costs one run however much it sends.
//
// Windows are folded when a record is appended and are trusted only up to the partition's commit point: a duplicate of
// something not yet committed waits for it, a snapshot leaves it out.

// run says that producer_seqs pseq..pseq+n-1 were stored at sequences seq..seq+n-1.
type run struct {
	pseq uint64
	seq  wal.Sequence
	n    uint64
}

// last is the highest producer_seq of the run.
func (r *run) last() uint64 { return r.pseq + r.n - 1 }

// end is the highest sequence of the run.
func (r *run) end() wal.Sequence { return r.seq + wal.Sequence(r.n) - 1 }

func (r *run) continuesWith(next run) bool {
	return r.pseq+r.n == next.pseq && r.seq+wal.Sequence(r.n) == next.seq
}

// Key names one producer of one partition.
type Key struct {
	Stream   wal.StreamID
	Producer uint64
}

// Window remembers where the recent publishes of one Key were stored.
type Window struct {
	// owner is where the window is in use, nil where it isn't any more.
	owner *Dedup

	key  Key
	last uint64 // highest producer_seq accepted
	runs []run  // oldest first
	// batches: the producer may send batches, so the window spans protocol.ProducerWindow runs instead of messages.
	batches bool
	// restored is the highest producer_seq that came from a snapshot.
	restored uint64
	// previous has the runs of the producer's previous epoch, while this epoch may still be rolled back.
	previous []run

	// position in the least-recently-used list
	prev, next *Window
}

// Verdict is a window's answer to a producer_seq.
type Verdict uint8

const (
	Accept    Verdict = iota // the next one: store it
	Duplicate                // stored before, at the sequence returned
	Gap                      // ahead of what was stored
	Expired                  // stored, but too long ago to know where
	Overlap                  // a batch of which a part was stored, or that was stored in separate pieces
	Fenced                   // from an older epoch of the producer
)

// Memory that a window and a run are taken to cost, in bytes, for the bound below.
const (
	windowCost = 160
	runCost    = 24
	MaxBytes   = 32 << 20
	// smallRuns is a capacity for runs that isn't worth giving back: what is counted is their number, so where they become
	// fewer their array may be a few times as large, but not as large as it ever was.
	smallRuns = 16
)

// Dedup holds the producer windows of one shard. It belongs to the shard's goroutine.
type Dedup struct {
	windows map[Key]*Window
	// lru.next is the most recently used window, lru.prev the least.
	lru Window
	// cut is the most recently used of the windows that were shortened for lack of memory. All less recently used ones
	// are shortened too. It is &lru if there is none.
	cut   *Window
	bytes int64
	limit int64
	// Committed returns a partition's commit point; nil: all is committed.
	Committed func(wal.StreamID) wal.Sequence
	// Evicted counts windows dropped to stay within the limit.
	Evicted uint64
	// spare holds windows of dropped producers for reuse.
	spare *Window
}

// NewDedup returns an empty Dedup that uses about limit bytes at most.
func NewDedup(limit int64) *Dedup {
	d := &Dedup{windows: make(map[Key]*Window), limit: limit}
	d.lru.prev, d.lru.next, d.cut = &d.lru, &d.lru, &d.lru
	return d
}

// Check says what to do with a single publish, without changing anything but the order of use. The window is nil for an unknown
// producer. hint is a window that may be the one, or nil.
func (d *Dedup) Check(hint *Window, key Key, pseq uint64) (*Window, Verdict, wal.Sequence) {
	w, v, seq := d.CheckBatch(hint, key, pseq, 1)
	// Clients take Expired to mean stored, and one large batch can push a message out of the window before it is committed.
	if v == Duplicate && w.last-pseq >= protocol.ProducerWindow && (d.Committed == nil || seq <= d.Committed(key.Stream)) {
		return w, Expired, 0
	}
	return w, v, seq
}

// CheckBatch is Check for a batch of count messages that starts at pseq. A duplicate's sequence is that of its first message.
func (d *Dedup) CheckBatch(hint *Window, key Key, pseq, count uint64) (*Window, Verdict, wal.Sequence) {
	w := d.find(hint, key)
	if w == nil {
		if pseq == 1 {
			return nil, Accept, 0
		}
		return nil, Gap, 0
	}
	v, seq := w.check(pseq, pseq+count-1)
	return w, v, seq
}

// find returns the window of key, or nil, and marks it as used.
func (d *Dedup) find(hint *Window, key Key) *Window {
	w := hint
	if w == nil || w.owner != d || w.key != key {
		w = d.windows[key]
	}
	if w != nil {
		d.touch(w)
	}
	return w
}

func (w *Window) check(first, last uint64) (Verdict, wal.Sequence) {
	switch {
	case first == w.last+1:
		return Accept, 0
	case first > w.last:
		return Gap, 0
	case last < w.runs[0].pseq:
		return Expired, 0
	}
	i := sort.Search(len(w.runs), func(i int) bool { return w.runs[i].last() >= first })
	r := w.runs[i]
	for i++; last > r.last() && i < len(w.runs) && r.continuesWith(w.runs[i]); i++ {
		r.n += w.runs[i].n
	}
	if first < r.pseq || last > r.last() {
		return Overlap, 0
	}
	return Duplicate, r.seq + wal.Sequence(first-r.pseq)
}

// Record notes that pseq (the next one of its producer) is going to be stored at seq, and returns the window.
func (d *Dedup) Record(w *Window, key Key, pseq uint64, seq wal.Sequence) *Window {
	return d.note(w, key, run{pseq, seq, 1}, false, d.Committed)
}

// RecordBatch is Record for a batch of count messages.
func (d *Dedup) RecordBatch(w *Window, key Key, pseq, count uint64, seq wal.Sequence) *Window {
	return d.note(w, key, run{pseq, seq, count}, true, d.Committed)
}

func (d *Dedup) note(w *Window, key Key, next run, batch bool, committed func(wal.StreamID) wal.Sequence) *Window {
	var previous []run
	if w != nil && next.pseq != w.last+1 {
		// A new epoch, or in a replay a window that was dropped and begun again after the snapshot.
		if committed != nil {
			previous = slices.Clone(w.committedRuns(committed(key.Stream)))
		}
		d.drop(w)
		w = nil
	}
	if w == nil {
		w = d.add(key)
		w.previous = previous
		d.bytes += int64(len(previous)) * runCost
	} else if w.previous != nil && (committed == nil || w.runs[0].seq <= committed(key.Stream)) {
		d.forgetPrevious(w)
	}
	w.last, w.batches = next.last(), w.batches || batch
	d.bytes += w.extend(next) * runCost
	d.trim(w)
	if d.bytes > d.limit {
		d.evict(w, committed)
	}
	return w
}

// trim forgets what lies before the window. Dropped runs are shifted out in batches so that the copy is amortised.
func (d *Dedup) trim(w *Window) {
	if w.last < protocol.ProducerWindow {
		return
	}
	floor := w.last - protocol.ProducerWindow // producer_seqs up to floor are out of the window
	if w.batches {
		floor = w.runs[max(len(w.runs)-protocol.ProducerWindow, 0)].pseq - 1
	}
	// Only a half or more is dropped: the run in the middle says whether there is.
	half := max(len(w.runs)/2, 1)
	if half >= len(w.runs) || w.runs[half-1].last() > floor {
		return
	}
	drop := half
	for drop < len(w.runs)-1 && w.runs[drop].last() <= floor {
		drop++
	}
	if d.Committed != nil {
		// The newest run that is committed stays: without one a snapshot would not know the producer.
		for limit := d.Committed(w.key.Stream); drop > 0 && w.runs[drop].seq > limit; drop-- {
		}
	}
	w.runs = w.runs[:copy(w.runs, w.runs[drop:])]
	d.bytes -= int64(drop) * runCost
	if cap(w.runs) > smallRuns && len(w.runs) < cap(w.runs)/4 {
		w.runs = append(make([]run, 0, 2*len(w.runs)), w.runs...)
	}
}

func (d *Dedup) add(key Key) *Window {
	w := d.spare
	if w != nil {
		d.spare = w.next
		*w = Window{runs: w.runs[:0]}
	} else {
		w = &Window{}
	}
	w.owner, w.key = d, key
	d.windows[key] = w
	d.bytes += windowCost
	d.pushFront(w)
	return w
}

func (d *Dedup) pushFront(w *Window) {
	w.prev, w.next = &d.lru, d.lru.next
	w.prev.next, w.next.prev = w, w
}

func (d *Dedup) unlink(w *Window) {
	if d.cut == w {
		d.cut = w.next
	}
	w.prev.next, w.next.prev = w.next, w.prev
	w.prev, w.next = nil, nil
}

func (d *Dedup) touch(w *Window) {
	if d.lru.next == w {
		if d.cut == w {
			d.cut = w.next
		}
		return
	}
	d.unlink(w)
	d.pushFront(w)
}

func (d *Dedup) forgetPrevious(w *Window) {
	d.bytes -= int64(len(w.previous)) * runCost
	w.previous = nil
}

func (d *Dedup) drop(w *Window) {
	d.forgetPrevious(w)
	d.unlink(w)
	w.owner = nil
	delete(d.windows, w.key)
	d.bytes -= windowCost + int64(len(w.runs))*runCost
	if cap(w.runs) > smallRuns {
		w.runs = nil // the next user may need one run, and is counted with that
	}
	w.next = d.spare
	d.spare = w
}

// evict cuts the least recently used windows down, and then drops them, until the limit holds; never keep. committed is as in dedup.
func (d *Dedup) evict(keep *Window, committed func(wal.StreamID) wal.Sequence) {
	for d.bytes > d.limit {
		if w := d.cut.prev; w != &d.lru && w != keep {
			d.cut = w
			d.shorten(w, committed)
			continue
		}
		w := d.lru.prev
		if w == &d.lru || w == keep {
			return
		}
		d.drop(w)
		d.Evicted++
	}
}

// shorten keeps only the newest committed run of w and the runs after it. That lets the producer continue, and anything
// earlier that it resends is known to be old and may be treated as stored.
func (d *Dedup) shorten(w *Window, committed func(wal.StreamID) wal.Sequence) {
	i := len(w.runs) - 1
	if committed != nil {
		for limit := committed(w.key.Stream); i > 0 && w.runs[i].seq > limit; i-- {
		}
	}
	if w.keepsBatchesApart() {
		i -= recentBatches - 1
	}
	if i <= 0 {
		return
	}
	left := w.runs[i:]
	if cap(w.runs) > smallRuns {
		w.runs = nil
	}
	w.runs = append(w.runs[:0], left...)
	d.bytes -= int64(i) * runCost
}

// DropTopics forgets every producer of the topics that were deleted.
func (d *Dedup) DropTopics(deleted func(topic uint16) bool) {
	for w := d.lru.next; w != &d.lru; {
		next := w.next
		if deleted(w.key.Stream.Topic) {
			d.drop(w)
		}
		w = next
	}
}

// Replay folds a committed record read back from the journal. Records that the snapshot already covers are skipped.
func (d *Dedup) Replay(stream wal.StreamID, r *wal.Record) {
	if r.ProducerID == 0 {
		return
	}
	key := Key{Stream: stream, Producer: r.ProducerID}
	w := d.windows[key]
	if w != nil {
		d.touch(w)
	}
	// An old producer_seq at a new sequence means that the leader had evicted the window.
	if w != nil && r.ProducerSeq <= w.last && r.Sequence <= w.runs[len(w.runs)-1].end() {
		return
	}
	count := uint64(r.Count())
	if mutant.Is("batch-replayed-as-one") {
		count = 1
	}
	d.note(w, key, run{r.ProducerSeq, r.Sequence, count}, r.Flags&wal.FlagBatch != 0, nil)
}

// Snapshot encodes what is committed: committed(stream) is the partition's commit point. The windows come least recently
// used first, so that restoring them in order restores the order of use.
func (d *Dedup) Snapshot(committed func(wal.StreamID) wal.Sequence) []byte {
	out := dedupsnap.Append(make([]byte, 0, d.bytes)) // about what it takes
	var s dedupsnap.Window
	for w := d.lru.prev; w != &d.lru; w = w.prev {
		limit := committed(w.key.Stream)
		s.Topic, s.Partition, s.ProducerID, s.Runs = w.key.Stream.Topic, w.key.Stream.Partition, w.key.Producer, s.Runs[:0]
		for _, r := range w.committedRuns(limit) {
			if r.seq > limit {
				break
			}
			s.Runs = append(s.Runs, dedupsnap.Run{ProducerSeq: r.pseq, Sequence: uint64(r.seq), Count: min(r.n, uint64(limit-r.seq)+1)})
		}
		if len(s.Runs) > 0 {
			out = dedupsnap.AppendWindow(out, &s)
		}
	}
	return out
}

// Restore replaces the windows by those of a snapshot. It refuses anything that snapshot cannot have written.
func (d *Dedup) Restore(b []byte) error {
	return dedupsnap.Decode(b, func(s *dedupsnap.Window) error {
		key := Key{
			Stream:   wal.StreamID{Kind: wal.Messages, Topic: s.Topic, Partition: s.Partition},
			Producer: s.ProducerID,
		}
		if d.windows[key] != nil {
			return fmt.Errorf("producer deduplication state: %v appears twice", s)
		}
		w := d.add(key)
		w.batches = true // the snapshot does not say
		for _, r := range s.Runs {
			w.runs = append(w.runs, run{pseq: r.ProducerSeq, seq: wal.Sequence(r.Sequence), n: r.Count})
			w.last, w.restored = r.Last(), r.Last()
			d.bytes += runCost
		}
		if d.bytes > d.limit {
			d.evict(w, nil)
		}
		return nil
	})
}
