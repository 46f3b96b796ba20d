package logevent

// Events of shards, replication and catch-up.
var (
	UncommittedTail         = define("replica.uncommitted_tail", "A new leader's log ends in rounds of earlier epochs that may be uncommitted. It replicates them before it serves.")
	OldRoundResent          = define("replica.old_round_resent", "The leader sent a follower a round from an earlier epoch.")
	TailTruncated           = define("replica.tail_truncated", "The node discarded uncommitted rounds that the leader does not have. None was acknowledged at quorum durability.")
	ReplicaSuspect          = define("replica.suspect", "The node found damaged data and is non-voting until it has resynced from the leader. Check its disk.")
	DuplicateInFlight       = define("publish.duplicate_in_flight", "A producer resent a message that is not yet committed. It is stored once.")
	SnapshotInstalled       = define("catchup.snapshot_installed", "The node replaced ledger or metadata history with a snapshot from the leader.")
	CatchupStarted          = define("catchup.started", "The node is behind the start of the leader's journal and is copying segments and snapshots.")
	DataSetAside            = define("replica.data_set_aside", "The node could not recover its data, moved it aside and is resyncing from its peers. Check its disk.")
	RepairStarted           = define("replica.repair_started", "The node is replacing damaged files with the leader's copy. Check its disk.")
	FollowerDiskFull        = define("space.follower_paused", "The follower paused replication because its disk is nearly full. Free some space.")
	FullDiskNeededForQuorum = define("space.needed_for_quorum", "The follower keeps replicating on a nearly full disk because the quorum needs it. Free some space.")
	FullDiskSmallCatchup    = define("space.small_catchup", "The node continues a catch-up on a nearly full disk because the backlog is small.")
	MajorityDiskFull        = define("space.majority_full", "Publishes are refused because no majority of the nodes has free space. Free some space.")
	FullLeaderTransfers     = define("space.leader_transfer", "The leader's disk is nearly full, so it transfers leadership to a node with free space.")
	NodeDiskFailed          = define("replica.disk_failed", "A write or flush failed. The node neither leads nor votes until it is restarted. Check its disk.")
	StoreFailed             = define("storage.write_failed", "Segment writeback failed, and the broker refuses writes until it is restarted. Check the disk.")
)
