package delivery

import (
	"github.com/mortarmq/mortarmq/engine/delivery/jobs"
	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/wal"
)

// maxGapSkippedIndividually is the longest gap of aborted or compacted messages that a cursor skips one sequence at a
// time. For so few sequences, entries in its window cost less than the two ledger items of a jump.
const maxGapSkippedIndividually = 8

// onStableEndMoved wakes the cursors and fetches that wait for p's stable end. Call it after new messages, and after
// any change of p.Transactions.
func (d *Loop) onStableEndMoved(p *partition) {
	d.fetcher.WakeAfterCommit(&p.Partition)
	if len(p.readers) > 0 {
		d.lagSampler.ensureSweep()
	}
	stable := ledgerSeq(p.StableEnd())
	for _, rd := range p.readers {
		if rd.cur.Committed(stable) {
			d.wakeReader(rd)
		}
	}
}

// skipGap makes the cursor skip the aborted or compacted messages from seq up to, but excluding, end. seq must be the
// sequence that Cursor.Peek has just returned. One call does not always skip the whole gap. It returns the cost to the
// turn's budget.
func (rd *groupReader) skipGap(seq ledger.Sequence, end wal.Sequence) (cost int) {
	cur := rd.cur
	if rd.latencySample.seq == seq {
		rd.latencySample = latencySample{}
	}
	to := min(ledgerSeq(end), cur.Last()+1)
	// An ordered group always jumps, because it would have to wait for the commit of any entries.
	if seq == cur.Next() && (to-seq > maxGapSkippedIndividually || rd.group.cursorOptions.Ordered) {
		cur.Pass(to)
		return unsentMessageBudgetBytes
	}
	n := 1
	if seq == cur.Next() {
		n = min(int(to-seq), cur.FilterRoom(seq))
	}
	cur.Filter(seq, n, ledger.DeliveryID(rd.loop.deliveryIDIssuer.take(uint32(n))))
	return n * skipBudgetBytes
}

// maySkipFresh reports whether the cursor may skip the first message that it has not reached, even though Cursor.Peek
// has not offered it.
func (rd *groupReader) maySkipFresh() bool {
	cur := rd.cur
	return cur.Recorded() && cur.Next() <= cur.Last() && !cur.Skipping() &&
		!(rd.group.cursorOptions.Ordered && cur.HasSpans()) && ledger.WaitlistOf(cur).HasCapacity()
}

// skipWhileCommitting lets an ordered group skip further gaps and unwanted messages while it waits for the commit of
// earlier skips. Each gap would otherwise end a series of skips, and cost a commit. It stops at a record that is not in
// memory. It returns the cost to the turn's budget, which is 0 if it has skipped nothing.
func (rd *groupReader) skipWhileCommitting() (cost int) {
	d, seq := rd.loop, rd.cur.Next()
	if !rd.group.cursorOptions.Ordered || !ledger.WaitlistOf(rd.cur).OnlyDropping() || !rd.maySkipFresh() {
		return 0
	}
	kind, end := rd.part.KnownGapAt(wal.Sequence(seq))
	if kind == logread.RecordFound {
		kind, end = rd.ensureReads().prefetcher.Seek(wal.Sequence(seq), &d.currentRecord)
	}
	switch {
	case kind == logread.Compacted, kind == logread.Aborted:
		return rd.skipGap(seq, end)
	case kind != logread.RecordFound, d.currentRecord.Record.DelayMs > 0, rd.cancelStateOf(seq) == jobs.CancelInDoubt:
		return 0
	}
	if rd.group.filter != nil {
		if n := d.skipUnmatchedTags(rd, seq); n > 0 {
			return n * skipBudgetBytes
		}
	}
	return d.skipUnwanted(rd, seq) * skipBudgetBytes
}
