package coord

// JobStats describes two features for job queues: dropping duplicates by message id, and cancelling messages.
type JobStats struct {
	// IDs counts the message ids that all shards remember in order to detect duplicates. Followers report it too.
	IDs uint64
	// IDTableUsage is how full the table of message ids is in the fullest shard, as a fraction of its limit. It can
	// exceed 1, because topics with few ids may use a reserve. CancelTableUsage is the same fraction for the table of
	// cancellations.
	IDTableUsage, CancelTableUsage float64
	// These counters start when this node becomes leader. RefusedIDs counts the messages that were refused because the
	// table of ids was full.
	Duplicates, RefusedIDs, Cancellations uint64
}
