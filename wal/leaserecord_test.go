package wal

import (
	"syscall"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

func TestLeaseRecord_KeepsALeaseUntilItIsDropped(t *testing.T) {
	const dir = "/data"
	disk := simdisk.New(simdisk.Options{Seed: 1})
	start := func(lease, wantPrevious time.Duration) *LeaseRecord {
		t.Helper()
		disk = disk.Crash(func(int, simdisk.Item) simdisk.Fate { return simdisk.Drop })
		if err := diskio.MakeDir(diskio.NewBlocking(disk), dir); err != nil {
			t.Fatal(err)
		}
		r, err := OpenLeaseRecord(disk, dir, lease)
		if err != nil || r.Previous() != wantPrevious {
			t.Fatalf("a start with %v found %+v, %v; want %v", lease, r, err, wantPrevious)
		}
		return r
	}
	start(time.Minute, 0)
	if err := SetAside(disk, dir, "aside", nil); err != nil {
		t.Fatal(err)
	}
	start(5*time.Second, time.Minute)
	start(5*time.Second, time.Minute).DropPrevious()
	disk.Poll()
	if _, err := OpenLeaseRecord(disk, dir, 5*time.Second); err != nil { // which flushes the removal
		t.Fatal(err)
	}
	start(0, 5*time.Second)

	disk.Inject(simdisk.Fault{Kind: ring.Mkdir, Count: 1, Err: syscall.ENOSPC})
	if _, err := OpenLeaseRecord(disk, dir, time.Hour); err != nil {
		t.Fatalf("on a full disk: %v", err)
	}
	start(0, time.Hour)
}

func TestLeaseOfMarker_IgnoresOtherFiles(t *testing.T) {
	for _, name := range []string{"5000ms", "lease-", "lease-5s", "lease--5ms", "lease-0ms", "lease-5000ms.bak"} {
		if lease := leaseOfMarker(name); lease != 0 {
			t.Errorf("%s records %v", name, lease)
		}
	}
}
