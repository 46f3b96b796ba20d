package logevent

// AheadOfDisk is logged when a leader first seals a round without waiting for its own disk.
var AheadOfDisk = define("replica.ahead_of_disk",
	"The leader's disk is slow, so it commits on its followers' disks and writes its own copy later. "+
		"Each shard logs this once per term.")
