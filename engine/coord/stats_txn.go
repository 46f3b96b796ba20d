package coord

import "time"

// TxStats describes transactional messages.
type TxStats struct {
	// Pending counts the transactions that are prepared and have not ended. Followers report them too.
	Pending, PendingBytes uint64
	OldestPending         time.Duration

	// These count from when this node began to lead. Checks counts the requests to producers for a transaction's
	// outcome, without repetitions. Refused counts the prepare requests that exceeded a limit on pending transactions.
	Prepared, Committed, RolledBack, DeadLettered, Checks, Refused uint64
}
