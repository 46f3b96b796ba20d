package stat

// OldestDue is the unfinished job of a work queue that has been due longest. Jobs whose delay or backoff has not ended
// are left out.
type OldestDue struct {
	AgeMs     int64  `json:"age_ms" doc:"The time since the job was stored, or since its delay ended"`
	Partition int    `json:"partition" doc:"The job's partition"`
	Sequence  uint64 `json:"sequence" doc:"The job's sequence"`
	Running   bool   `json:"running" doc:"Whether a worker has the job"`
}

// Older returns the older of two jobs, either of which may be nil.
func Older(a, b *OldestDue) *OldestDue {
	if a == nil || (b != nil && b.AgeMs > a.AgeMs) {
		return b
	}
	return a
}
