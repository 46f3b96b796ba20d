package admin

import "github.com/mortarmq/mortarmq/engine/coord"

var (
	txPending      = gauge("transactions_pending", "Transactions that are prepared and have not ended.")
	txPendingBytes = gauge("transactions_pending_bytes", "Size of the pending transactions, as counted against the limit.")
	txOldest       = gauge("transactions_oldest_pending_seconds", "Age of the oldest pending transaction; 0 if there is none.")
	txPrepared     = counter("transactions_prepared_total", "Transactions that were prepared on this node, without repeated requests.")
	txEnded        = counter("transactions_ended_total", "Transactions that ended on this node: committed, rolled_back or dead_lettered.", "outcome")
	txChecks       = counter("transactions_checks_total", "Checks sent to producers.")
	txRefused      = counter("transactions_refused_total", "Prepares refused at the limit of pending transactions.")
)

func (e *emitter) transactions(s *coord.TxStats) {
	e.emit(txPending, float64(s.Pending))
	e.emit(txPendingBytes, float64(s.PendingBytes))
	e.emit(txOldest, s.OldestPending.Seconds())
	e.emit(txPrepared, float64(s.Prepared))
	e.emit(txEnded, float64(s.Committed), "committed")
	e.emit(txEnded, float64(s.RolledBack), "rolled_back")
	e.emit(txEnded, float64(s.DeadLettered), "dead_lettered")
	e.emit(txChecks, float64(s.Checks))
	e.emit(txRefused, float64(s.Refused))
}
