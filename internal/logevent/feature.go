package logevent

// Events of feature levels.
var (
	LevelFinalized = define("feature.finalized", "The data is now at a higher feature level. Binaries that do not support it refuse the data directory.")
)
