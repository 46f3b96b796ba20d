package engine

import (
	"fmt"
	"slices"
)

// Health is the condition of an engine. The zero value is one that serves everything.
type Health struct {
	// Failure says why the engine does not serve. It is empty if the engine is healthy.
	Failure string
	// Restriction says what a healthy engine does not serve, or is empty. Healthy prints it after the prefix "serving,
	// ".
	Restriction string
	// Quarantined is set if the restriction is that partitions are quarantined.
	Quarantined bool
}

// Health returns the engine's condition. It never blocks.
func (e *Engine) Health() Health {
	e.mu.Lock()
	defer e.mu.Unlock()
	var stalled, majorityFull bool
	for _, s := range e.shards {
		flushing, full := s.DiskHealth()
		stalled, majorityFull = stalled || flushing > diskStallTimeout, majorityFull || full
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
	case stalled:
		return Health{Failure: "a disk write has stalled: publishes are waiting for it"}
	case len(e.quarantineReports) > 0:
		return Health{
			Restriction: fmt.Sprintf("except %d quarantined partitions", len(e.quarantineReports)),
			Quarantined: true,
		}
	case e.coord.Fenced():
		return Health{Restriction: "but writes are fenced by a final backup"}
	case e.shards.MinFreeDiskBytes() < 0:
		return Health{Restriction: "but publishes are refused: the disk is nearly full"}
	case majorityFull:
		return Health{Restriction: "but publishes are refused: no majority of the nodes has free space"}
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
