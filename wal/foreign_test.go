package wal

import (
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/internal/format"
	"github.com/mortarmq/mortarmq/wal/internal/waltest"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

// below returns the paths of files below a directory.
func (n *node) below(dir string) (paths []string) {
	for _, p := range n.d.Paths() {
		if strings.HasPrefix(p, dir+"/") && n.d.ReadFile(p) != nil {
			paths = append(paths, p)
		}
	}
	return paths
}

// run performs an operation directly on the disk.
func (n *node) run(op ring.Op) *ring.Op {
	n.t.Helper()
	done, err := diskio.NewBlocking(n.d).Run(op)
	if err != nil {
		n.t.Fatal(err)
	}
	return done
}

// create makes a file.
func (n *node) create(path string) {
	n.t.Helper()
	n.run(ring.Op{Kind: ring.Close, FD: n.run(ring.Op{Kind: ring.Open, Path: path, Flags: ring.Create}).FD})
	n.d.WriteFile(path, []byte("mine"))
}

func TestStore_DropTopicRemovesWhatCannotBeMoved(t *testing.T) {
	o := smallStore(waltest.Pool(t))
	for _, errno := range []unix.Errno{unix.EXDEV, unix.EBUSY} {
		n := openNode(t, simdisk.New(simdisk.Options{}), o)
		n.publish(2000, p0, p1, p2)
		n.sweep()
		dir := format.TopicDir(testDataDir, p0.Topic)
		n.d.Inject(simdisk.Fault{Kind: ring.Rename, Path: dir, Err: errno})
		n.drop(p0.Topic)
		n.sweep()
		n.publish(2000, p2)
		n.sweep()
		if left := n.below(dir); len(left) > 0 {
			t.Errorf("%v: still there are %v", errno, left)
		}
		n.check()
		n.close()
	}
}

func TestStore_DropTopicLeavesForeignDirectories(t *testing.T) {
	o := smallStore(waltest.Pool(t))
	n := openNode(t, simdisk.New(simdisk.Options{}), o)
	n.publish(2000, p0, p1, p2)
	n.sweep()
	n.run(ring.Op{Kind: ring.Mkdir, Path: format.TopicDir(testDataDir, p0.Topic) + "/0/save"})
	n.create(format.TopicDir(testDataDir, p0.Topic) + "/0/save/notes.txt")
	n.drop(p0.Topic)
	n.sweep()
	n.publish(2000, p2)
	n.sweep()
	left := 0
	for _, p := range n.below(testDataDir + "/" + format.TopicsDir) {
		if strings.Contains(p, format.DeletedPrefix) {
			left++
			if !strings.HasSuffix(p, "/save/notes.txt") {
				t.Errorf("%s is still there", p)
			}
		}
	}
	if left != 1 {
		t.Errorf("%d files of the deleted topic's directory are left, one is not the broker's", left)
	}
	n.check()
	n.close()
}

// A device that isn't mounted leaves its mount point, an empty directory.
func TestOpen_RefusesAnEmptyJournalDirectoryBesideTopics(t *testing.T) {
	o := smallStore(waltest.Pool(t))
	n := lived(t, o)
	n.close()
	journal := testDataDir + "/" + format.JournalDir
	n.removeFiles(journal + "/")
	n.run(ring.Op{Kind: ring.Remove, Path: journal + "/0"})
	d := n.d
	for range 2 { // the first one must not make it look used
		if _, err := tryNode(t, d.Clone(), o); err == nil || !strings.Contains(err.Error(), "mount it") {
			t.Fatalf("%v", err)
		}
	}
	n.create(journal + "/lost")
	again, err := tryNode(t, d, o)
	if err != nil {
		t.Fatal(err)
	}
	again.kill()
}

// A file system that turns read-only, or somebody who has put a file back, must not keep consumers from what is there.
func TestRead_AFullSegmentThatCannotBeWritten(t *testing.T) {
	n, _ := scrubbed(t, nil)
	n.closeFiles()
	first := segmentPath(p0, 1)
	n.d.Inject(simdisk.Fault{Kind: ring.Open, Path: first, Count: 1, Err: unix.EROFS})
	if got, err := n.readAll(p0, 1, 0); err != nil || len(got) != len(n.acked[p0]) {
		t.Errorf("%d of %d records, %v", len(got), len(n.acked[p0]), err)
	}
	n.close()
}
