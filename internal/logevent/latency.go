package logevent

// Events about latency.
var (
	SlowCommit = define("shard.slow_commit", "A publish or a journal flush took longer than slow_commit_ms. "+
		"The record names the longest stage, and any background work that a slow flush met; "+
		"mortarmq latency finds the cause. "+
		"It is logged at most twice in 10 s, with the number suppressed.")
	JournalStalling = define("journal.stalling", "A shard's journal writes stalled for 2% or more of the last 10 s. "+
		"A cluster hides that from clients only while its other nodes are healthy. Check this node's disk. "+
		"It is logged at most once a minute for each shard.")
	StallTraceSaved = define("broker.stall_trace_saved", "An execution trace of a slow commit or a stalled flush "+
		"is in memory. Fetch it from /debug/stall-trace, or with mortarmq debug bundle.")
	StallTraceFailed = define("broker.stall_trace_failed", "The execution trace that stall_trace asks for could not "+
		"be started or saved. The broker is otherwise unaffected.")
)
