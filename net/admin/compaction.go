package admin

import (
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/stat"
)

// The metrics of compacted topics.
var (
	compactedBytes = gauge("topic_compacted_bytes",
		"Size of the messages that compaction has kept. Always 0 on a follower.", "topic")
	uncompactedBytes = gauge("topic_uncompacted_bytes",
		"Estimated size of the messages that no pass has reached. Always 0 on a follower.", "topic")
	compactionStalled = gauge("topic_compaction_stalled_partitions",
		"Partitions whose compaction is ten minutes behind, has failed or is at its limit.", "topic")
	compactionPasses = counter("topic_compaction_passes_total",
		"Compaction passes since this node began to lead.", "topic")
	compactionRemoved = counter("topic_compaction_removed_total",
		"Messages that compaction has removed since this node began to lead.", "topic")
)

func (e *emitter) compaction(t *coord.TopicStats) {
	c := t.Compaction
	if c == nil {
		return
	}
	e.emit(compactedBytes, float64(c.SurvivorBytes), t.Name)
	e.emit(uncompactedBytes, float64(c.UncompactedBytes), t.Name)
	e.emit(compactionStalled, float64(c.Stall.Partitions), t.Name)
	e.emit(compactionPasses, float64(c.Passes), t.Name)
	e.emit(compactionRemoved, float64(c.Discarded), t.Name)
}

func compactionOf(c *coord.CompactionStats) *stat.Compaction {
	if c == nil {
		return nil
	}
	return &stat.Compaction{
		Active: c.Active, MinLagMs: c.Times.MinLagMs, MaxLagMs: c.Times.MaxLagMs, TombstoneMs: c.Times.TombstoneMs,
		Survivors: c.Survivors, SurvivorBytes: c.SurvivorBytes, UncompactedBytes: c.UncompactedBytes,
		Stalled: c.Stall.Reason, StalledGroup: c.Stall.Group,
	}
}
