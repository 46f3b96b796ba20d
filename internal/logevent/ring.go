package logevent

// Events of disk I/O, and of the engine's startup and shutdown.
var (
	UringUnavailable      = define("io.uring_unavailable", "io_uring is unavailable, so the broker uses pread and pwrite. Durability is the same. The reason attribute says how to enable it.")
	DirectIOUnavailable   = define("io.direct_unavailable", "The file system does not support O_DIRECT, so I/O goes through the page cache. Writes are still flushed.")
	JournalRecovered      = define("engine.recovered", "A shard finished replaying its journal.")
	TornWriteTruncated    = define("engine.torn_write_truncated", "Recovery discarded an incomplete write at the end of the journal. This is normal after a crash.")
	DedupIncomplete       = define("engine.dedup_incomplete", "Recovery could not restore all producer deduplication state. A resent publish may be stored twice.")
	StartedWithFullDisk   = define("engine.started_disk_full", "The broker started on a full disk. It serves consumers and refuses publishes. Free some space.")
	StartedWithQuarantine = define("engine.started_with_quarantine", "The broker started with quarantined data, which is unavailable until it is repaired. Read the report that the record names.")
	ShardDeviceUnknown    = define("engine.device_unknown", "The broker could not identify a shard's device and accounts for its free space separately. Check the shard's directory.")
	ShardFailed           = define("engine.shard_failed", "A shard's journal failed, and the broker refuses writes until it is restarted. Check the disk.")
	IOCloseFailed         = define("io.close_failed", "A journal, I/O ring or eventfd could not be closed during shutdown. Committed data is unaffected.")
	StaleCompletion       = define("io.stale_completion", "io_uring completed an operation that was not in flight, and the completion was ignored. Report it with the log.")

	LateWritePending = define("storage.late_write_pending",
		"The start waits for a write that a killed broker left in the kernel, and continues when it has ended. "+
			"Check the disk and its I/O limits, and that no other program has the named file open for writing.")
)
