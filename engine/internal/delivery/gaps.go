package delivery

import (
	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/wal"
)

// maxFilteredGap is the longest gap for which a cursor opens an entry per sequence. It passes a longer one at once, but
// then has to wait for the commit.
const maxFilteredGap = 4096

// stableMoved wakes the cursors and fetches that wait for p's stable end. It follows new messages, and any change of
// p.Transactions.
func (d *Loop) stableMoved(p *partition) {
	d.fetcher.Committed(&p.Partition)
	stable := sequence(p.Stable())
	for _, rd := range p.readers {
		if rd.cur.Committed(stable) {
			d.wake(rd)
		}
	}
}

// passGap has the cursor skip the aborted or compacted messages from seq, which Peek has just returned, up to end. It
// may skip only some, and returns what that takes of a turn.
func (rd *reader) passGap(seq ledger.Sequence, end wal.Sequence) (cost int) {
	cur := rd.cur
	if rd.sample.seq == seq {
		rd.sample = sample{}
	}
	to := min(sequence(end), cur.Last()+1)
	if seq == cur.Next() && to-seq > maxFilteredGap {
		cur.Pass(to)
		return deferCost
	}
	n := 1
	if seq == cur.Next() {
		n = min(int(to-seq), cur.FilterRoom(seq))
	}
	cur.Filter(seq, n, ledger.DeliveryID(rd.loop.ids.take(uint32(n))))
	return n * skipCost
}
