package txn

import "time"

// Stats counts a broker's transactional messages. coord.TxStats describes the fields.
type Stats struct {
	Pending, PendingBytes uint64
	OldestPending         time.Duration

	Prepared, Committed, RolledBack, DeadLettered, Checks, Refused uint64
}

// Stats sums the statistics of all journals. Call it only while the loops are paused.
func (s *Service) Stats() (sum Stats) {
	for _, t := range s.managers {
		table, n := t.Ledger.Table(pendingTable), &t.totals
		sum.Pending += uint64(table.Len())
		sum.PendingBytes += uint64(table.Bytes())
		for key, value := range table.All() {
			if len(key) > keyHeaderLen && len(value) > pendingHeaderLen {
				r := decodeRow(key, value)
				sum.OldestPending = max(sum.OldestPending, msToDuration(r.ageMs(t.Clock.WallMs())))
			}
			break // the first row is the oldest
		}
		sum.Prepared += n.Prepared
		sum.Committed += n.Committed
		sum.RolledBack += n.RolledBack
		sum.DeadLettered += n.DeadLettered
		sum.Checks += n.Checks
		sum.Refused += n.Refused
	}
	return sum
}
