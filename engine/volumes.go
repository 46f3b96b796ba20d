package engine

import (
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"path/filepath"
	"runtime"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/volume"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal"
	"github.com/mortarmq/mortarmq/wal/inspect"
)

// shardDirChecker verifies at startup that the shard directories belong together, and renews the stamp files that
// identify them; see package volume.
type shardDirChecker struct {
	opts *Options
	log  *slog.Logger
	disk Device
	// hasPeers is set if the broker has peers from which it can copy the data of a lost directory.
	hasPeers bool
}

// withShardDirChecker runs f with a shardDirChecker that has a newly opened Device, and closes the device afterwards.
func (e *Engine) withShardDirChecker(f func(shardDirChecker) error) error {
	runtime.LockOSThread() // a ring belongs to one thread
	defer runtime.UnlockOSThread()
	d, err := e.openDevice()
	if err != nil {
		return err
	}
	c := e.opts.member
	return errors.Join(f(shardDirChecker{&e.opts, e.log, d, c != nil && !c.Alone()}), d.Close())
}

func (v shardDirChecker) readStampFiles(shards int) (*volume.Set, error) {
	return volume.Read(deviceFS{v.disk, v.opts.Heap, v.opts.Stepped}, v.opts.DataDir, shards)
}

func (v shardDirChecker) readCheckedStampFiles(shards int) (*volume.Set, error) {
	set, err := v.readStampFiles(shards)
	if err != nil {
		return nil, err
	}
	return set, set.Check(volume.Policy{Resyncs: v.hasPeers, Served: v.firstShardHasRecords})
}

// check returns an error if the shard directories do not belong together. It writes nothing. The parameter shards is
// the number of shards, or 0 if that is not known yet.
func (v shardDirChecker) check(shards int) error {
	_, err := v.readCheckedStampFiles(shards)
	return err
}

// checkRecoverAndStamp checks the directories, runs recovery, and then renews the stamp files that identify the
// directories.
func (v shardDirChecker) checkRecoverAndStamp(shards int, recovery func() error) error {
	set, err := v.readCheckedStampFiles(shards)
	if err != nil {
		return err
	}
	for _, dir := range set.Unused() {
		v.log.Warn("a shard directory is not used, because the number of shards cannot change in place; "+
			"see docs/operating/add-shards.md",
			logevent.ShardDirectoryUnused.Attr(), "dir", dir, "shards", shards)
	}
	adopted, err := set.Adopt()
	if err != nil {
		return fmt.Errorf("stamping a new shard directory: %w", err)
	}
	for _, dir := range adopted {
		v.log.Warn("a shard's directory has no data; if a device belongs there, check that it is mounted",
			logevent.ShardDirectoryBlank.Attr(), "dir", dir)
	}
	if err := recovery(); err != nil {
		return err
	}
	switch err := set.Renew(v.randomSource()); {
	case wal.NoSpace(err): // consumers must be able to drain a full disk
		v.log.Warn("the disk is too full to stamp the shard directories", logevent.StampsNotRenewed.Attr(), "err", err)
	case err != nil:
		return fmt.Errorf("stamping the shard directories: %w", err)
	}
	return nil
}

func (v shardDirChecker) randomSource() func() uint64 {
	if v.opts.Stepped {
		return rand.New(rand.NewPCG(v.opts.Seed, 0)).Uint64
	}
	return rand.Uint64
}

// firstShardHasRecords reports whether the first shard has stored any record or snapshot. If it has, all shards have
// been opened before, because the broker stores nothing until then.
func (v shardDirChecker) firstShardHasRecords() bool {
	errFound := errors.New("found")
	for _, path := range v.opts.globDataFiles(filepath.Join("metadata", "mm*"), "journal/0/*.mmj") {
		err := inspect.File(path, func(f inspect.Finding) error {
			switch f.(type) {
			case *inspect.RecordFound, *inspect.SnapshotFound:
				return errFound
			}
			return nil
		})
		if err != nil { // an unreadable file may have records too
			return true
		}
	}
	return false
}

// deviceFS implements volume.FS with a device, so that a simulation can cut the power at any step.
type deviceFS struct {
	disk      Device
	heap      *ring.Heap
	simulated bool
}

func (f deviceFS) List(dir string) ([]string, error) {
	op, err := runDiskOpAndWait(f.disk, ring.Op{Kind: ring.ReadDir, Path: dir})
	return op.Names, err
}

func (f deviceFS) Same(a, b string) bool { return !f.simulated && volume.OS{}.Same(a, b) }

func (f deviceFS) Older(a, b string) bool { return !f.simulated && volume.OS{}.Older(a, b) }

func (f deviceFS) Create(path string) error {
	op, err := runDiskOpAndWait(f.disk, ring.Op{Kind: ring.Open, Path: path, Flags: ring.Create})
	if err != nil {
		return err
	}
	if err = f.writeStampContent(op.FD); wal.NoSpace(err) {
		err = nil // a stamp is identified by its name, so its content is optional
	}
	return errors.Join(err, f.runDiskOp(ring.Op{Kind: ring.Close, FD: op.FD}))
}

// stampPoolBytes is the memory for writing a stamp file.
const stampPoolBytes = 1 << 20

func (f deviceFS) writeStampContent(fd int) error {
	pool := ring.NewPoolFrom(f.heap, stampPoolBytes)
	defer pool.Retire()
	slab := pool.Get(ring.BlockSize)
	if slab == nil {
		return wal.ErrNoMemory
	}
	defer slab.Release()
	n := copy(slab.Bytes(), volume.Note)
	return f.runDiskOp(ring.Op{Kind: ring.WriteSync, FD: fd, Buf: slab.Bytes()[:n]})
}

func (f deviceFS) Rename(from, to string) error {
	return f.runDiskOp(ring.Op{Kind: ring.Rename, Path: from, Path2: to})
}

func (f deviceFS) Mkdir(dir string) error { return f.runDiskOp(ring.Op{Kind: ring.Mkdir, Path: dir}) }
func (f deviceFS) Remove(path string) error {
	return f.runDiskOp(ring.Op{Kind: ring.Remove, Path: path})
}
func (f deviceFS) SyncDir(dir string) error {
	return f.runDiskOp(ring.Op{Kind: ring.SyncDir, Path: dir})
}

func (f deviceFS) runDiskOp(op ring.Op) error {
	_, err := runDiskOpAndWait(f.disk, op)
	return err
}
