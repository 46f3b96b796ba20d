package logevent

// Events of the journal and the store.
var (
	JournalRecycled      = define("journal.file_recycled", "A journal file is fully checkpointed and can be reused.")
	MetadataQuarantined  = define("storage.metadata_quarantined", "The metadata log is corrupt and was moved to quarantine. A cluster node resyncs; a standalone broker needs an operator.")
	Quarantined          = define("storage.quarantined", "A partition or ledger is corrupt and is not served until it is repaired.")
	RetentionHeldByDelay = define("retention.held_by_delay", "A partition exceeds its size limit because an old segment holds a delayed message that is not yet due. Use a separate topic for long delays.")
	RetentionReadFailed  = define("retention.read_failed", "Retention could not read a segment to check its messages' age and delays. It keeps the segment and retries. Check the disk.")
)
