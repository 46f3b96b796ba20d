package delivery

import (
	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/wal"
)

// maxGapSkippedIndividually is the longest gap of aborted or compacted messages that a cursor skips one sequence at a
// time. The cursor jumps over a longer gap at once, but then has to wait until the jump is committed.
const maxGapSkippedIndividually = 4096

// onStableEndMoved wakes the cursors and fetches that wait for p's stable end. Call it after new messages, and after
// any change of p.Transactions.
func (d *Loop) onStableEndMoved(p *partition) {
	d.fetcher.WakeAfterCommit(&p.Partition)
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
	if seq == cur.Next() && to-seq > maxGapSkippedIndividually {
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
