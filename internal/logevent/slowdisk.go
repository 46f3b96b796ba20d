package logevent

// AheadOfDisk is logged when a leader first seals a round without waiting for its own disk.
var AheadOfDisk = define("replica.ahead_of_disk",
	"The followers flushed a round before the leader did, and the leader continued without waiting for its disk. "+
		"Each shard logs this once per term.")
