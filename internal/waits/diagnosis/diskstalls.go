package diagnosis

import (
	"fmt"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/internal/stat"
)

const (
	// minStalledTime keeps one brief stall from causing a warning in a short measurement.
	minStalledTime = 100 * time.Millisecond
	// hungAfter is the age from which a write in progress is reported as hung.
	hungAfter = time.Second
	// outlierFactor is how many times as long as another node's a disk must stall for the load not to explain it.
	outlierFactor = 4
)

// DiskStallCounters sums up the stalled journal writes of a shard, including one in progress.
type DiskStallCounters struct {
	Count     uint64 `json:"count" doc:"The number of stalls"`
	TotalUs   int64  `json:"total_us" doc:"The time spent in them"`
	CurrentUs int64  `json:"current_us" doc:"The length so far of the one in progress, or 0"`
}

// ShardDiskStalls describes the stalled journal writes of a shard in an interval.
type ShardDiskStalls struct {
	Shard     int     `json:"shard" doc:"The shard"`
	Count     uint64  `json:"count" doc:"The stalls that began in the interval"`
	StalledMs float64 `json:"stalled_ms" doc:"The part of the interval that was spent in stalls"`
	CurrentMs float64 `json:"current_ms" doc:"The length so far of a stall that has not ended, or 0"`
}

// LatencyWarning is a problem of a node that needs attention, whether or not it delays clients.
type LatencyWarning struct {
	Kind    string `json:"kind" doc:"The kind of problem: disk_stalls. Later releases may add others"`
	NodeID  int    `json:"node_id" doc:"The node that has the problem"`
	Summary string `json:"summary" doc:"What was found, for people"`
	Remedy  string `json:"remedy" doc:"What to do about it, for people"`
}

// stallIntervals has the stalls between two readings, by shard. It is empty if the node does not measure them.
type stallIntervals []stat.DiskStalls

func stallsBetween(before, after []DiskStallCounters, duration time.Duration) (list stallIntervals) {
	for shard, c := range after {
		if shard < len(before) {
			c.Count -= before[shard].Count
			c.TotalUs -= before[shard].TotalUs
		}
		list = append(list, stat.DiskStalls{
			Count: c.Count, Total: min(micros(c.TotalUs), duration), Current: micros(c.CurrentUs),
		})
	}
	return list
}

// worst returns the shard that stalled longest. A sum would count a stall once for each shard on the same disk.
func (list stallIntervals) worst() (shard int, stalls stat.DiskStalls) {
	for i, s := range list {
		if s.Total > stalls.Total {
			shard, stalls = i, s
		}
	}
	return shard, stalls
}

func (list stallIntervals) report() (shards []ShardDiskStalls) {
	for shard, s := range list {
		shards = append(shards, ShardDiskStalls{shard, s.Count, milliseconds(s.Total), milliseconds(s.Current)})
	}
	return shards
}

// warnOfDiskStalls names each node whose disk stalls. It needs no leader.
func (e *evidence) warnOfDiskStalls() (warnings []LatencyWarning) {
	for _, v := range e.nodes {
		if phrase := e.describeDiskStalls(v); phrase != "" {
			warnings = append(warnings, LatencyWarning{
				Kind: "disk_stalls", NodeID: v.nodeID, Summary: fmt.Sprintf("Node %d %s.", v.nodeID, phrase),
				Remedy: diskRemedy,
			})
		}
	}
	return warnings
}

// describeDiskStalls returns a phrase that follows the node's name, or "" if its stalls are not worth a warning.
func (e *evidence) describeDiskStalls(v *interval) string {
	for shard, s := range v.stalls {
		if s.Current >= hungAfter {
			return fmt.Sprintf("has a stopped disk: a write of shard %d has hung for %v", shard,
				s.Current.Round(time.Second))
		}
	}
	shard, s := v.stalls.worst()
	share := s.Total.Seconds() / v.duration.Seconds()
	if s.Total < minStalledTime || share < stat.NotableStallShare || e.loadExplainsStalls(s.Total) {
		return ""
	}
	phrase := fmt.Sprintf("has a stalling disk: the writes of shard %d stalled for %s, or %.0f%% of the time",
		shard, text(s.Total), 100*share)
	if v.cpu.shortage() != nil {
		phrase += ". It is also short of CPU time, which can look the same"
	}
	return phrase
}

// loadExplainsStalls reports whether a node that stalled for so long may merely be saturated. All nodes write the same
// data, so a load that saturates a healthy disk also holds up the others, and publishes queue up.
func (e *evidence) loadExplainsStalls(stalled time.Duration) bool {
	if e.leader == nil || (!e.publishesAreSlow() && e.leader.backlogShare < minBacklogShare) {
		return false
	}
	return !slices.ContainsFunc(e.nodes, func(other *interval) bool {
		_, s := other.stalls.worst()
		return len(other.stalls) > 0 && outlierFactor*s.Total < stalled
	})
}
