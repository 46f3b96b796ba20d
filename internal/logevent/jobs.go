package logevent

// The events of message ids.
var (
	DedupTableFull = define("dedup.table_full",
		"A shard holds as many message ids as it may, and refuses new ones. The event names the topic with the most. "+
			"A delayed message holds its id until it is due. Raise `dedup_max_ids`, or shorten delays and windows.")
	GroupDeclared = define("group.declared",
		"A consumer group that was created without settings has taken those of a declaration. It keeps its position.")
)
