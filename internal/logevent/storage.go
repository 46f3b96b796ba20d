package logevent

// Events of the journal and the store.
var (
	JournalRecycled     = define("journal.file_recycled", "A journal file is fully checkpointed and can be reused.")
	MetadataQuarantined = define("storage.metadata_quarantined", "The metadata log is corrupt and was moved to quarantine. A cluster node resyncs; a standalone broker needs an operator.")
	Quarantined         = define("storage.quarantined", "A partition or ledger is corrupt and is not served until it is repaired.")
)
