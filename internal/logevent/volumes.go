package logevent

// Events about the shard directories of a data directory.
var (
	ShardDirectoryBlank = define("storage.shard_directory_blank",
		"A shard's directory has no data. A cluster node resyncs it, and a standalone broker starts its partitions "+
			"empty. Check that its device is mounted.")
	ShardDirectoryUnused = define("storage.shard_directory_unused",
		"A shard directory is beyond the number of shards, so its device stays unused. A restore with --shards adds shards.")
	StampsNotRenewed = define("storage.stamps_not_renewed",
		"The disk was too full to stamp the shard directories. Until the next start, a copy of one from before "+
			"this start would not be refused.")
)
