package engine

import (
	"slices"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/shard"
	"github.com/mortarmq/mortarmq/wal"
)

// Control is what a cluster's node needs of an open engine, beyond the methods that serve clients.
type Control struct {
	// Shards holds the replicated logs, one in each shard.
	Shards shard.Set
	// Coordinator holds the metadata, and reaches the delivery loops.
	Coordinator *coord.Coordinator
	// Options are those with which the engine was opened. They must not be changed.
	Options *Options

	engine *Engine
}

// Control returns the engine's interface to its node.
func (e *Engine) Control() Control {
	return Control{Shards: e.shards, Coordinator: e.coord, Options: &e.opts, engine: e}
}

// Lead makes the coordinator finish its recovery and lead in the given epoch, and then calls done. Every log must have
// committed its first round of that epoch.
func (c Control) Lead(epoch wal.Epoch, done func(error)) {
	c.engine.epoch.Store(uint32(epoch))
	c.Coordinator.Lead(epoch, done)
}

// UpdateIdentity sets what Engine.Handshake reports; see Identity.Update. Only one goroutine may call it.
func (c Control) UpdateIdentity(level uint16, cluster [16]byte) {
	c.engine.identity.Update(level, cluster)
}

// MetadataQuarantined reports whether the files of the metadata are damaged.
func (c Control) MetadataQuarantined() bool {
	c.engine.mu.Lock()
	defer c.engine.mu.Unlock()
	return slices.ContainsFunc(c.engine.quarantineReports, isMetadataQuarantine)
}

// Repairable reports whether damaged partitions can be rebuilt one by one. Otherwise the node must resync all its data.
func (c Control) Repairable() bool { return c.engine.checkRepairable() == nil }

// ScrubStats returns each shard's scrub statistics, including MemberOptions.EarlierScrubStats.
func (c Control) ScrubStats() []wal.ScrubStats {
	stats := make([]wal.ScrubStats, len(c.Shards))
	for i := range stats {
		stats[i] = c.engine.shardStats(i).Scrub
	}
	return stats
}
