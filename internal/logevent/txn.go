package logevent

// Events of transactional messages.
var (
	TxDeadLettered      = define("tx.dead_lettered", "No producer decided some transactions in time, so their messages are in the producer group's dead-letter topic. Logged less often as the count grows.")
	TxDeadLetterFailed  = define("tx.dead_letter_failed", "Undecided transactions could not be moved to their dead-letter topic. They are kept and the broker retries; check disk space and the topic limits.")
	TxDeadLetterStored  = define("tx.dead_letter_stored", "The dead letters of some undecided transactions are committed.")
	TxDeadLetterResumed = define("tx.dead_letter_resumed", "A new leader continues to dead-letter transactions that the previous one had given up on.")
)
