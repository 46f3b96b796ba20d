package diagnosis

// WorkCounters sums up one kind of background work over a node's shards.
type WorkCounters struct {
	Work     string `json:"work" doc:"writeback, sweep, checkpoint, segment_roll or removal. Later releases may add others"`
	Count    uint64 `json:"count" doc:"The passes, sweeps, checkpoints, new segments or removed files"`
	AtDiskUs int64  `json:"at_disk_us" doc:"The time with an operation in flight at the disk, summed over the shards"`
}
