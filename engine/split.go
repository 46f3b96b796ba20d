package engine

import (
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/engine/shard/split"
	"github.com/mortarmq/mortarmq/wal/image"
)

// ShardCount is the number of shards in a data directory. Its methods serve programs that write or check such a
// directory without a broker.
type ShardCount int

// ShardOf returns the shard that stores a partition.
func (n ShardCount) ShardOf(topic, partition uint16) int {
	return port.ShardOf(topic, partition, int(n))
}

// Split divides the shard states that were read from a backup among n shards. n must be a multiple of their number.
func (n ShardCount) Split(states []image.State) ([]image.State, error) {
	return split.States(states, int(n))
}

// PartitionsAfterSplit returns the partitions that get the records of a partition in a backup of oldCount shards. There
// are several only for a hidden (broker-internal) topic, which has a partition on every shard.
func (n ShardCount) PartitionsAfterSplit(topic string, partition uint16, oldCount int) []uint16 {
	return split.Partitions(topic, partition, oldCount, int(n))
}

// CheckShard returns an error if a shard's state has something that belongs on another shard. state.Metadata is the
// broker's, and any snapshot may be left out. If current is set, the snapshots are as new as the partitions, and the
// compacted and delayed messages that they list must exist.
func (n ShardCount) CheckShard(shard int, state *image.State, current bool) error {
	return split.Shard{Index: shard, Count: int(n)}.Check(state, current)
}
