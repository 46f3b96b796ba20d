package restore

import (
	"fmt"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/internal/backup"
	"github.com/mortarmq/mortarmq/wal"
)

// shardCount returns how many shards the restored directory gets. wanted is Options.Shards.
func shardCount(b *backup.Backup, wanted int) (engine.ShardCount, error) {
	old := len(b.Shards)
	switch {
	case wanted == 0:
		return engine.ShardCount(old), nil
	case wanted < old:
		return 0, fmt.Errorf("--shards is %d, but the backup has %d, and the count can never be lowered: "+
			"omit --shards, or use a multiple of %d", wanted, old, old)
	case wanted%old != 0 || wanted > engine.MaxShardCount:
		return 0, fmt.Errorf("--shards is %d, but the backup has %d: use a multiple of %d up to %d, such as %d",
			wanted, old, old, engine.MaxShardCount, min(wanted/old+1, engine.MaxShardCount/old)*old)
	}
	return engine.ShardCount(wanted), nil
}

// partition is a partition of the restored directory. After a split, several may have the same source.
type partition struct {
	source *backup.Partition
	id     wal.StreamID
	shard  int
}

// placePartitions assigns the partitions of a backup to shards.
func placePartitions(b *backup.Backup, shards engine.ShardCount) (list []partition) {
	for i := range b.Partitions {
		p := &b.Partitions[i]
		for _, number := range shards.PartitionsAfterSplit(p.Name, p.Partition, len(b.Shards)) {
			id := wal.StreamID{Kind: wal.Messages, Topic: p.Topic, Partition: number}
			list = append(list, partition{p, id, shards.ShardOf(p.Topic, number)})
		}
	}
	return list
}

// piece is a file of the backup that becomes a segment of a partition.
type piece struct {
	partition
	file backup.File
}

func (p piece) key() string { return fmt.Sprintf("%d/%d/%d", p.id.Topic, p.id.Partition, p.file.First) }
