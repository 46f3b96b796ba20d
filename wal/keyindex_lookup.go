package wal

import (
	"sort"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/format"
)

// Bounds of one KeyLookup.
const (
	maxKeyCandidates = 1024
	maxKeyLookupCost = 4 << 20
	// keyRunSearchCost is what it costs to search a run, beyond its bucket's bytes.
	keyRunSearchCost = 2 * ring.BlockSize
)

// HashKey returns the KeyLookup.Hash of a message key.
func HashKey(key []byte) uint64 { return format.HashKey(key) }

// HashID returns the KeyLookup.Hash of a message id.
func HashID(id []byte) uint64 { return format.HashID(id) }

// KeyLookup makes a ReadRequest search the key index, from ReadRequest.From on, instead of reading records. It never
// fails: the caller scans any range that the index does not cover. Unless Past is set, Next or ScanTo is greater than
// From.
type KeyLookup struct {
	Hash uint64
	// UntilMs, unless 0, ends the lookup at records with this timestamp or a later one.
	UntilMs uint64

	// Candidates holds, in order, every sequence before Next whose key or id has the hash, and rarely one that does
	// not. Its memory is reused.
	Candidates []Sequence
	// The sequences from Next up to ScanTo are not indexed. A further lookup can begin at ScanTo.
	Next, ScanTo Sequence
	// Past reports that the records from Next on are later than UntilMs allows.
	Past bool
	// Cost estimates the work done, in bytes.
	Cost int
}

// lookupTask is a KeyLookup in progress.
type lookupTask struct {
	*KeyLookup
	indexer *keyIndexer
	req     *ReadRequest
	st      *stream
	// openIndex is the index whose file is open as fd, or nil.
	openIndex *keyIndex
	fd        int
}

func (x *keyIndexer) lookUp(req *ReadRequest) {
	q := req.Keys
	*q = KeyLookup{Hash: q.Hash, UntilMs: q.UntilMs, Candidates: q.Candidates[:0], Next: req.From}
	x.busy = true
	t := &lookupTask{KeyLookup: q, indexer: x, req: req, st: x.s.streams.get(req.Stream)}
	t.advance()
}

// advance searches from Next on, until it has to wait for the disk or is finished.
func (t *lookupTask) advance() {
	x, st := t.indexer, t.st
	for {
		switch {
		case st == nil || !x.isIndexed(st) || x.s.closing.started || len(st.segs) == 0:
			t.finish(noSequence)
			return
		case t.Next < st.segs[0].base:
			t.finish(st.segs[0].base)
			return
		case t.Next > t.req.From && (len(t.Candidates) >= maxKeyCandidates || t.Cost >= maxKeyLookupCost):
			t.finish(t.Next)
			return
		}
		k := x.indexOf(st.segs[st.segmentOf(t.Next)])
		if !k.loaded {
			t.Cost += minReadWindowBytes
			x.load(k, func(err error) { t.resume(k, err) })
			return
		}
		if t.Next >= k.firstUnindexed {
			if !k.complete() {
				x.queueBackfill(k)
			}
			t.finish(k.nextSegmentBase())
			return
		}
		if i := sort.Search(len(k.runs), func(i int) bool { return k.runs[i].Next > t.Next }); i < len(k.runs) {
			if run := k.runs[i]; !t.finishIfPast(&run.KeySpan) {
				t.searchRun(k, &run)
			}
			return
		}
		table := k.tables[sort.Search(len(k.tables), func(i int) bool { return k.tables[i].Next > t.Next })]
		if t.finishIfPast(&table.KeySpan) {
			return
		}
		t.Cost += table.Len() // memory is searched several times faster than records
		t.addCandidates(table.Find(t.Candidates, t.Hash, t.Next, maxKeyCandidates), &table.KeySpan)
	}
}

// resume continues the lookup after I/O. After an error the rest of k's segment is left to a scan.
func (t *lookupTask) resume(k *keyIndex, err error) {
	if err != nil && k.isCurrent() {
		t.finish(k.nextSegmentBase())
		return
	}
	t.advance()
}

func (t *lookupTask) finishIfPast(span *format.KeySpan) bool {
	past := t.UntilMs != 0 && span.FirstMs >= t.UntilMs
	if past {
		t.Past = true
		t.finish(t.Next)
	}
	return past
}

// addCandidates stores the candidates from a span and advances Next past the span, or only past the last candidate if
// the list is full.
func (t *lookupTask) addCandidates(candidates []Sequence, span *format.KeySpan) {
	t.Candidates, t.Next = candidates, span.Next
	if len(candidates) >= maxKeyCandidates {
		t.Next = candidates[len(candidates)-1] + 1
	}
}

// searchRun reads the hash's bucket of a run.
func (t *lookupTask) searchRun(k *keyIndex, run *format.KeyRun) {
	x := t.indexer
	failed := func(err error) bool {
		if err == nil {
			return false
		}
		if !isResourceShortage(err) && k.isCurrent() {
			x.reset(k)
			x.scheduleRebuild(k, err)
		}
		t.resume(k, err)
		return true
	}
	if t.openIndex != k {
		t.closeFile()
		x.s.submit(ring.Op{Kind: ring.Open, Path: t.st.keyPath(k.seg.base), Flags: ring.ReadOnly}, func(op *ring.Op) {
			if !failed(op.Err) {
				t.openIndex, t.fd = k, op.FD
				t.searchRun(k, run)
			}
		})
		return
	}
	number := run.BucketOf(t.Hash)
	x.readAt(t.fd, run.SlotOffset(number), format.KeySlotLen, func(slot []byte, err error) {
		if failed(err) {
			return
		}
		bucket, err := run.DecodeSlot(number, slot)
		if failed(err) {
			return
		}
		x.readAt(t.fd, bucket.Offset, bucket.Length, func(entries []byte, err error) {
			if failed(err) || failed(run.Verify(bucket, entries)) {
				return
			}
			t.Cost += keyRunSearchCost + len(entries)
			t.addCandidates(run.Find(t.Candidates, entries, t.Hash, t.Next, maxKeyCandidates), &run.KeySpan)
			t.advance()
		})
	})
}

func (t *lookupTask) closeFile() {
	if t.openIndex != nil {
		t.openIndex = nil
		t.indexer.closeFile(t.fd)
	}
}

// finish ends the lookup and calls the request's Done.
func (t *lookupTask) finish(scanTo Sequence) {
	t.closeFile()
	t.ScanTo, t.indexer.busy = scanTo, false
	t.req.Done(t.req)
}
