package logevent

// Events about data that a repair or catch-up keeps until it is replaced.
var (
	SegmentsKept = define("storage.segments_kept",
		"A catch-up is replacing a partition. Its old segments stay until their replacement is durable.")
	KeptSegmentStays = define("storage.kept_segment_stays",
		"Damage hides where a kept segment ends. Remove the file once the node is healthy.")
	SetAsideReclaimed = define("storage.set_aside_reclaimed",
		"A resync is short of disk space, and removes the segments that were set aside as it replaces them.")
	JournalRoundsKept = define("storage.journal_rounds_kept",
		"The rounds after a corrupt one were copied aside. Remove the directory once the cluster is healthy.")
	CatchupRefilled = define("catchup.refilled",
		"A repair was interrupted, and continued from the intact part of the node's own old segments.")
)
