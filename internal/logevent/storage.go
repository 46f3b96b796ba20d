package logevent

// Events of the journal and the store.
var (
	JournalRecycled     = define("journal.file_recycled", "A journal file is fully checkpointed and can be reused.")
	MetadataQuarantined = define("storage.metadata_quarantined", "The metadata log is corrupt and was moved to quarantine. A cluster node resyncs; a standalone broker needs an operator.")
	Quarantined         = define("storage.quarantined", "A partition or ledger is corrupt and is not served until it is repaired.")
	RetentionReadFailed = define("retention.read_failed", "Retention could not read a segment to check its messages' age and delays. It keeps the segment and retries. Check the disk.")
	StorageCloseFailed  = define("storage.close_failed", "Closing a file or the store's I/O ring failed. No data is affected. Check the disk if it repeats.")
	IndexUnusable       = define("storage.index_unusable", "A segment index is corrupt or unreadable. The broker rebuilds it from the segment.")
	JournalFailed       = define("journal.write_failed", "A journal write or fsync failed, and the broker acknowledges nothing until it is restarted. Check the disk.")
	RunFileFailed       = define("journal.run_file_failed",
		"The journal could not create or remove a run file. It retries, and writes large runs twice meanwhile.")
	WritebackSpread = define("storage.writeback_spread",
		"Many partitions have little to write, so their files are written and flushed one at a time.")
	RunFileLinked = define("journal.run_file_linked",
		"A run file became a segment, so its records were written only once.")
	RunFileNotLinked = define("journal.run_file_not_linked",
		"A run file could not be linked as a segment, usually because the journal has its own device. "+
			"Large runs are written twice until the next start.")
	JournalGrowFailed           = define("journal.grow_failed", "The journal could not create a file, usually because the disk is full. It continues with the files it has and retries.")
	JournalMissing              = define("journal.missing", "The data directory has log files but no journal. The broker starts a new journal; records that only the old one held are lost.")
	CheckpointSlotDamaged       = define("checkpoint.slot_damaged", "One of the checkpoint table's two slots is invalid. This is normal after a power failure during a checkpoint.")
	CheckpointTableLost         = define("checkpoint.table_lost", "The latest checkpoint is unreadable. A standalone broker scans its segments, which takes longer; a cluster node may resync. Check the disk.")
	DedupSnapshotLost           = define("storage.dedup_snapshot_lost", "The producer deduplication snapshot is missing, corrupt or too old. A standalone broker may store a resent message twice; a cluster node resyncs.")
	DedupSnapshotAhead          = define("storage.dedup_snapshot_ahead", "The producer deduplication snapshot is newer than the journal, so the files come from different times. Restore a consistent backup.")
	CursorSnapshotDamaged       = define("storage.cursor_snapshot_damaged", "The snapshot of consumer positions is corrupt. Recovery succeeds only if the whole delivery ledger is still there.")
	MetadataSnapshotDamaged     = define("storage.metadata_snapshot_damaged", "A metadata snapshot is corrupt. Recovery uses the previous snapshot and the log. Check the disk.")
	LogCoveredBySnapshot        = define("storage.log_covered_by_snapshot", "Ledger or metadata log files are corrupt, but a snapshot covers all their records. Nothing is lost.")
	MetadataStillQuarantined    = define("storage.metadata_still_quarantined", "An earlier start quarantined the metadata. A cluster node resyncs; a standalone broker needs the metadata restored.")
	PartitionCheckpointUnusable = define("checkpoint.partition_file_unusable", "A partition's checkpoint.mqc is corrupt or unreadable. The file is redundant and is rewritten later.")
	PartitionScanned            = define("storage.partition_scanned", "Recovery reads a partition's segments to find its end, because no checkpoint covers it.")
	TopicDeletionResumed        = define("storage.deletion_resumed", "The broker stopped while deleting a topic and now removes the remaining files.")
	IndexWriteFailed            = define("storage.index_write_failed", "A segment index could not be written, usually because the disk is full. It is rebuilt when needed.")
	UnknownDirectory            = define("storage.unknown_directory", "A partition's directory contains a directory that the broker did not create. The broker leaves it alone.")
	RetentionPartitionLimit     = define("retention.partition_limit", "The shard has more partitions than retention can track, so it keeps old segments. Delete unused topics.")
	FileRemoveFailed            = define("storage.remove_failed", "An obsolete file could not be removed and still takes space. Check the directory's permissions and the disk.")
	ScrubFinished               = define("scrub.finished", "The background scrub completed a pass.")
	ScrubFoundCorruption        = define("scrub.corruption_found", "The background scrub found a corrupt or missing file. "+
		"A partition is quarantined; a state file is rewritten from memory. Check the disk.")
	ScrubReadFailed             = define("scrub.read_failed", "The background scrub could not read a file. Check the disk.")
	StorageOperationFailed      = define("storage.operation_failed", "A write, fsync or rename failed; the record names the file. Committed data is safe in the journal. Check the disk and restart.")
	ShutdownDiskFull            = define("storage.shutdown_disk_full", "The broker stopped without a final checkpoint because the disk is full. The next start replays the journal.")
	WritebackDiskFull           = define("storage.disk_full", "Segment writeback is waiting for disk space. Committed records are safe in the journal. Free some space.")
	WritebackResumed            = define("storage.writeback_resumed", "Disk space is available and segment writeback has resumed.")
	StorageOutOfDescriptors     = define("storage.out_of_descriptors", "The store cannot open a file and is retrying. Raise LimitNOFILE (ulimit -n).")
	StorageDescriptorsAvailable = define("storage.descriptors_available", "The store can open files again.")
	CopyOnWrite                 = define("storage.copy_on_write", "Journal or state files need free space to be overwritten, so a full disk would stop consumers too and require a restart. Free some space and restart, or use ext4, XFS or btrfs.")
	CopyOnWriteRemoved          = define("storage.copy_on_write_removed", "At startup the broker rewrote journal or state files that were copy-on-write or shared extents with a copy. Take backups with cp --reflink=never.")
)
