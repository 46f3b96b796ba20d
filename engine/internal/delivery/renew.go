package delivery

import (
	"math"

	"github.com/mortarmq/mortarmq/engine/internal/port"
)

// RenewLedger saves a journal's cursors and, on a leader, appends a ledger record that changes nothing. It needs a
// pause.
func (s *Service) RenewLedger(journal int) {
	d := s.loops[journal]
	d.checkpoint(d.ledger)
	w := &port.Write{Essential: true, Done: func(*port.Refusal) {}}
	w.Changes.Trim(parcelTable, math.MaxInt32) // no table has that many rows
	_ = d.Write(w)                             // after a refusal, any later record serves as well
}
