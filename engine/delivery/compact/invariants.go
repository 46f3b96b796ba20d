package compact

import (
	"math/bits"

	"github.com/mortarmq/mortarmq/internal/invariant"
	"github.com/mortarmq/mortarmq/wal"
)

// assertSurvivorsCommitted stops the node if the pass's trim would delete a message that is neither superseded nor
// copied to a parcel. It counts the copies in the committed rows and not in the pass's memory, because a new leader
// would have only the rows.
func (ps *pass) assertSurvivorsCommitted() {
	p := ps.partition
	if ps.first > max(p.log.First, 1) {
		invariant.Fail("compact.pass_covers_trim", "stream", p.log.Stream, "first", p.log.First, "scanned_from",
			ps.first)
	}
	committed := 0
	for _, pc := range p.parcels[p.parcelIndexFrom(ps.first):] {
		key := pc.rowKey()
		value, _ := ps.store.cfg.Ledger.Table(parcelTable).Get(key)
		// Readers will use only the parcels that end before the trim point.
		if row, ok := decodeParcel(key, value); ok && row.partitionKey == p.partitionKey && row.last < ps.end {
			committed += row.messageCount
		}
	}
	if found := ps.survivors.countBefore(ps.end); committed < found {
		invariant.Fail("compact.survivors_committed", "stream", p.log.Stream, "first", ps.first, "end", ps.end,
			"survivors", found, "committed", committed)
	}
}

// countBefore returns the number of survivors whose sequence is less than end.
func (s *survivorSet) countBefore(end wal.Sequence) (n int) {
	positions := int(max(end, s.first) - s.first)
	for i := 0; i < len(s.survivingPositions) && 64*i < positions; i++ {
		beyondEnd := max(64*(i+1)-positions, 0)
		n += bits.OnesCount64(s.survivingPositions[i] << beyondEnd)
	}
	return n
}

// assertUnusedBefore stops the node if readers need a parcel whose record in ParcelTopic lies before the sequence
// first. The caller is about to trim those records. It has computed first from the parcels in memory, so this check
// uses the committed ledger rows as an independent source.
func (s *Store) assertUnusedBefore(first wal.Sequence) {
	if first <= s.parcelLog.First || len(s.unmarkedLostParcels) > 0 {
		// Skip the check. Either the trim deletes nothing, or some rows refer to lost records and would fail the check
		// wrongly.
		return
	}
	for row := range ParcelRows(s.cfg.Ledger) {
		if row.RecordSeq >= first {
			continue
		}
		for _, p := range s.partitions {
			if p.partitionKey == (partitionKey{row.Topic, row.Partition, row.Incarnation}) &&
				p.log.RemovedBefore <= row.Last && row.Last < p.log.First {
				invariant.Fail("compact.trim_spares_replacements", "stream", p.log.Stream, "record", row.RecordSeq,
					"first", first)
			}
		}
	}
}
