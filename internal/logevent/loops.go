package logevent

// Stalled loops, and nodes that are unfit to lead.
var (
	LoopStalled = define("broker.loop_stalled",
		"A loop that clients need has made no progress for 10 s. The stacks attribute shows where it waits. "+
			"Check the disk, and restart the broker if the loop does not recover.")
	LoopRecovered        = define("broker.loop_recovered", "A stalled loop makes progress again.")
	UnfitLeaderTransfers = define("cluster.unfit_leader_transfer",
		"The leader has a stalled loop or disk, a wrong clock or a lost port, so it transfers leadership. "+
			"The reason attribute says which.")
)
