//go:build linux

package dump

import (
	"bytes"
	"fmt"
	"maps"
	"path/filepath"
	"slices"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/internal/volume"
	"github.com/mortarmq/mortarmq/wal"
	"github.com/mortarmq/mortarmq/wal/image"
	"github.com/mortarmq/mortarmq/wal/inspect"
)

// checkPlacement reports the shards of a data directory that hold another shard's state, which a broker would ignore.
func (d *dumper) checkPlacement(dir string) error {
	if d.damaged > 0 || d.incomplete || d.mismatched {
		return nil // the number of shards cannot be trusted
	}
	count, meta := journalCount(dir), lastSnapshot(dir, "metadata/mmms-*")
	for i := range count {
		s := readShard(volume.Dir(dir, i))
		if s.table == nil {
			continue
		}
		state := s.readState()
		state.Metadata.Data = meta
		// Once a broker has written the checkpoint table, it may have removed records that an older snapshot lists.
		justRestored := s.table.Generation == 1 && has(dir, engine.RestoreReceipt)
		if problem := engine.ShardCount(count).CheckShard(i, state, justRestored); problem != nil {
			d.path, d.misplaced = s.dir, true
			reason := fmt.Sprintf("shard %d of %d: %v", i, count, problem)
			if err := d.line(0, "damage", fieldList{}.with("reason", reason)); err != nil {
				return err
			}
		}
	}
	return nil
}

// readState returns the partitions in a shard's checkpoint table, and the snapshots of its ledger and producers.
func (s *shard) readState() *image.State {
	state := &image.State{Producers: lastSnapshot(s.dir, "journal/*/dedup.mmdd")}
	state.Cursors.Data = lastSnapshot(s.dir, "ledger/*/cursor.mqc")
	for _, dir := range slices.Sorted(maps.Keys(s.streams)) {
		if stream := s.streams[dir]; stream.Stream.Kind == wal.Messages {
			state.Partitions = append(state.Partitions, image.Partition{
				ID: stream.Stream, First: stream.first, Newest: image.Segment{Next: stream.Next},
			})
		}
	}
	return state
}

// lastSnapshot returns the content of the matching snapshot whose name sorts last. It returns nil if there is none, or
// if it is larger than inspect.MaxSnapshot.
func lastSnapshot(dir, pattern string) (data []byte) {
	names := slices.DeleteFunc(glob(dir, pattern), func(name string) bool { return filepath.Ext(name) == ".tmp" })
	if len(names) == 0 {
		return nil
	}
	observe(filepath.Join(dir, slices.Max(names)), func(f inspect.Finding) {
		if snapshot, ok := f.(*inspect.SnapshotFound); ok {
			data = bytes.Clone(snapshot.Data)
		}
	})
	return data
}
