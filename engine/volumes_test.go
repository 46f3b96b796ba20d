package engine_test

import (
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/internal/volume"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

func threeShards(dir string) engine.Options {
	o := enginetest.SmallOptions(dir)
	o.Shards, o.JournalFileBytes = 3, engine.MinJournalFileBytes
	return o
}

// publishRound starts the broker, publishes message n to a partition of each shard, and stops it.
func publishRound(t *testing.T, o engine.Options, n uint64) {
	t.Helper()
	e := enginetest.MustOpen(t, o)
	topic := enginetest.NewPeer(t, e).Declare("orders", 3).TopicID
	for partition := range uint16(3) {
		publishTo(t, e, topic, partition, n)
	}
	enginetest.MustClose(t, e)
}

func opener(t *testing.T, o engine.Options) func() error {
	return func() error {
		e, err := engine.Open(o)
		if err == nil {
			enginetest.MustClose(t, e)
		}
		return err
	}
}

func TestVolumes_ExchangedOrMissingDirectoriesAreRefused(t *testing.T) {
	t.Parallel()
	o := threeShards(t.TempDir())
	publishRound(t, o, 1)
	for round, stamped := range []bool{true, false} {
		if !stamped {
			enginetest.RemoveStamps(t, o.DataDir)
		}
		for i := range 3 {
			a, b, empty := volume.Dir(o.DataDir, i), volume.Dir(o.DataDir, (i+1)%3), t.TempDir()
			enginetest.ExchangeShardDirs(t, a, b)
			enginetest.WantRefusal(t, o.DataDir, opener(t, o), a, b)
			enginetest.ExchangeShardDirs(t, a, b)

			enginetest.ExchangeShardDirs(t, a, empty)
			enginetest.WantRefusal(t, o.DataDir, opener(t, o), a, o.DataDir)
			enginetest.ExchangeShardDirs(t, a, empty)
		}
		publishRound(t, o, uint64(2+round))
	}
}

func TestVolumes_OldAndForeignDirectoriesAreRefused(t *testing.T) {
	t.Parallel()
	o, foreign, fork := threeShards(t.TempDir()), threeShards(t.TempDir()), threeShards(t.TempDir())
	released, old := t.TempDir(), t.TempDir()
	publishRound(t, foreign, 1)
	publishRound(t, o, 1)
	enginetest.RemoveStamps(t, o.DataDir)
	enginetest.CopyTree(t, o.DataDir, released)
	publishRound(t, o, 2)
	enginetest.CopyTree(t, o.DataDir, old)
	enginetest.CopyTree(t, o.DataDir, fork.DataDir)
	publishRound(t, o, 3)
	publishRound(t, fork, 3) // a whole copy works
	for _, other := range []string{released, old, fork.DataDir, foreign.DataDir} {
		for i := range 3 {
			ours, theirs := volume.Dir(o.DataDir, i), volume.Dir(other, i)
			enginetest.ExchangeShardDirs(t, ours, theirs)
			enginetest.WantRefusal(t, o.DataDir, opener(t, o), o.DataDir, volume.Dir(o.DataDir, max(i, 1)))
			enginetest.ExchangeShardDirs(t, ours, theirs)
		}
	}
	publishRound(t, o, 4)
}

func TestVolumes_OneDeviceAtTwoDirectoriesIsRefusedAtTheFirstStart(t *testing.T) {
	t.Parallel()
	o, device := threeShards(t.TempDir()), t.TempDir()
	a, b := volume.Dir(o.DataDir, 1), volume.Dir(o.DataDir, 2)
	enginetest.MustSucceed(t, os.Symlink(device, a), os.Symlink(device, b))
	enginetest.WantRefusal(t, o.DataDir, opener(t, o), a, b)
}

func TestVolumes_ALostDeviceIsRefusedWhenItReturns(t *testing.T) {
	t.Parallel()
	o, device := threeShards(t.TempDir()), t.TempDir()
	publishRound(t, o, 1)
	dir := volume.Dir(o.DataDir, 2)
	enginetest.ExchangeShardDirs(t, dir, device)
	enginetest.MustSucceed(t, os.WriteFile(filepath.Join(dir, "lost"), nil, 0o600), opener(t, o)(), opener(t, o)())
	enginetest.ExchangeShardDirs(t, dir, device)
	enginetest.WantRefusal(t, o.DataDir, opener(t, o), dir, o.DataDir)
}

func TestVolumes_AnInterruptedFirstStartIsContinued(t *testing.T) {
	t.Parallel()
	o := threeShards(t.TempDir())
	obstacle := volume.Dir(o.DataDir, 2)
	enginetest.MustSucceed(t, os.WriteFile(obstacle, nil, 0o600))
	if err := opener(t, o)(); err == nil || len(o.GlobDataFiles("journal/1/*.mmj")) == 0 {
		t.Fatalf("the start did not fail at the last shard: %v", err)
	}
	enginetest.RemoveAll(t, obstacle)
	publishRound(t, o, 1)
}

// stampedDisk is a simulated disk on which only the stamping of a start runs.
type stampedDisk struct {
	*simdisk.Disk
	t   *testing.T
	log *enginetest.LogLines
}

func (d stampedDisk) on(disk *simdisk.Disk) stampedDisk { return stampedDisk{disk, d.t, d.log} }

// create durably creates an empty file and its directories.
func (d stampedDisk) create(path string) {
	disk := simDevice{d.NewQueue()}
	fsys := engine.NewDeviceFS(disk)
	enginetest.MustSucceed(d.t, fsys.Mkdir(filepath.Dir(path)))
	_, err := engine.RunDiskOpAndWait(disk, ring.Op{Kind: ring.Open, Path: path, Flags: ring.Create})
	enginetest.MustSucceed(d.t, err)
	for range strings.Count(path, "/") {
		path = filepath.Dir(path)
		enginetest.MustSucceed(d.t, fsys.SyncDir(path))
	}
}

func (d stampedDisk) start(seed uint64) error {
	o := &engine.Options{DataDir: "/data", Stepped: true, Seed: seed}
	log := slog.New(slog.NewTextHandler(d.log, nil))
	return engine.CheckRecoverAndStamp(o, log, simDevice{d.NewQueue()}, 2, func() error {
		for i := range 2 {
			for _, file := range []string{"%s/ledger/%d/delivery.mql", "%s/journal/%d/mark"} {
				// Flushing only for new files leaves it to the stamping to flush what it relies on.
				if path := fmt.Sprintf(file, volume.Dir("/data", i), i); !slices.Contains(d.Worst().Paths(), path) {
					d.create(path)
				}
			}
		}
		return nil
	})
}

// interruptions starts the broker, and returns what the interruption would have left at each step.
func (d stampedDisk) interruptions(seed uint64, cut func(*simdisk.Disk) *simdisk.Disk) (left []*simdisk.Disk) {
	d.t.Helper()
	d = d.on(d.Clone())
	d.OnStep(func(op *ring.Op) {
		if op.Kind != ring.ReadDir && op.Kind != ring.Close {
			left = append(left, cut(d.Disk))
		}
	})
	enginetest.MustSucceed(d.t, d.start(seed))
	return left
}

func TestVolumes_NoInterruptionCausesARefusal(t *testing.T) {
	t.Parallel()
	rng := rand.New(rand.NewPCG(1, 1))
	fresh := stampedDisk{simdisk.New(simdisk.Options{}), t, &enginetest.LogLines{}}
	stamped := fresh.on(fresh.Clone())
	enginetest.MustSucceed(t, stamped.start(1))
	lost := fresh.on(stamped.Clone())
	lost.RemoveAll("/data/shard-1")
	lost.create("/data/shard-1/lost")
	kill, worstCut := (*simdisk.Disk).Clone, (*simdisk.Disk).Worst
	anyCut := func(d *simdisk.Disk) *simdisk.Disk { return d.Crash(simdisk.RandomFates(rng)) }
	starts := 0
	for _, d := range []stampedDisk{fresh, stamped, lost} {
		left := d.interruptions(2, anyCut)
		// A power cut during the next start can still take back what a killed process has left in the cache.
		for _, killed := range d.interruptions(3, kill) {
			left = append(left, d.on(killed).interruptions(4, worstCut)...)
		}
		for _, disk := range left {
			enginetest.MustSucceed(t, d.on(disk).start(5))
			starts++
		}
	}
	if starts < 1000 {
		t.Errorf("only %d starts", starts)
	}
}

func TestVolumes_AFullDiskDoesNotPreventAStart(t *testing.T) {
	t.Parallel()
	d := stampedDisk{simdisk.New(simdisk.Options{}), t, &enginetest.LogLines{}}
	d.create("/data/filler")
	d.WriteFile("/data/filler", make([]byte, ring.BlockSize))
	d.SetCapacity(d.Used())
	enginetest.MustSucceed(t, d.start(1), d.start(2))
	if d.log.Has("storage.stamps_not_renewed") {
		t.Fatal("stamps need a data block")
	}
	for step := range 8 { // two renames in each of four directories
		full := stampedDisk{d.Clone(), t, &enginetest.LogLines{}}
		full.Inject(simdisk.Fault{Kind: ring.Rename, Skip: step, Err: syscall.ENOSPC})
		enginetest.MustSucceed(t, full.start(3), full.start(4), full.on(full.Worst()).start(5))
		if !full.log.Has("storage.stamps_not_renewed") {
			t.Errorf("step %d: no warning", step)
		}
	}
}
