package wal

import (
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

// A shard may have a device of its own, which is mounted at its directory.
func TestSetAside_LeavesMountPointsInPlace(t *testing.T) {
	d := simdisk.New(simdisk.Options{})
	io := diskio.NewBlocking(d)
	for _, dir := range []string{"/data/journal", "/data/shard-1/journal", "/data/shard-1/lost+found"} {
		if _, err := io.Run(ring.Op{Kind: ring.Mkdir, Path: dir}); err != nil {
			t.Fatal(err)
		}
	}
	for _, path := range []string{"/data/LOCK", "/data/journal/a", "/data/shard-1/journal/b", "/data/shard-1/lost+found/c"} {
		if _, err := io.Run(ring.Op{Kind: ring.Open, Path: path, Flags: ring.Create}); err != nil {
			t.Fatal(err)
		}
	}
	d.Inject(simdisk.Fault{Kind: ring.Rename, Path: "/data/shard-1", Count: 1, Err: unix.EBUSY})
	if err := SetAside(d, "/data", "old", []string{"LOCK"}); err != nil {
		t.Fatal(err)
	}
	want := []string{"/data/LOCK", "/data/old/journal/a", "/data/shard-1/lost+found/c", "/data/shard-1/old/journal/b"}
	if got := d.Paths(); !slices.Equal(got, want) {
		t.Errorf("the files are %v, want %v", got, want)
	}
}
