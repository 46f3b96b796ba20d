package engine

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/internal/volume"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

func threeShards(dir string) Options {
	o := testOptions(dir)
	o.Shards, o.JournalFileBytes = 3, minJournalFileBytes
	return o
}

// publishRound starts the broker, publishes message n to a partition of each shard, and stops it.
func publishRound(t *testing.T, o Options, n uint64) {
	t.Helper()
	e := mustOpen(t, o)
	topic := newPeer(t, e).declare("orders", 3).TopicID
	for partition := range uint16(3) {
		publishTo(t, e, topic, partition, n)
	}
	mustClose(t, e)
}

func mustSucceed(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// exchange swaps two shard directories. A root leaves its other shards where they are.
func exchange(t *testing.T, a, b string) {
	t.Helper()
	moveEntries := func(from, to string) {
		entries, err := os.ReadDir(from)
		mustSucceed(t, err)
		for _, e := range entries {
			if _, isShard := volume.ParseDir(e.Name()); !isShard {
				mustSucceed(t, os.Rename(filepath.Join(from, e.Name()), filepath.Join(to, e.Name())))
			}
		}
	}
	aside := t.TempDir()
	moveEntries(a, aside)
	moveEntries(b, a)
	moveEntries(aside, b)
}

// removeStamps leaves a data directory as a release up to 0.4.0 writes it.
func removeStamps(t *testing.T, dir string) {
	t.Helper()
	removeAll(t, (&Options{DataDir: dir}).globDataFiles("volume-*", "journal/*/volume-*")...)
}

func fingerprints(t *testing.T, dir string) map[string]string {
	t.Helper()
	files := map[string]string{}
	mustSucceed(t, filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := e.Info()
		if err != nil {
			return err
		}
		b, _ := os.ReadFile(path) // a directory has none
		files[path] = fmt.Sprint(info.ModTime(), sha256.Sum256(b))
		return nil
	}))
	return files
}

// wantRefusal checks that open fails, names the directories, and changes nothing below dir.
func wantRefusal(t *testing.T, dir string, open func() error, named ...string) {
	t.Helper()
	before := fingerprints(t, dir)
	err := open()
	if !errors.Is(err, volume.ErrMismatch) {
		t.Fatalf("%v: got %v", named, err)
	}
	words := strings.NewReplacer(":", " ", ";", " ").Replace(err.Error())
	for _, name := range named {
		if !strings.Contains(words, " "+name+" ") {
			t.Errorf("%s is not named: %v", name, err)
		}
	}
	if !maps.Equal(before, fingerprints(t, dir)) {
		t.Fatalf("files have changed: %v", err)
	}
}

func opener(t *testing.T, o Options) func() error {
	return func() error {
		e, err := Open(o)
		if err == nil {
			mustClose(t, e)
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
			removeStamps(t, o.DataDir)
		}
		for i := range 3 {
			a, b, empty := volume.Dir(o.DataDir, i), volume.Dir(o.DataDir, (i+1)%3), t.TempDir()
			exchange(t, a, b)
			wantRefusal(t, o.DataDir, opener(t, o), a, b)
			exchange(t, a, b)

			exchange(t, a, empty)
			wantRefusal(t, o.DataDir, opener(t, o), a, o.DataDir)
			exchange(t, a, empty)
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
	removeStamps(t, o.DataDir)
	copyTree(t, o.DataDir, released)
	publishRound(t, o, 2)
	copyTree(t, o.DataDir, old)
	copyTree(t, o.DataDir, fork.DataDir)
	publishRound(t, o, 3)
	publishRound(t, fork, 3) // a whole copy works
	for _, other := range []string{released, old, fork.DataDir, foreign.DataDir} {
		for i := range 3 {
			ours, theirs := volume.Dir(o.DataDir, i), volume.Dir(other, i)
			exchange(t, ours, theirs)
			wantRefusal(t, o.DataDir, opener(t, o), o.DataDir, volume.Dir(o.DataDir, max(i, 1)))
			exchange(t, ours, theirs)
		}
	}
	publishRound(t, o, 4)
}

// The dump command of release 0.4.0 reports every other kind of unknown file as damage.
func TestVolumes_StampsAreOfAnUnknownFormat(t *testing.T) {
	t.Parallel()
	o := threeShards(t.TempDir())
	mustSucceed(t, opener(t, o)())
	stamps := o.globDataFiles("volume-*", "journal/*/volume-*")
	if len(stamps) != 6 {
		t.Fatalf("stamps: %v", stamps)
	}
	for _, path := range stamps {
		err := wal.Inspect(path, func(f wal.Finding) error { return f.(*wal.Damage).Err })
		if !errors.Is(err, wal.ErrUnknownFormat) {
			t.Error(err)
		}
	}
}

func TestVolumes_OneDeviceAtTwoDirectoriesIsRefusedAtTheFirstStart(t *testing.T) {
	t.Parallel()
	o, device := threeShards(t.TempDir()), t.TempDir()
	a, b := volume.Dir(o.DataDir, 1), volume.Dir(o.DataDir, 2)
	mustSucceed(t, os.Symlink(device, a), os.Symlink(device, b))
	wantRefusal(t, o.DataDir, opener(t, o), a, b)
}

func TestVolumes_ALostDeviceIsRefusedWhenItReturns(t *testing.T) {
	t.Parallel()
	o, device := threeShards(t.TempDir()), t.TempDir()
	publishRound(t, o, 1)
	dir := volume.Dir(o.DataDir, 2)
	exchange(t, dir, device)
	mustSucceed(t, os.WriteFile(filepath.Join(dir, "lost"), nil, 0o600), opener(t, o)(), opener(t, o)())
	exchange(t, dir, device)
	wantRefusal(t, o.DataDir, opener(t, o), dir, o.DataDir)
}

func TestVolumes_AnInterruptedFirstStartIsContinued(t *testing.T) {
	t.Parallel()
	o := threeShards(t.TempDir())
	obstacle := volume.Dir(o.DataDir, 2)
	mustSucceed(t, os.WriteFile(obstacle, nil, 0o600))
	if err := opener(t, o)(); err == nil || len(o.globDataFiles("journal/1/*.mmj")) == 0 {
		t.Fatalf("the start did not fail at the last shard: %v", err)
	}
	removeAll(t, obstacle)
	publishRound(t, o, 1)
}

func TestVolumes_ANodeRefusesWrongDirectoriesAndResyncsAMissingOne(t *testing.T) {
	t.Parallel()
	c := newTrio(t, func(o *NodeOptions) { o.Engine.Shards, o.Engine.JournalFileBytes = 2, minJournalFileBytes })
	c.commitAll(c.declare("orders", 1).TopicID, 1, 20, 100)
	for id := range c.dirs {
		c.awaitInSync("before", id)
	}
	c.stop(2)
	c.stop(3)
	root, device := c.dirs[3], t.TempDir()
	shard := volume.Dir(root, 1)
	refused := func(a, b string) {
		t.Helper()
		exchange(t, a, b)
		wantRefusal(t, root, func() error { _, err := c.open(3); return err }, root, shard)
		exchange(t, a, b)
	}
	refused(root, shard)
	refused(root, device)
	refused(root, c.dirs[2])
	refused(shard, volume.Dir(c.dirs[2], 1))

	exchange(t, shard, device)
	c.start(2)
	c.start(3)
	c.waitStanding(3, replica.Voter)
	c.awaitInSync("after the resync", 3)
	c.stop(3)
	refused(shard, device)
}

// stampedDisk is a simulated disk on which only the stamping of a start runs.
type stampedDisk struct {
	*simdisk.Disk
	t   *testing.T
	log *logLines
}

func (d stampedDisk) on(disk *simdisk.Disk) stampedDisk { return stampedDisk{disk, d.t, d.log} }

// create durably creates an empty file and its directories.
func (d stampedDisk) create(path string) {
	fsys := deviceFS{disk: simDevice{d.NewQueue()}}
	mustSucceed(d.t, fsys.Mkdir(filepath.Dir(path)), fsys.runDiskOp(ring.Op{Kind: ring.Open, Path: path, Flags: ring.Create}))
	for range strings.Count(path, "/") {
		path = filepath.Dir(path)
		mustSucceed(d.t, fsys.SyncDir(path))
	}
}

func (d stampedDisk) start(seed uint64) error {
	o := &Options{DataDir: "/data", Stepped: true, Seed: seed}
	v := shardDirChecker{opts: o, log: slog.New(slog.NewTextHandler(d.log, nil)), disk: simDevice{d.NewQueue()}}
	return v.checkRecoverAndStamp(2, func() error {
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
	mustSucceed(d.t, d.start(seed))
	return left
}

func TestVolumes_NoInterruptionCausesARefusal(t *testing.T) {
	t.Parallel()
	rng := rand.New(rand.NewPCG(1, 1))
	fresh := stampedDisk{simdisk.New(simdisk.Options{}), t, &logLines{}}
	stamped := fresh.on(fresh.Clone())
	mustSucceed(t, stamped.start(1))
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
			mustSucceed(t, d.on(disk).start(5))
			starts++
		}
	}
	if starts < 1000 {
		t.Errorf("only %d starts", starts)
	}
}

func TestVolumes_AFullDiskDoesNotPreventAStart(t *testing.T) {
	t.Parallel()
	d := stampedDisk{simdisk.New(simdisk.Options{}), t, &logLines{}}
	d.create("/data/filler")
	d.WriteFile("/data/filler", make([]byte, ring.BlockSize))
	d.SetCapacity(d.Used())
	mustSucceed(t, d.start(1), d.start(2))
	if d.log.has("storage.stamps_not_renewed") {
		t.Fatal("stamps need a data block")
	}
	for step := range 8 { // two renames in each of four directories
		full := stampedDisk{d.Clone(), t, &logLines{}}
		full.Inject(simdisk.Fault{Kind: ring.Rename, Skip: step, Err: syscall.ENOSPC})
		mustSucceed(t, full.start(3), full.start(4), full.on(full.Worst()).start(5))
		if !full.log.has("storage.stamps_not_renewed") {
			t.Errorf("step %d: no warning", step)
		}
	}
}
