package coord

// JobStats describes the messages that are published once or cancelled.
type JobStats struct {
	// IDs counts the message ids that all shards hold. Followers know them too.
	IDs uint64
	// These are the fractions of their limits that the tables of the fullest shard use. IDTableUsage exceeds 1 when
	// small topics use their reserve.
	IDTableUsage, CancelTableUsage float64
	// These count from when this node began to lead. RefusedIDs are the messages whose ids found the table full.
	Duplicates, RefusedIDs, Cancellations uint64
}
