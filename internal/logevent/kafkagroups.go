package logevent

// Events of Kafka consumer groups.
var (
	KafkaGroupRebalanced = define("kafka.group_rebalanced", "A Kafka group began a new generation. Frequent ones mean that members keep restarting or timing out.")
	KafkaMemberExpired   = define("kafka.member_expired", "A member of a Kafka group missed its session timeout or did not rejoin in time, and was removed.")
	KafkaOffsetsExpired  = define("kafka.offsets_expired", "A Kafka group had neither members nor commits for 7 days, so its offsets were deleted.")
	KafkaOffsetsFull     = define("kafka.offsets_full", "Kafka offsets have reached their size limit, and commits that add to it are refused. Delete unused groups.")

	KafkaOffsetsCorrupt = define("kafka.offsets_corrupt", "A stored offset of a Kafka group cannot be decoded, so "+
		"that group can neither read nor commit offsets. Keep a backup and report a bug. To use the group again, "+
		"stop its consumers, note its other offsets with `mortarmq groups describe`, delete it, and set them again.")

	KafkaGroupsCorrupt = define("kafka.groups_corrupt", "The stored type, configs or members of a Kafka group cannot "+
		"be decoded, so that group takes no members or commits. Keep a backup and report a bug. To use the group "+
		"again, stop its consumers, note its offsets, delete it, and set its offsets and configs again.")

	KafkaMembersNotStored = define("kafka.members_not_stored", "The members of a Kafka group could not be stored or read back, usually because they exceed a size limit. The group works, but rebalances when the leader changes.")
)
