package delivery

import (
	"math"

	"github.com/mortarmq/mortarmq/engine/delivery/timerstore"
	"github.com/mortarmq/mortarmq/engine/port"
)

// RetireDamagedLedgerFiles saves a checkpoint of a journal's cursors, so that the ledger's damaged files are no longer
// needed. On a leader it also appends a ledger record that changes nothing, so that even an idle ledger moves to a new
// file. The loops must be paused.
func (s *Service) RetireDamagedLedgerFiles(journal int) {
	d := s.loops[journal]
	d.saveCursorCheckpoint(d.ledger)
	w := &port.Write{AllowOnFullDisk: true, Done: func(*port.Refusal) {}}
	w.Changes.Trim(timerstore.ParcelTable, math.MaxInt32) // this deletes nothing, because no table has that many rows
	// A refusal can be ignored, because any later ledger record also begins a new file.
	_ = d.ProposeTableWrite(w)
}
