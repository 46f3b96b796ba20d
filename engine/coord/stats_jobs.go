package coord

// JobStats describes two features for jobs: publishing a message only once by its id, and cancelling a message.
type JobStats struct {
	// IDs counts the message ids that all shards remember in order to detect duplicates. Followers report it too.
	IDs uint64
	// IDTableUsage and CancelTableUsage are how full the tables of ids and of cancellations are, as fractions of their
	// limits, in the fullest shard. IDTableUsage can exceed 1, because topics with few ids may use a reserve.
	IDTableUsage, CancelTableUsage float64
	// These counters start when this node becomes leader. RefusedIDs counts the messages that were refused because the
	// table of ids was full.
	Duplicates, RefusedIDs, Cancellations uint64
}
