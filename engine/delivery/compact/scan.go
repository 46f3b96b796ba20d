package compact

import (
	"slices"

	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/wal"
)

// maxKeyLookupsPerTurn is how many fingerprints a pass compares before it lets the delivery loop handle other events.
const maxKeyLookupsPerTurn = 32 << 10

// rewriteCandidate is a parcel that was in use when the pass began. The pass rewrites it if newer messages supersede
// some of its messages.
type rewriteCandidate struct {
	*parcel
	// mayHaveSupersededKeys is set if the scanned messages may supersede some of the parcel's messages.
	mayHaveSupersededKeys bool
	// spillPosition is the index of the parcel's first message among all parcel messages that were added to the
	// keySpill.
	spillPosition uint32
}

// rangeScan is the first step of a pass. It scans the uncompacted messages to find where the pass's range ends, which
// of its messages survive, and which existing parcels may have their keys.
type rangeScan struct {
	pass *pass
	// endLimit is the furthest sequence up to which consumer groups and open transactions allow the pass to run.
	endLimit wal.Sequence
	// unpackedBytes is the most that copying the records scanned so far can write; see unpackedSize. usableDiskBytes is
	// the disk space that the pass may use without a spacePlan. If keys are spilled to disk, the scan ends when
	// unpackedBytes reaches spillLimitBytes, so that the whole pass fits in usableDiskBytes.
	unpackedBytes, spillLimitBytes, usableDiskBytes int64
	// segmentEnds estimates where the scanned segments end. It has each sequence at which the scanned bytes reach
	// another multiple of the segment size.
	segmentEnds []wal.Sequence
	// keyTableFull is set if the scan has paused because the key table is full.
	keyTableFull bool
	// bypassKeyTable makes keys go straight to the keySpill, which saves one cache miss for each key. It is set once
	// every candidate parcel is marked as possibly superseded, because the key table is then no longer needed to test
	// the parcels' filters.
	bypassKeyTable bool
}

func startScan(ps *pass, limit wal.Sequence) {
	s := ps.store
	sc := &rangeScan{pass: ps, endLimit: limit, usableDiskBytes: s.currentSpaceBudget().BytesForMessages / 2}
	sequences := int(sc.furthestEnd(ps.first) - ps.first)
	ps.survivors = newSurvivorSet(ps.first, min(sequences, s.limits.maxKeys+min(s.limits.maxKeys, batch.MaxCount)))
	sc.spillLimitBytes = max(sc.usableDiskBytes, 0)
	ps.oldestSeqAtScan = ps.partition.log.OldestReadable()
	for _, pc := range ps.partition.parcelsInUse() {
		ps.rewriteCandidates = append(ps.rewriteCandidates, rewriteCandidate{parcel: pc})
		sc.spillLimitBytes -= int64(pc.unpackedBytes)
		if pc.damaged {
			// Do not spill keys to disk. The damaged parcel keeps ParcelTopic from being trimmed, so the temporary
			// records of every attempt would pile up.
			sc.spillLimitBytes = 0
		}
	}
	sc.spillLimitBytes = min(sc.spillLimitBytes, int64(s.freeParcelRowCount())*int64(s.limits.targetParcelBytes)/2)
	sc.fillKeyTable()
}

// furthestEnd returns the furthest sequence at which a pass may end if its first message has the sequence first.
func (sc *rangeScan) furthestEnd(first wal.Sequence) wal.Sequence {
	return min(sc.endLimit, first+maxSequencesPerPass)
}

// fillKeyTable scans records until the pass's range ends or the key table is full, and then continues with
// markAffectedParcels.
func (sc *rangeScan) fillKeyTable() {
	sc.pass.end, sc.keyTableFull = sc.furthestEnd(sc.pass.survivors.first), false
	sc.pass.walkRange(sc.visitRecord, func() { sc.markAffectedParcels(0) })
}

func (sc *rangeScan) visitRecord(rec *wal.Record, aborted bool) error {
	ps, p := sc.pass, sc.pass.partition
	if rec.DelayMs > 0 && rec.TimestampMs+uint64(rec.DelayMs) > p.policy.NowMs && !aborted {
		p.blockedByDelay = true
	}
	if p.blockedByDelay || rec.Last() >= ps.end || rec.TimestampMs > p.policy.TooNewAfterMs || !sc.tryAdmitRecord() {
		ps.end = ps.nextSeq
		return nil
	}
	if rec.IsGap() {
		sc.skipGap(rec)
	}
	ps.nextSeq, ps.rangeBytes = rec.Last()+1, ps.rangeBytes+uint64(wal.RecordSize(len(rec.Key), len(rec.Value)))
	for int64(len(sc.segmentEnds)+1)*ps.store.segmentBytes <= int64(ps.rangeBytes) {
		sc.segmentEnds = append(sc.segmentEnds, ps.nextSeq)
	}
	// Aborted records are dropped. So is a dead letter that was redriven for one consumer group: that group has
	// finished it, and it must not supersede the message that other readers see for its key.
	if aborted || len(logread.RedriveTargetGroup(rec)) > 0 {
		return nil
	}
	if err := ps.packer.openRecord(rec); err != nil {
		return err
	}
	sc.unpackedBytes += int64(unpackedSize(rec))
	if rec.IsSparse() {
		// Count all of the batch's sequences from ps.first on as empty. The loop below subtracts one for each message.
		ps.emptySequenceCount += uint64(rec.Last() + 1 - max(rec.Sequence, ps.first))
	}
	return ps.packer.forEachMessage(rec, func(m *message) {
		if rec.IsSparse() && m.seq >= ps.first {
			ps.emptySequenceCount--
		}
		if sc.bypassKeyTable {
			ps.spill.addFromRange(m)
		} else if m.seq >= ps.first {
			ps.survivors.add(m.seq, m.Key)
		}
	})
}

// skipGap counts the sequences of a gap record, which marks sequences that have no message. A gap before the pass's
// first message needs no bitmap positions, so it does not count against maxSequencesPerPass. One pass can therefore
// drop a gap of any length.
func (sc *rangeScan) skipGap(rec *wal.Record) {
	ps, next := sc.pass, rec.Last()+1
	ps.emptySequenceCount += uint64(next - ps.nextSeq)
	if ps.nextSeq == ps.survivors.first {
		ps.survivors.first, ps.end = next, sc.furthestEnd(next)
	}
}

// tryAdmitRecord reports whether there is enough memory and disk space to scan another record. If the key table is
// full, it also chooses one of three ways to go on: scan without adding new keys, set keyTableFull to have the keys
// spilled to disk, or end the scan here.
func (sc *rangeScan) tryAdmitRecord() bool {
	ps, found := sc.pass, sc.pass.survivors
	switch {
	case ps.spill != nil && sc.unpackedBytes >= sc.spillLimitBytes:
		return false
	case len(found.newestByKey.entries) < ps.store.limits.maxKeys || found.noNewKeysFrom != 0:
		return true
	case sc.unpackedBytes > sc.usableDiskBytes:
		// Disk space is short. Keep scanning without adding keys, because each message that turns out to be superseded
		// is one less to copy.
		found.noNewKeysFrom = ps.nextSeq
		return true
	}
	sc.keyTableFull = sc.unpackedBytes < sc.spillLimitBytes
	return false
}

// markAffectedParcels marks the candidate parcels from index i on that may have a key of the key table. It then starts
// the next part of the pass: spilling keys to disk, planning for a full disk, or rewriting the parcels.
func (sc *rangeScan) markAffectedParcels(i int) {
	ps, keys := sc.pass, &sc.pass.survivors.newestByKey
	for work := 0; i < len(ps.rewriteCandidates) && len(keys.entries) > 0; i++ {
		if work >= maxKeyLookupsPerTurn {
			ps.continueLater(func() { sc.markAffectedParcels(i) })
			return
		}
		if c := &ps.rewriteCandidates[i]; c.filter == nil {
			c.mayHaveSupersededKeys = true
		} else if !c.mayHaveSupersededKeys {
			var probes int
			c.mayHaveSupersededKeys, probes = c.filter.mayOverlapKeys(keys)
			work += probes
		}
	}
	if sc.keyTableFull && ps.spill == nil {
		ps.spill = newKeySpill(ps.store, ps.survivors, ps.guardedContinuation)
	}
	switch {
	case sc.keyTableFull:
		sc.bypassKeyTable = !slices.ContainsFunc(ps.rewriteCandidates,
			func(c rewriteCandidate) bool { return !c.mayHaveSupersededKeys })
		ps.spill.drainKeyTable(0, sc.fillKeyTable)
	case ps.spill != nil:
		ps.spill.drainKeyTable(0, sc.matchSpilledKeys)
	case ps.end > ps.first && !sc.fitsOnDisk():
		startSpacePlan(ps, sc.segmentEnds)
	default:
		ps.rewriteParcelsFrom(0)
	}
}

// fitsOnDisk reports whether the disk has ample space for the most that the pass can write.
func (sc *rangeScan) fitsOnDisk() bool {
	unpackedBytes := sc.unpackedBytes
	for _, c := range sc.pass.rewriteCandidates {
		if c.mayHaveSupersededKeys {
			unpackedBytes += int64(c.unpackedBytes)
		}
	}
	return unpackedBytes <= min(sc.usableDiskBytes, sc.pass.store.currentSpaceBudget().BytesForMessages/2)
}

// matchSpilledKeys adds the keys of the marked candidate parcels to the keySpill, and finds their superseded messages.
// It then starts to rewrite the parcels.
func (sc *rangeScan) matchSpilledKeys() {
	ps, sp := sc.pass, sc.pass.spill
	resolved := func() {
		for i := range ps.rewriteCandidates {
			c := &ps.rewriteCandidates[i]
			end := int(c.spillPosition) + c.messageCount
			c.mayHaveSupersededKeys = c.mayHaveSupersededKeys &&
				sp.supersededPositions.next(int(c.spillPosition), end) < end
		}
		ps.rewriteParcelsFrom(0)
	}
	ps.forEachAffectedParcel(0, func(c *rewriteCandidate, records []byte, next func()) {
		c.spillPosition = sp.parcelMessageCount
		ps.store.filters.build(c.parcel, records, &ps.packer.recordDecoder)
		ps.guardedContinuation(func() { sp.writeFullBuffers(next) })(
			ps.packer.forEachMessageInRecords(records, sp.addFromParcel))
	}, func() { sp.matchBuckets(0, resolved) })
}
