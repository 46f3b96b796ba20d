package compact

import (
	"math/bits"

	"github.com/mortarmq/mortarmq/internal/invariant"
	"github.com/mortarmq/mortarmq/wal"
)

// assertSurvivorsCommitted stops the node unless the pass's trim would delete only messages that are superseded or
// copied. It reads the committed rows, which are all that another leader would find, and not the pass's own counts.
func (ps *pass) assertSurvivorsCommitted() {
	p := ps.part
	if ps.first > max(p.log.First, 1) {
		invariant.Fail("compact.pass_covers_trim", "stream", p.log.Stream, "first", p.log.First, "scanned_from",
			ps.first)
	}
	committed := 0
	for _, pc := range p.parcels[p.searchParcels(ps.first):] {
		key := pc.rowKey()
		value, _ := ps.store.cfg.Ledger.Table(parcelTable).Get(key)
		// The trim brings only the parcels that end before it into use.
		if row, ok := decodeParcel(key, value); ok && row.owner == p.owner && row.last < ps.end {
			committed += row.messages
		}
	}
	if found := ps.survivors.countBefore(ps.end); committed < found {
		invariant.Fail("compact.survivors_committed", "stream", p.log.Stream, "first", ps.first, "end", ps.end,
			"survivors", found, "committed", committed)
	}
}

// countBefore returns the number of survivors before end.
func (s *survivors) countBefore(end wal.Sequence) (n int) {
	positions := int(max(end, s.first) - s.first)
	for i := 0; i < len(s.alive) && 64*i < positions; i++ {
		beyondEnd := max(64*(i+1)-positions, 0)
		n += bits.OnesCount64(s.alive[i] << beyondEnd)
	}
	return n
}

// assertUnusedBefore stops the node if trimming the journal's partition of Topic to first would delete a parcel that
// readers need. It reads the committed rows, whereas first comes from the parcels in memory.
func (s *Store) assertUnusedBefore(first wal.Sequence) {
	if first <= s.log.First || len(s.unmarkedLost) > 0 { // nothing is deleted, or some rows name records that are lost
		return
	}
	for row := range Rows(s.cfg.Ledger) {
		if row.At >= first {
			continue
		}
		for _, p := range s.parts {
			if p.owner == (owner{row.Topic, row.Partition, row.Incarnation}) &&
				p.log.Start <= row.Last && row.Last < p.log.First {
				invariant.Fail("compact.trim_spares_replacements", "stream", p.log.Stream, "record", row.At,
					"first", first)
			}
		}
	}
}
