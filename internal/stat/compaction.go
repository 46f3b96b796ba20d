package stat

// Compaction describes a compacted Topic. Only the leader reports more than the settings.
type Compaction struct {
	Active      bool   `json:"active" doc:"False once compact has been turned off"`
	MinLagMs    uint64 `json:"min_lag_ms" doc:"How long a message stays before it can be compacted"`
	MaxLagMs    uint64 `json:"max_lag_ms" doc:"The age of an uncompacted message that starts a pass"`
	TombstoneMs uint64 `json:"tombstone_ms" doc:"How long a tombstone outlives the older messages of its key"`

	Survivors        uint64 `json:"survivors" doc:"Messages that compaction has kept"`
	SurvivorBytes    uint64 `json:"survivor_bytes" doc:"Their size as stored"`
	UncompactedBytes uint64 `json:"uncompacted_bytes" doc:"An estimate of the rest of the topic"`
	// Stalled is empty while compaction keeps up.
	Stalled      string `json:"stalled,omitempty" doc:"Why compaction is behind"`
	StalledGroup string `json:"stalled_group,omitempty" doc:"The consumer group that holds it back"`
}
