package compact

import (
	"errors"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/logread"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// stage is how far a pass has come.
type stage uint8

const (
	stageRunning  stage = iota
	stageCopied         // its parcels are committed
	stageProposed       // its trim is being committed
	stageEnded          // it has finished or was abandoned
)

// maxReplacedPerWrite is the most parcels that one write replaces.
const maxReplacedPerWrite = 1024

// A write counts twice against the free space until the next checkpoint. A pass that frees space waits for that: it
// retries up to maxWriteRetries refused writes, each after writeRetryDelay.
const (
	maxWriteRetries = 50
	writeRetryDelay = 200 * time.Millisecond
)

// pass compacts the range of a partition from first up to end:
//
//  1. It finds the range's survivors, and the parcels that have their keys; see rangeScan.
//  2. It rewrites those parcels without the superseded messages. That is safe at once: the newer ones are committed.
//  3. It copies the survivors to new parcels.
//
// Readers use the new parcels once the trim that follows is committed. A tombstone survives its first pass, whose step
// 2 removes the older messages of its key.
type pass struct {
	part     *Partition
	store    *Store
	onCopied func()
	stage    stage
	// stopRequested ends a running pass at its next step.
	stopRequested bool
	// onWriteDone, if set, is called when the write in flight has ended.
	onWriteDone func()
	// parcelInFlight is the parcel of the write in flight.
	parcelInFlight *parcel

	first, end wal.Sequence
	// rangeBytes is the size of the range, and copiedMessages the number of its survivors.
	rangeBytes, copiedMessages uint64
	gapSequences               uint64 // how many of the scanned sequences belong to gap records or are holes in batches
	survivors                  *survivors
	packer                     packer
	candidates                 []candidate
	// spill is nil while the range's keys fit in memory.
	spill *spill
	// planned is set if disk space is short, so the pass writes only what its spacePlan has counted. freesSpace is set
	// if that is less than its trim frees.
	planned, freesSpace bool
	writeRetries        int

	// next is the next sequence to read. unchargedRecords are the loaded records that have not been charged to the rate
	// limit yet. Skipped records are charged too.
	next             wal.Sequence
	unchargedRecords []byte

	// In step 2, merged collects the remaining messages of mergeSources, which are consecutive parcels. mergeChanged is
	// set if it differs from them, and so has to be written.
	merged       draft
	mergeSources []*parcel
	mergeChanged bool
}

// guarded returns the callback for an asynchronous operation. It calls then, unless the operation has failed, the pass
// was stopped or abandoned, or the topic was deleted. In those cases it finishes the pass.
func (ps *pass) guarded(then func()) func(error) {
	return func(err error) {
		if err != nil || ps.stopRequested || ps.stage == stageEnded || ps.part.log.Dropped() {
			ps.finish(err)
		} else {
			then()
		}
	}
}

// continueLater continues in a later turn.
func (ps *pass) continueLater(then func()) { ps.store.continueLater(func() { ps.guarded(then)(nil) }) }

// finish releases the pass's memory and ends its task. A pass that has copied its range then waits for its trim; any
// other is over.
func (ps *pass) finish(err error) {
	ps.closeIterator()
	ps.survivors, ps.packer, ps.merged = nil, packer{}, draft{}
	ps.candidates, ps.spill, ps.store.scratchFrom = nil, nil, 0
	switch p := ps.part; ps.stage {
	case stageCopied:
		ps.onCopied()
	case stageRunning:
		p.EndPass(err)
	case stageProposed, stageEnded:
	}
	ps.store.endTask()
}

// begin starts the pass as a task of the store. It first deletes the rows of dropped parcels, because new parcels may
// get the same row keys.
func (ps *pass) begin() {
	ps.store.passIterator = ps.store.reads.Iterator(ps.part.log, logread.Options{Pin: true, Sparse: true})
	ps.packer.sparse = ps.part.policy.Sparse
	ps.store.Sweep(ps.guarded(ps.sampleBacklog))
}

// sampleBacklog reads the age and the size of the oldest uncompacted messages.
func (ps *pass) sampleBacklog() {
	p := ps.part
	ps.first, ps.next = p.firstUncompacted(), p.firstUncompacted()
	if p.uncompactedMessages() > 0 && p.sampledAt != ps.first {
		var hit logread.Hit
		if !ps.store.passIterator.Peek(ps.first, &hit) {
			ps.loadNext(ps.sampleBacklog)
			return
		}
		first, size := hit.Record.Sequence, len(hit.Data)
		p.sampledAt, p.oldestMs = ps.first, hit.Record.TimestampMs
		for hit.Advance() {
		}
		// Gap records would make it 0, and then no pass would be due by size.
		p.messageBytes = max(uint64(size)/uint64(hit.Record.Last()+1-first), 1)
	}
	ps.findSurvivors()
}

// findSurvivors starts step 1, or finishes the pass if the sample shows that none is due.
func (ps *pass) findSurvivors() {
	p := ps.part
	if !p.passDue() {
		ps.finish(nil)
		return
	}
	end := p.passLimit()
	p.blockedByDelay = false
	if !p.rangeDue(p.passLimit()) { // only tombstones are due
		end = ps.first
	}
	startScan(ps, end)
}

// readParcel passes the records of a parcel to then, which must not keep them.
func (ps *pass) readParcel(pc *parcel, then func(records []byte)) {
	ps.store.readWhole(pc, func(records []byte, err error) {
		ps.store.chargeBytes(max(pc.weight-pc.messages*splitCost-pc.bytes, 0))
		ps.guarded(func() { then(records) })(err)
	})
}

// forEachAffected reads the affected parcels from index i on. visit calls next to continue.
func (ps *pass) forEachAffected(i int, visit func(c *candidate, records []byte, next func()), then func()) {
	for i < len(ps.candidates) && !ps.candidates[i].affected {
		i++
	}
	if i == len(ps.candidates) {
		then()
		return
	}
	ps.readParcel(ps.candidates[i].parcel, func(records []byte) {
		visit(&ps.candidates[i], records, func() { ps.forEachAffected(i+1, visit, then) })
	})
}

// rewriteFrom is step 2, for the parcels from index i on.
func (ps *pass) rewriteFrom(i int) {
	for ; i < len(ps.candidates) && !ps.mayChange(i); i++ {
		if len(ps.mergeSources) > 0 { // they have to be consecutive
			ps.flushMerged(func() { ps.rewriteFrom(i) })
			return
		}
	}
	if i == len(ps.candidates) {
		ps.flushMerged(ps.copySurvivors)
		return
	}
	c := ps.candidates[i]
	ps.readParcel(c.parcel, func(records []byte) {
		remaining, err := ps.filterParcel(c.parcel, records, ps.replacedIn(c))
		ps.guarded(func() {
			ps.mergeParcel(c.parcel, remaining, func() { ps.continueLater(func() { ps.rewriteFrom(i + 1) }) })
		})(err)
	})
}

// mayChange reports whether the parcel at index i may lose messages or join a neighbor.
func (ps *pass) mayChange(i int) bool {
	switch c := ps.candidates[i]; {
	case c.affected || ps.planned:
		return c.affected
	case ps.part.hasExpiredTombstones(c.parcel):
		return true
	default:
		return ps.end > ps.first && ((ps.merged.messages > 0 && ps.canMerge(&ps.merged.parcel, c.parcel)) ||
			(i+1 < len(ps.candidates) && ps.canMerge(c.parcel, ps.candidates[i+1].parcel)))
	}
}

// replacedIn returns a function that reports, for each message of a parcel in turn, whether the range has its key.
func (ps *pass) replacedIn(c candidate) func(*message) bool {
	if ps.spill == nil {
		return func(m *message) bool { return c.affected && ps.survivors.replacement(m.Key) != 0 }
	}
	return func(*message) bool {
		c.position++
		return c.affected && ps.spill.replaced.has(c.position-1)
	}
}

// filterParcel returns a draft of a parcel without its superseded messages, its expired tombstones and whatever
// precedes the log start.
func (ps *pass) filterParcel(pc *parcel, records []byte, replaced func(*message) bool) (*draft, error) {
	p, k := ps.part, &ps.packer
	k.parcelBytes, k.tombstonesSinceMs, k.drafts = 0, pc.tombstonesSinceMs, nil
	expired := p.hasExpiredTombstones(pc)
	if expired { // a tombstone stays only if it is the partition's last message, so readers see no gap at the end
		k.tombstonesSinceMs = p.policy.NowMs
	}
	keep := func(m *message) bool {
		return !replaced(m) && m.seq >= p.log.Start && (!m.tombstone || !expired || m.seq == p.log.Last)
	}
	var rec wal.Record
	for it := wal.Records(records); it.Next(&rec); {
		if err := k.addSurvivors(&rec, keep); err != nil {
			return nil, err
		}
	}
	if len(k.drafts) == 0 {
		return new(draft), nil
	}
	if k.drafts[0].messages == pc.messages {
		ps.store.filters.build(pc, records, &k.decoder)
	}
	return k.drafts[0], nil
}

// mergeParcel adds the remaining messages of a parcel to the merged draft. If they cannot share a write, it flushes
// that draft first.
func (ps *pass) mergeParcel(pc *parcel, remaining *draft, then func()) {
	m := &ps.merged
	joins := ps.canMerge(&m.parcel, &remaining.parcel)
	if m.messages == 0 || remaining.messages == 0 { // a deletion shares a write, but is no reason to rewrite a parcel
		joins = ps.mergeChanged && remaining.messages < pc.messages
	}
	if len(ps.mergeSources) > 0 && (!joins || len(ps.mergeSources) == maxReplacedPerWrite) {
		ps.flushMerged(func() { ps.mergeParcel(pc, remaining, then) })
		return
	}
	if remaining.messages == pc.messages {
		pc.tombstonesSinceMs = remaining.tombstonesSinceMs
	}
	ps.mergeChanged = len(ps.mergeSources) > 0 || remaining.messages < pc.messages
	ps.mergeSources = append(ps.mergeSources, pc)
	if remaining.messages > 0 {
		m.join(remaining)
	}
	ps.part.discarded += uint64(pc.messages - remaining.messages)
	then()
}

func (ps *pass) canMerge(a, b *parcel) bool {
	return a.hasSpaceFor(b.bytes, b.weight, ps.store.limits.parcelBytes) && ps.similarTombstoneAge(a, b)
}

// similarTombstoneAge reports whether merging two parcels delays the expiry of their tombstones by at most an eighth of
// their retention time.
func (ps *pass) similarTombstoneAge(a, b *parcel) bool {
	policy := &ps.part.policy
	grain := max((policy.NowMs-min(policy.TombstonesMs, policy.NowMs))/8, 1)
	return a.tombstonesSinceMs == 0 || b.tombstonesSinceMs == 0 ||
		a.tombstonesSinceMs/grain == b.tombstonesSinceMs/grain
}

// flushMerged writes the merged draft in place of its sources, unless nothing has changed.
func (ps *pass) flushMerged(then func()) {
	d, sources, changed := ps.merged, ps.mergeSources, ps.mergeChanged
	ps.merged, ps.mergeSources, ps.mergeChanged = (draft{}), nil, false
	if changed {
		ps.writeDraft(&d, sources, then)
	} else {
		then()
	}
}

// writeDraft commits a draft, which may be empty, in place of some parcels.
func (ps *pass) writeDraft(d *draft, old []*parcel, then func()) {
	var pc *parcel
	if d.messages > 0 {
		pc = new(d.parcel)
		pc.owner = ps.part.owner
	}
	ps.parcelInFlight = pc
	ps.store.writeParcel(pc, d.records, old, ps.freesSpace, func(err error) {
		if ps.onWriteDone != nil {
			defer ps.onWriteDone()
		}
		ps.parcelInFlight = nil
		if err == nil && ps.stage != stageEnded {
			ps.part.replaceParcels(old, pc)
			if pc != nil {
				ps.store.filters.build(pc, d.records, &ps.packer.decoder)
			}
		}
		if ps.freesSpace && errors.Is(err, protocol.CodeStorageHighWatermark) && ps.writeRetries < maxWriteRetries {
			ps.writeRetries++
			ps.store.continueAfter(writeRetryDelay, func() { ps.guarded(func() { ps.writeDraft(d, old, then) })(nil) })
			return
		}
		ps.guarded(then)(err)
	})
}

// copySurvivors is step 3: it reads the range again and writes its survivors to new parcels.
func (ps *pass) copySurvivors() {
	k := &ps.packer
	k.parcelBytes, k.tombstonesSinceMs, k.drafts = ps.store.limits.parcelBytes, ps.part.policy.NowMs, nil
	ps.closeIterator()
	ps.next = ps.survivors.next(ps.first, ps.end)
	if mutant.Is("trim-before-copy") {
		ps.next = ps.end
	}
	keep := func(m *message) bool {
		return ps.survivors.has(m.seq) && (!m.tombstone || !mutant.Is("tombstone-dropped-early"))
	}
	ps.walkRange(func(rec *wal.Record, _ bool) error {
		ps.next = ps.survivors.next(rec.Last()+1, ps.end)
		return k.addSurvivors(rec, keep)
	}, func() {
		ps.writeDrafts(0, func() {
			if ps.end > ps.first {
				ps.assertSurvivorsCommitted()
				ps.stage = stageCopied
			}
			ps.finish(nil)
		})
	})
}

// writeDrafts writes the packer's oldest drafts until it has at most keep.
func (ps *pass) writeDrafts(keep int, then func()) {
	k := &ps.packer
	switch {
	case len(k.drafts) <= keep:
		then()
	case ps.store.freeRows() <= 0:
		ps.finish(ErrFull)
	default:
		d := k.drafts[0]
		k.drafts, ps.copiedMessages = slices.Delete(k.drafts, 0, 1), ps.copiedMessages+uint64(d.messages)
		if d.tombstonesSinceMs != 0 {
			d.tombstonesSinceMs = ps.part.policy.nextCheckMs()
		}
		ps.writeDraft(d, nil, func() { ps.writeDrafts(keep, then) })
	}
}

// walkRange visits the record at next, which visit advances, until next reaches end. It writes the buffers that fill
// up.
func (ps *pass) walkRange(visit func(rec *wal.Record, aborted bool) error, then func()) {
	again := func() { ps.walkRange(visit, then) }
	var rec wal.Record
	var hit logread.Hit
	for work := 0; ps.next < ps.end; {
		switch {
		case len(ps.packer.drafts) > 1:
			ps.writeDrafts(1, again)
			return
		case ps.spill != nil && ps.spill.needsFlush:
			ps.spill.flushFull(again)
			return
		case work >= turnBytes:
			ps.continueLater(again)
			return
		case !ps.store.passIterator.Holds(ps.next):
			ps.unchargedRecords = nil
		}
		kind, _ := ps.store.passIterator.Seek(ps.next, &hit)
		switch {
		case kind == logread.Pending:
			ps.loadNext(again)
			return
		case kind != logread.Record && kind != logread.Aborted:
			ps.finish(errMissingMessages)
			return
		case ps.unchargedRecords == nil:
			ps.unchargedRecords = hit.Data
		}
		size := wal.PeekRecord(ps.unchargedRecords, &rec)
		ps.unchargedRecords = ps.unchargedRecords[size:]
		if rec.Last() >= ps.next {
			if err := visit(&rec, kind == logread.Aborted); err != nil {
				ps.finish(err)
				return
			}
			size = max(size, logread.Describe(&rec).RawLen)
		}
		ps.store.chargeBytes(size)
		work += size
	}
	ps.closeIterator()
	ps.continueLater(then)
}

var errMissingMessages = errors.New("messages are missing from the partition's segments")

// loadNext loads what the iterator needs to continue at next. Only reads of records wait for the rate limit.
func (ps *pass) loadNext(then func()) {
	done := func(_ *wal.Chunk, err error) { ps.guarded(then)(err) }
	read := func(done func(*wal.Chunk, error)) {
		ps.store.passIterator.Load(wal.ReadRequest{From: ps.next, MaxBytes: turnBytes}, func(o logread.Outcome) {
			if o.Err == nil && o.Next > o.From {
				o.Err = errMissingMessages
			}
			done(o.Chunk, readError(ps.part.log, &o))
		})
	}
	if ps.store.passIterator.Undecided(ps.next) {
		read(done)
	} else {
		ps.store.retryRead(read, done)
	}
}

func (ps *pass) closeIterator() {
	ps.store.passIterator.Close()
	ps.unchargedRecords = nil
}
