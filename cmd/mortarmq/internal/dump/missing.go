//go:build linux

package dump

import (
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"

	"github.com/mortarmq/mortarmq/wal"
	"github.com/mortarmq/mortarmq/wal/inspect"
)

// missing is a file that should exist, or a range of sequences that no file in a directory holds.
type missing struct {
	path   string
	what   string
	stream wal.StreamID
	extent
}

func (m *missing) fields() fieldList {
	if m.what != "" {
		return fieldList{}.with("reason", m.what+" is missing")
	}
	cause := "a log file or the snapshot that replaces it was removed"
	if m.stream.Kind == wal.Messages {
		cause = fmt.Sprintf("segment %020d.mqs was removed, or the one before it was truncated", m.first)
	}
	return stream(m.stream).with("sequence", m.first, "last_sequence", m.next-1,
		"reason", fmt.Sprintf("sequences %d to %d are missing: %s", m.first, m.next-1, cause))
}

// setAside matches the paths of data that the broker no longer uses, and that need not be complete.
var setAside = regexp.MustCompile(`(^|/)(quarantine(-[-\d]+)?|\.(deleted|abandoned)-[-\d]+)(/|$)`)

// streamDepth is how far a partition's directory is below its shard's.
const streamDepth = 3

// inventory finds what a directory tree lacks, by comparing its files with the checkpoint tables and with each other.
type inventory struct {
	// given is the tree as the user named it. root and all other paths here are absolute.
	given, root string
	// shards have their tables read before their other files, so that a running broker's files are not behind them.
	shards  map[string]*shard
	streams map[string]*streamFiles
	found   []missing
}

func newInventory(dir string) (*inventory, error) {
	root, err := filepath.Abs(dir)
	if err != nil {
		return nil, err
	}
	v := &inventory{given: dir, root: root, shards: map[string]*shard{}, streams: map[string]*streamFiles{}}
	for range streamDepth {
		root = filepath.Dir(root)
		v.addShard(root)
	}
	return v, nil
}

func (v *inventory) addShard(dir string) {
	if s := readShard(dir); s.table != nil {
		v.shards[dir] = s
	}
}

// resolve returns the absolute form of a path in the tree, and whether it has to be complete.
func (v *inventory) resolve(path string) (string, bool) {
	rel, err := filepath.Rel(v.given, path)
	return filepath.Join(v.root, rel), err == nil && !setAside.MatchString(rel)
}

// enter is called for each directory before its files.
func (v *inventory) enter(dir string) {
	if dir, ok := v.resolve(dir); ok {
		v.addShard(dir)
		v.streams[dir] = &streamFiles{}
		v.found = append(v.found, missingJournals(dir)...)
	}
}

// observer returns the function that takes a file's findings.
func (v *inventory) observer(path string) func(inspect.Finding) {
	path, _ = v.resolve(path)
	if files := v.streams[filepath.Dir(path)]; files != nil {
		return files.observer(path)
	}
	return func(inspect.Finding) {}
}

// missing returns the result, once all files have been read.
func (v *inventory) missing(ctx context.Context) []missing {
	for _, dir := range slices.Sorted(maps.Keys(v.shards)) {
		v.checkShard(ctx, v.shards[dir])
	}
	for _, dir := range slices.Sorted(maps.Keys(v.streams)) {
		if files := v.streams[dir]; files.id.Kind != 0 && !v.hasTable(dir, files.id) {
			v.add(dir, files.id, files.gaps(files.implied()))
		}
	}
	for i := range v.found {
		rel, _ := filepath.Rel(v.root, v.found[i].path) // both are absolute
		v.found[i].path = filepath.Join(v.given, rel)
	}
	return v.found
}

// hasTable reports whether a checkpoint table speaks for a stream's directory. What it does not list is in the journal.
func (v *inventory) hasTable(dir string, id wal.StreamID) bool {
	parent := dir
	for range streamDepth {
		parent = filepath.Dir(parent)
		if s := v.shards[parent]; s != nil && s.streamDir(id) == dir {
			return true
		}
	}
	return false
}

// checkShard compares a shard's streams with its table. A running broker may have trimmed, renamed or deleted files
// meanwhile, so a gap counts only if a second reading of the files, and then of the table, shows it too.
func (v *inventory) checkShard(ctx context.Context, s *shard) {
	reread := map[string]*streamFiles{}
	for dir, durable := range s.streams {
		rel, _ := filepath.Rel(v.root, dir) // both are absolute
		files := v.streams[dir]
		if filepath.IsLocal(rel) && (files == nil || files.gaps(durable.wanted(files)) != nil) {
			reread[dir] = readStream(ctx, dir)
		}
	}
	if len(reread) == 0 {
		return
	}
	now := readShard(s.dir)
	for _, dir := range slices.Sorted(maps.Keys(reread)) {
		if durable, listed := now.streams[dir]; listed {
			want := durable.wanted(reread[dir])
			want.next = min(want.next, s.streams[dir].Next)
			v.add(dir, durable.Stream, reread[dir].gaps(want))
		}
	}
}

func (v *inventory) add(dir string, id wal.StreamID, gaps []extent) {
	for _, gap := range gaps {
		v.found = append(v.found, missing{path: dir, stream: id, extent: gap})
	}
}

func readStream(ctx context.Context, dir string) *streamFiles {
	files := &streamFiles{}
	for _, name := range glob(dir, "*") {
		if path := filepath.Join(dir, name); ctx.Err() == nil {
			observe(path, files.observer(path))
		}
	}
	return files
}
