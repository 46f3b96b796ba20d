package stat

import "time"

// NotableStallShare is the share of the time from which a disk's stalls are worth a warning. The alert
// MortarMQDiskStalls and the console have the same threshold.
const NotableStallShare = 0.02

// DiskStalls describes the journal writes of one shard that stalled, whether or not a client waited for them.
type DiskStalls struct {
	// Count and Total include the stall in progress.
	Count uint64
	Total time.Duration
	// Current is the length so far of the stall in progress, or 0.
	Current time.Duration
	// RecentShare is the share of the last complete period that was spent in stalls, from 0 to 1.
	RecentShare float64
}
