package logevent

// Events of the coordinator.
var (
	RetentionRemoved   = define("retention.removed", "Retention removed messages from a topic.")
	DeadLetterStarted  = define("dlq.write_started", "A message used up its attempts or was rejected, and is being written to the dead-letter topic.")
	DeadLetterFinished = define("dlq.write_finished", "The broker finished dead-lettering a message.")
)
