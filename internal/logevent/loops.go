package logevent

// Stalled loops, and nodes that are unfit to lead.
var (
	UnfitLeaderTransfers = define("cluster.unfit_leader_transfer",
		"The leader has a stalled loop or a wrong clock, so it transfers leadership. The reason attribute says which.")
)
