package restore

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/wal"
	"github.com/mortarmq/mortarmq/wal/image"
)

const (
	mib        = 1 << 20
	blockBytes = 4096
	// An index is less than 1/indexDivisor of its segment.
	indexDivisor = 1000
	// reserveBytes is the free space below which a broker refuses publishes.
	reserveBytes = 64 * mib
)

// ShardPlan says what a restore puts on one shard.
type ShardPlan struct {
	Dir string
	// Partitions includes the empty ones and the broker's own.
	Partitions int
	// Bytes is the estimated size of the shard's files, with its journal. FreeBytes is that of Dir's file system.
	Bytes, FreeBytes int64
}

// spacePlan compares the size of a restored directory with the free space of its file systems.
type spacePlan struct {
	shards      []ShardPlan
	fileSystems []*fileSystem
}

// fileSystem is what all shards together need of one file system.
type fileSystem struct {
	device uint64
	// dir is an existing directory on it.
	dir string
	// neededBytes does not count the files of an earlier run, which are either kept or replaced.
	freeBytes, neededBytes int64
}

// planSpace estimates the space that the restore needs. It changes nothing.
func (r *restorer) planSpace(states []image.State) (*spacePlan, error) {
	plan := &spacePlan{shards: make([]ShardPlan, len(states))}
	meta, err := metadata.DecodeSnapshot(states[0].Metadata.Data)
	if err != nil {
		return nil, err
	}
	for _, t := range meta.Topics() {
		for number := range t.Partitions {
			plan.shards[r.shards.ShardOf(t.ID, number)].Partitions++
		}
	}
	for _, p := range r.partitions {
		plan.shards[p.shard].Bytes += blockBytes // its directory
		for _, f := range p.source.Files {
			plan.shards[p.shard].Bytes += wholeBlocks(f.Size) + wholeBlocks(f.Size/indexDivisor+1)
		}
	}
	for i := range states {
		if err := plan.addShard(i, r.dir.Shard(i).Dir, &states[i]); err != nil {
			return nil, fmt.Errorf("checking the free space of shard %d: %w", i, err)
		}
	}
	return plan, nil
}

func wholeBlocks(size int64) int64 { return (size + blockBytes - 1) / blockBytes * blockBytes }

// addShard completes the plan of a shard whose segments have been counted.
func (p *spacePlan) addShard(i int, dir string, state *image.State) error {
	s := &p.shards[i]
	s.Dir = dir
	s.Bytes += int64(len(state.Metadata.Data) + len(state.Cursors.Data))
	home, err := p.fileSystemOf(dir)
	if err != nil {
		return err
	}
	s.FreeBytes = home.freeBytes
	home.neededBytes += s.Bytes
	for _, name := range []string{"topics", "ledger", "metadata"} {
		home.neededBytes -= usedBytes(filepath.Join(dir, name))
	}

	journalDir := filepath.Join(dir, "journal", strconv.Itoa(i)) // it may be on a device of its own
	journalBytes := wal.DefaultMinFiles*cmp.Or(state.JournalFileBytes, wal.DefaultFileBytes) + int64(len(state.Producers))
	journalHome, err := p.fileSystemOf(journalDir)
	if err != nil {
		return err
	}
	journalHome.neededBytes += max(journalBytes-usedBytes(journalDir), 0)
	s.Bytes += journalBytes
	return nil
}

// fileSystemOf returns the file system on which dir is, or would be created.
func (p *spacePlan) fileSystemOf(dir string) (*fileSystem, error) {
	var info unix.Stat_t
	switch err := unix.Stat(dir, &info); {
	case errors.Is(err, fs.ErrNotExist) && filepath.Dir(dir) != dir:
		return p.fileSystemOf(filepath.Dir(dir))
	case err != nil:
		return nil, &fs.PathError{Op: "stat", Path: dir, Err: err}
	}
	for _, known := range p.fileSystems {
		if known.device == info.Dev {
			return known, nil
		}
	}
	var space unix.Statfs_t
	if err := unix.Statfs(dir, &space); err != nil {
		return nil, &fs.PathError{Op: "statfs", Path: dir, Err: err}
	}
	found := &fileSystem{
		device: info.Dev, dir: dir, freeBytes: int64(space.Bavail) * space.Bsize, neededBytes: reserveBytes,
	}
	p.fileSystems = append(p.fileSystems, found)
	return found, nil
}

// usedBytes returns the size of what is below dir. What cannot be read counts as missing.
func usedBytes(dir string) (n int64) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if e.IsDir() {
			n += blockBytes + usedBytes(filepath.Join(dir, e.Name()))
		} else if info, err := e.Info(); err == nil {
			n += wholeBlocks(info.Size())
		}
	}
	return n
}

// check refuses a plan that a file system cannot hold.
func (p *spacePlan) check() error {
	for _, f := range p.fileSystems {
		if f.neededBytes > f.freeBytes {
			return fmt.Errorf("the file system of %q has %d MiB free, but needs %d MiB for the restore and the "+
				"broker's reserve: free some space or mount a larger device; --dry-run lists each shard's size",
				f.dir, f.freeBytes/mib, (f.neededBytes+mib-1)/mib)
		}
	}
	return nil
}
