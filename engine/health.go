package engine

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// DiskStallTimeout is how long a flush may take before a standalone broker is unhealthy, and a leader steps down.
const DiskStallTimeout = 2 * time.Second

// Health is the condition of an engine. The zero value is one that serves everything.
type Health struct {
	// Failure says why the engine does not serve. It is empty if the engine is healthy.
	Failure string
	// Restriction says what a healthy engine does not serve, or is empty. Healthy prints it after the prefix "serving,
	// ".
	Restriction string
	// Quarantined is set if the restriction is that partitions are quarantined.
	Quarantined bool
	// FullDevices names the directories of this node's nearly full devices, or is empty.
	FullDevices string
}

// Health returns the engine's condition. It never blocks.
func (e *Engine) Health() Health {
	h := e.servingHealth()
	var full []string
	for d := range e.shards.Devices() {
		switch {
		case !d.Full():
		case len(d.Shards) == len(e.shards):
			full = append(full, d.Dir)
		default:
			full = append(full, fmt.Sprintf("%s (%s)", d.Dir, shardsText(d.Shards)))
		}
	}
	h.FullDevices = strings.Join(full, " and ")
	return h
}

// shardsText returns a text such as "shard 1" or "shards 1, 3".
func shardsText(ids []int) string {
	if len(ids) == 1 {
		return fmt.Sprint("shard ", ids[0])
	}
	names := make([]string, len(ids))
	for i, id := range ids {
		names[i] = strconv.Itoa(id)
	}
	return "shards " + strings.Join(names, ", ")
}

// servingHealth returns what the engine does not serve.
func (e *Engine) servingHealth() Health {
	e.mu.Lock()
	defer e.mu.Unlock()
	var majorityFull []int
	for i, s := range e.shards {
		if s.MajorityFull() {
			majorityFull = append(majorityFull, i)
		}
	}
	switch {
	case e.closed:
		return Health{Failure: "closing"}
	case e.failure != nil:
		return Health{Failure: fmt.Sprintf("read only: %v", e.failure)}
	case e.coord.Registry().Quarantined(), slices.ContainsFunc(e.quarantineReports, isMetadataQuarantine):
		return Health{Failure: metadataQuarantineText(e.coord.Registry().QuarantineReason(), e.quarantineReports)}
	case e.coord.Trouble() != "":
		return Health{Failure: e.coord.Trouble()}
	case e.opts.member == nil && e.shards.PollWrites(0) > DiskStallTimeout: // a node reports it in its status
		return Health{Failure: "a disk write has stalled: publishes are waiting for it"}
	case len(e.quarantineReports) > 0:
		return Health{
			Restriction: fmt.Sprintf("except %d quarantined partitions", len(e.quarantineReports)),
			Quarantined: true,
		}
	case e.coord.BelowOldestLevel():
		return Health{Restriction: "but writes are refused until the feature level is committed: free disk space"}
	case e.coord.Fenced():
		return Health{Restriction: "but writes are fenced by a final backup"}
	case e.shards.MinFreeDiskBytes() < 0:
		return Health{Restriction: "but publishes are refused: the disk is nearly full"}
	case len(majorityFull) > 0:
		text := "but publishes are refused: no majority of the nodes has free space"
		if len(majorityFull) < len(e.shards) {
			text += " for " + shardsText(majorityFull)
		}
		return Health{Restriction: text}
	}
	return Health{}
}

// Healthy reports whether the engine serves all that it should, and its state in words. It never blocks.
func (e *Engine) Healthy() (ok bool, state string) {
	switch h := e.Health(); {
	case h.Failure != "":
		return false, h.Failure
	case h.Restriction != "":
		return true, "serving, " + h.Restriction
	}
	return true, "serving"
}
