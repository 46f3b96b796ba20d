package logevent

// The events of message ids.
var (
	DedupTableFull = define("dedup.table_full",
		"A shard holds as many message ids as it may, and refuses new ones. The event names the topic with the most. "+
			"A delayed message holds its id until it is due. Raise `dedup_max_ids`, or shorten delays and windows.")
	DedupKeysMoved = define("dedup.keys_moved",
		"Partitions were added to a topic that holds message ids. A repeat of an earlier message that has a key may "+
			"be stored again. Cancel the id before publishing it again.")
)
