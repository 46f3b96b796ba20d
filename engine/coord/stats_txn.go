package coord

import "time"

// TxStats describes transactional messages.
type TxStats struct {
	// Pending counts the transactions that are prepared and have not ended. Followers report them too.
	Pending, PendingBytes uint64
	OldestPending         time.Duration

	// These count from when this node began to lead. Refused counts the prepares that exceeded a limit of pending
	// transactions.
	Prepared, Committed, RolledBack, DeadLettered, Checks, Refused uint64
}
