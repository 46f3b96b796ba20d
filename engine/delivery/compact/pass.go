package compact

import (
	"errors"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// passStage is how far a pass has progressed.
type passStage uint8

const (
	stageRunning         passStage = iota
	stageSurvivorsCopied           // its parcels are committed
	stageTrimProposed              // its trim is being committed
	stageEnded                     // it has finished or was abandoned
)

// maxReplacedPerWrite is the most parcels that one write replaces.
const maxReplacedPerWrite = 1024

// Until the next checkpoint, written data takes disk space twice: in the journal and in a segment. On a nearly full
// disk a write can therefore be refused temporarily. A pass that frees space retries such writes after writeRetryDelay,
// up to maxWriteRetries times in all.
const (
	maxWriteRetries = 50
	writeRetryDelay = 200 * time.Millisecond
)

// pass is one run of compaction over a range of a partition's sequences, [first, end). It has three steps:
//
//  1. It finds the range's survivors, and the parcels that have their keys; see rangeScan.
//  2. It rewrites those parcels without the superseded messages. That is safe at once: the newer ones are committed.
//  3. It copies the survivors to new parcels.
//
// Readers use the new parcels once the trim that follows the pass is committed. A tombstone is always kept by the first
// pass that sees it. Step 2 of that pass removes the older messages of its key.
type pass struct {
	partition         *Partition
	store             *Store
	onSurvivorsCopied func()
	stage             passStage
	// stopRequested ends a running pass at its next step.
	stopRequested bool
	// onWriteDone, if set, is called when the write in flight has ended.
	onWriteDone func()
	// oldestSeqAtScan is the partition's oldest readable sequence when rewriteCandidates were listed.
	oldestSeqAtScan wal.Sequence
	// parcelInFlight is the parcel that is being written, or nil.
	parcelInFlight *parcel

	first, end wal.Sequence
	// rangeBytes is the size of the records in [first, end). copiedMessageCount is how many of their messages have been
	// copied to parcels.
	rangeBytes, copiedMessageCount uint64
	emptySequenceCount             uint64 // how many of the scanned sequences have no message
	survivors                      *survivorSet
	packer                         survivorPacker
	rewriteCandidates              []rewriteCandidate
	// spill holds keys on disk. It is nil while all keys of the pass fit in memory.
	spill *keySpill
	// hasSpacePlan is set if disk space is short. The pass then writes only what its spacePlan has budgeted. freesSpace
	// is set if the planned writes are smaller than the space that the pass's trim will free.
	hasSpacePlan, freesSpace bool
	writeRetryCount          int

	// nextSeq is the next sequence to read. unchargedRecords are the loaded records whose bytes have not been charged
	// to the rate limit yet. Every loaded record is charged, even one that is skipped.
	nextSeq          wal.Sequence
	unchargedRecords []byte

	// While old parcels are rewritten, mergedDraft collects the remaining messages of mergeSources, which are
	// consecutive parcels. mergeNeedsWrite is set if the draft differs from those parcels.
	mergedDraft     parcelDraft
	mergeSources    []*parcel
	mergeNeedsWrite bool
}

// guardedContinuation returns the callback for an asynchronous operation of the pass. The callback finishes the pass if
// the operation has failed, the pass was stopped or abandoned, or the topic was deleted. Otherwise it calls `then`.
func (ps *pass) guardedContinuation(then func()) func(error) {
	return func(err error) {
		if err != nil || ps.stopRequested || ps.stage == stageEnded || ps.partition.log.IsTopicDeleted() {
			ps.finish(err)
		} else {
			then()
		}
	}
}

// continueLater calls `then` in a later turn of the delivery loop, unless the pass has to finish by that time.
func (ps *pass) continueLater(then func()) {
	ps.store.continueLater(func() { ps.guardedContinuation(then)(nil) })
}

// finish releases the pass's memory and ends its task in the store. If the pass has copied its survivors, it stays the
// partition's current pass until its trim is committed. Otherwise it ends here.
func (ps *pass) finish(err error) {
	ps.closeIterator()
	ps.survivors, ps.packer, ps.mergedDraft = nil, survivorPacker{}, parcelDraft{}
	ps.rewriteCandidates, ps.spill, ps.store.firstSpillRecordSeq = nil, nil, 0
	switch p := ps.partition; ps.stage {
	case stageSurvivorsCopied:
		ps.onSurvivorsCopied()
	case stageRunning:
		p.EndPass(err)
	case stageTrimProposed, stageEnded:
	}
	ps.store.endTask()
}

// begin starts the pass as a task of the store. It first deletes the rows of dropped parcels, because new parcels may
// get the same row keys.
func (ps *pass) begin() {
	ps.store.passIterator = ps.store.reader.Iterator(ps.partition.log,
		logread.Options{RetainRound: true, KeepSparseBatches: true})
	ps.store.DeleteDroppedRows(ps.guardedContinuation(ps.sampleBacklog))
}

// sampleBacklog reads the age and the size of the oldest uncompacted messages.
func (ps *pass) sampleBacklog() {
	p := ps.partition
	ps.first, ps.nextSeq = p.firstUncompacted(), p.firstUncompacted()
	if p.uncompactedMessageCount() > 0 && p.sampledSeq != ps.first {
		var hit logread.Hit
		if !ps.store.passIterator.Peek(ps.first, &hit) {
			ps.loadNextRecords(ps.sampleBacklog)
			return
		}
		first, size := hit.Record.Sequence, len(hit.Data)
		p.sampledSeq, p.oldestTimestampMs = ps.first, hit.Record.TimestampMs
		for hit.Advance() {
		}
		// Keep the average at 1 or more. A record that only marks unused sequences covers many of them in few bytes, so
		// the average could round to 0. No pass would then ever be due by size.
		p.avgMessageBytes = max(uint64(size)/uint64(hit.Record.Last()+1-first), 1)
	}
	ps.findSurvivors()
}

// findSurvivors starts the scan for survivors. If the sampled backlog shows that no compaction is due, it finishes the
// pass instead.
func (ps *pass) findSurvivors() {
	p := ps.partition
	if !p.isPassDue() {
		ps.finish(nil)
		return
	}
	end := p.firstBlockedSequence()
	p.blockedByDelay = false
	if !p.isCompactionDueBefore(p.firstBlockedSequence()) {
		// The pass is due only because tombstones have expired, so it compacts an empty range.
		end = ps.first
	}
	startScan(ps, end)
}

// readParcel reads a parcel and calls `then` with its records. The records are valid only during that call.
func (ps *pass) readParcel(pc *parcel, then func(records []byte)) {
	ps.store.readParcelRecords(pc, func(records []byte, err error) {
		ps.store.chargeRateLimit(max(pc.unpackedBytes-pc.messageCount*singleBatchOverheadBytes-pc.storedBytes, 0))
		ps.guardedContinuation(func() { then(records) })(err)
	})
}

// forEachAffectedParcel reads each candidate parcel that may have superseded keys, from index i on, and passes it to
// visit. visit must call its argument next to continue. After the last parcel, forEachAffectedParcel calls `then`.
func (ps *pass) forEachAffectedParcel(
	i int, visit func(c *rewriteCandidate, records []byte, next func()), then func(),
) {
	for i < len(ps.rewriteCandidates) && !ps.rewriteCandidates[i].mayHaveSupersededKeys {
		i++
	}
	if i == len(ps.rewriteCandidates) {
		then()
		return
	}
	ps.readParcel(ps.rewriteCandidates[i].parcel, func(records []byte) {
		visit(&ps.rewriteCandidates[i], records, func() { ps.forEachAffectedParcel(i+1, visit, then) })
	})
}

// rewriteParcelsFrom rewrites the candidate parcels from index i on without their superseded messages, and merges small
// neighbors. This is step 2 of the pass. It then continues with copySurvivors.
func (ps *pass) rewriteParcelsFrom(i int) {
	for ; i < len(ps.rewriteCandidates) && !ps.candidateMayChange(i); i++ {
		if len(ps.mergeSources) > 0 {
			// Only consecutive parcels can be merged, so skipping a parcel ends the merge.
			ps.writeMergedDraft(func() { ps.rewriteParcelsFrom(i) })
			return
		}
	}
	if i == len(ps.rewriteCandidates) {
		ps.writeMergedDraft(ps.copySurvivors)
		return
	}
	c := ps.rewriteCandidates[i]
	ps.readParcel(c.parcel, func(records []byte) {
		remaining, err := ps.filterParcel(c.parcel, records, ps.newSupersededCheck(c))
		ps.guardedContinuation(func() {
			ps.mergeParcel(c.parcel, remaining, func() { ps.continueLater(func() { ps.rewriteParcelsFrom(i + 1) }) })
		})(err)
	})
}

// candidateMayChange reports whether candidate i may lose messages or be merged with a neighbor.
func (ps *pass) candidateMayChange(i int) bool {
	switch c := ps.rewriteCandidates[i]; {
	case c.mayHaveSupersededKeys || ps.hasSpacePlan:
		return c.mayHaveSupersededKeys
	case ps.partition.hasExpiredTombstones(c.parcel):
		return true
	default:
		return ps.end > ps.first &&
			((ps.mergedDraft.messageCount > 0 && ps.canMerge(&ps.mergedDraft.parcel, c.parcel)) ||
				(i+1 < len(ps.rewriteCandidates) && ps.canMerge(c.parcel, ps.rewriteCandidates[i+1].parcel)))
	}
}

// newSupersededCheck returns a function that reports whether a message of parcel c is superseded by a newer message
// that the pass has scanned. The function must be called once for each message of c, in order.
func (ps *pass) newSupersededCheck(c rewriteCandidate) func(*message) bool {
	if ps.spill == nil {
		return func(m *message) bool { return c.mayHaveSupersededKeys && ps.survivors.newestSequenceOf(m.Key) != 0 }
	}
	return func(*message) bool {
		c.spillPosition++
		return c.mayHaveSupersededKeys && ps.spill.supersededPositions.has(c.spillPosition-1)
	}
}

// filterParcel returns a draft of a parcel without its superseded messages, its expired tombstones and whatever
// precedes the log start.
func (ps *pass) filterParcel(pc *parcel, records []byte, replaced func(*message) bool) (*parcelDraft, error) {
	p, k := ps.partition, &ps.packer
	k.maxParcelBytes, k.tombstonesSinceMs, k.drafts = 0, pc.tombstonesSinceMs, nil
	expired := p.hasExpiredTombstones(pc)
	if expired {
		// An expired tombstone is kept only if it is the partition's last message, so that readers see no gap at the
		// end. Its retention time then starts again.
		k.tombstonesSinceMs = p.policy.NowMs
	}
	keep := func(m *message) bool {
		return !replaced(m) && m.seq >= p.log.RemovedBefore && (!m.isTombstone || !expired || m.seq == p.log.Last)
	}
	var rec wal.Record
	for it := wal.Records(records); it.Next(&rec); {
		if err := k.addSurvivors(&rec, keep); err != nil {
			return nil, err
		}
	}
	if len(k.drafts) == 0 {
		return new(parcelDraft), nil
	}
	if k.drafts[0].messageCount == pc.messageCount {
		ps.store.filters.build(pc, records, &k.recordDecoder)
	}
	return k.drafts[0], nil
}

// mergeParcel adds the remaining messages of a parcel to mergedDraft. If the two cannot be committed in one write, it
// first writes mergedDraft.
func (ps *pass) mergeParcel(pc *parcel, remaining *parcelDraft, then func()) {
	m := &ps.mergedDraft
	joins := ps.canMerge(&m.parcel, &remaining.parcel)
	if m.messageCount == 0 || remaining.messageCount == 0 {
		// One side is empty and only needs its rows deleted. Combine the two only if both have changed, so that a
		// deletion never causes an unchanged parcel to be rewritten.
		joins = ps.mergeNeedsWrite && remaining.messageCount < pc.messageCount
	}
	if len(ps.mergeSources) > 0 && (!joins || len(ps.mergeSources) == maxReplacedPerWrite) {
		ps.writeMergedDraft(func() { ps.mergeParcel(pc, remaining, then) })
		return
	}
	if remaining.messageCount == pc.messageCount {
		pc.tombstonesSinceMs = remaining.tombstonesSinceMs
	}
	ps.mergeNeedsWrite = len(ps.mergeSources) > 0 || remaining.messageCount < pc.messageCount
	ps.mergeSources = append(ps.mergeSources, pc)
	if remaining.messageCount > 0 {
		m.appendDraft(remaining)
	}
	ps.partition.discardedMessageCount += uint64(pc.messageCount - remaining.messageCount)
	then()
}

func (ps *pass) canMerge(a, b *parcel) bool {
	return a.hasSpaceFor(b.storedBytes, b.unpackedBytes, ps.store.limits.targetParcelBytes) &&
		ps.haveSimilarTombstoneAge(a, b)
}

// haveSimilarTombstoneAge reports whether merging two parcels delays the expiry of their tombstones by at most an
// eighth of their retention time.
func (ps *pass) haveSimilarTombstoneAge(a, b *parcel) bool {
	policy := &ps.partition.policy
	grain := max((policy.NowMs-min(policy.TombstoneCutoffMs, policy.NowMs))/8, 1)
	return a.tombstonesSinceMs == 0 || b.tombstonesSinceMs == 0 ||
		a.tombstonesSinceMs/grain == b.tombstonesSinceMs/grain
}

// writeMergedDraft writes mergedDraft in place of the parcels that it was merged from, unless nothing has changed.
func (ps *pass) writeMergedDraft(then func()) {
	d, sources, changed := ps.mergedDraft, ps.mergeSources, ps.mergeNeedsWrite
	ps.mergedDraft, ps.mergeSources, ps.mergeNeedsWrite = (parcelDraft{}), nil, false
	if changed {
		ps.writeDraft(&d, sources, then)
	} else {
		then()
	}
}

// writeDraft commits one write that stores the draft d and deletes the parcels in the list old. If d is empty, the
// write only deletes them.
func (ps *pass) writeDraft(d *parcelDraft, old []*parcel, then func()) {
	var pc *parcel
	if d.messageCount > 0 {
		pc = new(d.parcel)
		pc.partitionKey = ps.partition.partitionKey
	}
	ps.parcelInFlight = pc
	ps.store.writeParcel(pc, d.records, old, ps.freesSpace, func(err error) {
		if ps.onWriteDone != nil {
			defer ps.onWriteDone()
		}
		ps.parcelInFlight = nil
		if err == nil && ps.stage != stageEnded {
			ps.partition.replaceParcels(old, pc)
			if pc != nil {
				ps.store.filters.build(pc, d.records, &ps.packer.recordDecoder)
			}
		}
		if ps.freesSpace && errors.Is(err, protocol.CodeStorageHighWatermark) && ps.writeRetryCount < maxWriteRetries {
			ps.writeRetryCount++
			ps.store.continueAfter(writeRetryDelay,
				func() { ps.guardedContinuation(func() { ps.writeDraft(d, old, then) })(nil) })
			return
		}
		ps.guardedContinuation(then)(err)
	})
}

// copySurvivors reads the scanned records again and writes their survivors to new parcels. This is step 3 of the pass.
func (ps *pass) copySurvivors() {
	k := &ps.packer
	k.maxParcelBytes, k.tombstonesSinceMs, k.drafts = ps.store.limits.targetParcelBytes, ps.partition.policy.NowMs, nil
	ps.closeIterator()
	ps.nextSeq = ps.survivors.next(ps.first, ps.end)
	if mutant.Is("trim-before-copy") {
		ps.nextSeq = ps.end
	}
	keep := func(m *message) bool {
		return ps.survivors.has(m.seq) && (!m.isTombstone || !mutant.Is("tombstone-dropped-early"))
	}
	ps.walkRange(func(rec *wal.Record, _ bool) error {
		ps.nextSeq = ps.survivors.next(rec.Last()+1, ps.end)
		return k.addSurvivors(rec, keep)
	}, func() {
		ps.writeDrafts(0, func() {
			if ps.end > ps.first {
				ps.assertSurvivorsCommitted()
				ps.stage = stageSurvivorsCopied
			}
			ps.finish(nil)
		})
	})
}

// writeDrafts writes the packer's drafts, oldest first. The parameter keep is how many of the newest it leaves
// unwritten.
func (ps *pass) writeDrafts(keep int, then func()) {
	k := &ps.packer
	switch {
	case len(k.drafts) <= keep:
		then()
	case ps.store.freeParcelRowCount() <= 0:
		ps.finish(ErrTooManyParcels)
	default:
		d := k.drafts[0]
		k.drafts, ps.copiedMessageCount = slices.Delete(k.drafts, 0, 1), ps.copiedMessageCount+uint64(d.messageCount)
		if d.tombstonesSinceMs != 0 {
			d.tombstonesSinceMs = ps.partition.policy.nextCheckMs()
		}
		ps.writeDraft(d, nil, func() { ps.writeDrafts(keep, then) })
	}
}

// walkRange calls visit for each record from ps.nextSeq up to ps.end, and then calls `then`. visit must advance
// ps.nextSeq or lower ps.end. Between records, walkRange writes out full drafts and full spill buffers.
func (ps *pass) walkRange(visit func(rec *wal.Record, aborted bool) error, then func()) {
	again := func() { ps.walkRange(visit, then) }
	var rec wal.Record
	var hit logread.Hit
	for work := 0; ps.nextSeq < ps.end; {
		switch {
		case len(ps.packer.drafts) > 1:
			ps.writeDrafts(1, again)
			return
		case ps.spill != nil && ps.spill.hasFullBuffer:
			ps.spill.writeFullBuffers(again)
			return
		case work >= maxBytesPerTurn:
			ps.continueLater(again)
			return
		case !ps.store.passIterator.Holds(ps.nextSeq):
			ps.unchargedRecords = nil
		}
		kind, _ := ps.store.passIterator.Seek(ps.nextSeq, &hit)
		switch {
		case kind == logread.NeedsLoad:
			ps.loadNextRecords(again)
			return
		case kind != logread.RecordFound && kind != logread.Aborted:
			ps.finish(errMissingMessages)
			return
		case ps.unchargedRecords == nil:
			ps.unchargedRecords = hit.Data
		}
		size := wal.PeekRecord(ps.unchargedRecords, &rec)
		ps.unchargedRecords = ps.unchargedRecords[size:]
		if rec.Last() >= ps.nextSeq {
			if err := visit(&rec, kind == logread.Aborted); err != nil {
				ps.finish(err)
				return
			}
			size = max(size, logread.BatchHeaderOf(&rec).RawLen)
		}
		ps.store.chargeRateLimit(size)
		work += size
	}
	ps.closeIterator()
	ps.continueLater(then)
}

var errMissingMessages = errors.New("messages are missing from the partition's segments")

// loadNextRecords reads the records or the aborted transaction ranges that the iterator needs at ps.nextSeq, and then
// calls `then`. Only a read of records waits for the rate limit.
func (ps *pass) loadNextRecords(then func()) {
	done := func(_ *wal.Chunk, err error) { ps.guardedContinuation(then)(err) }
	read := func(done func(*wal.Chunk, error)) {
		ps.store.passIterator.Load(wal.ReadRequest{From: ps.nextSeq, MaxBytes: maxBytesPerTurn}, func(o logread.Outcome) {
			if o.Err == nil && o.Next > o.From {
				o.Err = errMissingMessages
			}
			done(o.Chunk, readError(ps.partition.log, &o))
		})
	}
	if ps.store.passIterator.AwaitsAbortedRanges(ps.nextSeq) {
		read(done)
	} else {
		ps.store.retryRead(read, done)
	}
}

func (ps *pass) closeIterator() {
	ps.store.passIterator.Close()
	ps.unchargedRecords = nil
}
