package logevent

// Events of feature levels and topic id reuse.
var (
	LevelFinalized = define("feature.finalized", "The data is now at a higher feature level. Binaries that do not support it refuse the data directory.")
	IDsReleased    = define("topic.ids_released", "Few unused topic ids are left, so the leader released those of deleted topics for reuse.")
	IDsRecycled    = define("topic.ids_recycled", "A journal has removed every trace of some deleted topics and accepts new topics under their ids.")
	IDReuseBlocked = define("topic.id_reuse_blocked", "A deleted topic's directory can be neither removed nor renamed, so its id cannot be reused. Remove it and restart the broker.")
)
