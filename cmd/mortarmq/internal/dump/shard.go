//go:build linux

package dump

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"

	"github.com/mortarmq/mortarmq/wal"
	"github.com/mortarmq/mortarmq/wal/inspect"
)

const (
	tableName = "partitions.mmck"
	// maxShards bounds the count that is taken from a layout file.
	maxShards = 1024
)

// shard is a shard's directory and what its checkpoint table says is durable there.
type shard struct {
	dir string
	// table is nil if there is no readable one.
	table *inspect.TableFound
	// streams are the table's rows, by directory.
	streams map[string]durableStream
}

type durableStream struct {
	inspect.TableRow
	first wal.Sequence
}

func readShard(dir string) *shard {
	s := &shard{dir: dir, streams: map[string]durableStream{}}
	for _, name := range glob(dir, "journal/*/"+tableName) {
		observe(filepath.Join(dir, name), func(f inspect.Finding) {
			if t, ok := f.(*inspect.TableFound); ok && t.Current {
				s.table = t
			}
		})
	}
	if s.table == nil {
		return s
	}
	firsts := map[wal.StreamID]wal.Sequence{}
	for _, b := range s.table.Begins {
		firsts[b.Stream] = b.First
	}
	deleted := map[uint16]bool{} // a topic's directory is renamed before it leaves the table
	for _, name := range glob(dir, "topics/.deleted-*") {
		var topic uint16
		if _, err := fmt.Sscanf(name, "topics/.deleted-%d-", &topic); err == nil {
			deleted[topic] = true
		}
	}
	for _, r := range s.table.Rows {
		if r.Stream.Kind != wal.Messages || !deleted[r.Stream.Topic] {
			s.streams[s.streamDir(r.Stream)] = durableStream{r, max(firsts[r.Stream], 1)}
		}
	}
	return s
}

func (s *shard) streamDir(id wal.StreamID) string {
	switch id.Kind {
	case wal.Ledger:
		return filepath.Join(s.dir, "ledger", strconv.Itoa(s.table.Journal))
	case wal.Metadata:
		return filepath.Join(s.dir, "metadata")
	case wal.Messages, wal.Replica:
	}
	return filepath.Join(s.dir, "topics", strconv.Itoa(int(id.Topic)), strconv.Itoa(int(id.Partition)))
}

// wanted returns the sequences that the stream's files must hold. A snapshot replaces all but a log's newest file.
func (d durableStream) wanted(files *streamFiles) extent {
	if d.Stream.Kind == wal.Messages {
		return extent{d.first, d.Next}
	}
	return extent{min(files.snapshot+1, d.Base), d.Next}
}

// journalCount returns how many journals a data directory must have. That is 0 for any other directory, and for a node
// that has yet to receive its data.
func journalCount(dir string) (n int) {
	if has(dir, "journal/*/*.mmj") && has(dir, "metadata") {
		n = 1
	}
	var layout struct{ Journals int }
	if path := filepath.Join(dir, "layout.json"); isFile(path) {
		if b, err := os.ReadFile(path); err == nil && json.Unmarshal(b, &layout) == nil {
			n = layout.Journals
		}
	}
	observe(filepath.Join(dir, wal.ReplicaStateName), func(f inspect.Finding) {
		if r, ok := f.(*inspect.ReplicaFound); ok {
			if n = int(r.State.Logs); r.State.Forming || r.State.Learner {
				n = 0
			}
		}
	})
	return min(n, maxShards)
}

// missingJournals returns what the journals of a data directory lack, other than rounds.
func missingJournals(dataDir string) (list []missing) {
	for i := range journalCount(dataDir) {
		shardDir := dataDir
		if i > 0 {
			shardDir = filepath.Join(dataDir, fmt.Sprintf("shard-%d", i))
		}
		dir := filepath.Join(shardDir, "journal", strconv.Itoa(i))
		if !has(dir, "*.mmj") {
			list = append(list, missing{path: dir, what: fmt.Sprintf("the journal of shard %d", i)})
			continue
		}
		require := func(needed bool, dir, name, what string) {
			if needed && !has(dir, name) {
				list = append(list, missing{path: filepath.Join(dir, name), what: what})
			}
		}
		t := readShard(shardDir).table
		// A partition gets a checkpoint of its own only after the first table.
		require(t == nil && has(shardDir, "topics/*/*/checkpoint.mqc"), dir, tableName, "the checkpoint table")
		require(t != nil, dir, "mark", "the journal's mark")
		require(t != nil && t.Round > 0, dir, "dedup.mmdd", "the deduplication snapshot")
		require(t != nil && i == 0 && t.Log.Index > 0, dataDir, wal.ReplicaStateName, "the node's identity")
		require(t != nil && i == 0 && !has(dataDir, wal.ReplicaStateName) && t.Log.Index == 0,
			dataDir, "layout.json", "the data directory's layout")
	}
	return list
}

// observe inspects a file without printing it.
func observe(path string, see func(inspect.Finding)) {
	if !isFile(path) { // opening a pipe would block
		return
	}
	if err := inspect.File(path, func(f inspect.Finding) error { see(f); return nil }); err != nil {
		see(&inspect.Damage{Err: err})
	}
}

func isFile(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode().IsRegular()
}

func glob(dir, pattern string) []string {
	names, _ := fs.Glob(os.DirFS(dir), pattern) // fails only for a malformed pattern
	return names
}

func has(dir, pattern string) bool { return len(glob(dir, pattern)) > 0 }
