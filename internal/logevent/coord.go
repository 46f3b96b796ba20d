package logevent

// Events of the coordinator.
var (
	RetentionRemoved   = define("retention.removed", "Retention removed messages from a topic.")
	DeadLetterStarted  = define("dlq.write_started", "A message used up its attempts or was rejected, and is being written to the dead-letter topic.")
	DeadLetterFinished = define("dlq.write_finished", "The broker finished dead-lettering a message.")
	RetentionHeld      = define("retention.held", "A consumer group has not finished messages that are past the topic's retention, so they stay on disk. Consume them, or reset or delete the group. Logged at most hourly for each group.")
	GroupExpired       = define("group.expired", "A group had no members for its idle_expiry_ms and was deleted with its cursors.")
	HandoverTimedOut   = define("group.handover_timed_out", "A partition moved before its owner had finished with it, so messages may be processed twice. Raise the group's handover_ms. Logged at most once a minute for each group.")
)
