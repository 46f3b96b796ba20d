package stat

// Compaction describes a compacted Topic. Only the leader reports more than the settings.
type Compaction struct {
	Active      bool   `json:"active" doc:"False once compact has been turned off"`
	MinLagMs    uint64 `json:"min_lag_ms"`
	MaxLagMs    uint64 `json:"max_lag_ms"`
	TombstoneMs uint64 `json:"tombstone_ms"`

	Survivors        uint64 `json:"survivors" doc:"Messages that compaction has kept"`
	SurvivorBytes    uint64 `json:"survivor_bytes" doc:"The size of the survivors as stored"`
	UncompactedBytes uint64 `json:"uncompacted_bytes" doc:"The estimated size of what is not compacted yet"`
	// Stalled is empty while compaction keeps up.
	Stalled      string `json:"stalled,omitempty" doc:"Why compaction is behind"`
	StalledGroup string `json:"stalled_group,omitempty" doc:"The consumer group that holds compaction back"`
}
