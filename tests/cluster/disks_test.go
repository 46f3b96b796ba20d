package cluster

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/mounts"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

// mount gives a node a file system of its own, of so many MiB.
func mount(t *testing.T, dir string, mib int) {
	t.Helper()
	if err := os.MkdirAll(dir, 0o750); err != nil {
		t.Fatal(err)
	}
	mounts.Tmpfs(t, dir, mib)
	probe, err := os.OpenFile(filepath.Join(dir, "probe"), os.O_CREATE|os.O_WRONLY|unix.O_DIRECT, 0o600)
	if err != nil {
		t.Skipf("this kernel's tmpfs can't be written past the page cache: %v", err)
	}
	_ = probe.Close()
	if err := os.Remove(probe.Name()); err != nil {
		t.Fatal(err)
	}
}

// free returns the free bytes of a file system.
func free(t *testing.T, dir string) int64 {
	t.Helper()
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		t.Fatal(err)
	}
	return int64(st.Bavail) * st.Bsize
}

// One disk of three is much smaller than the others: the cluster publishes more than fits it, whoever led at first, and the small one
// keeps some space. With a larger disk that node has everything.
func TestSmallDisk_StopsNothingAndIsNotFilled(t *testing.T) {
	t.Parallel()
	const tight, smallMiB, largeMiB = 1, 120, 500
	var disks []string // mounted first, so that they are unmounted after the brokers have ended
	for i := range harness.ClusterSize {
		mib := largeMiB
		if i == tight {
			mib = smallMiB
		}
		disks = append(disks, filepath.Join(t.TempDir(), "data"))
		mount(t, disks[i], mib)
	}
	r := prepare(t, site.Options{Config: shortLease(nil)})
	for i, n := range r.Nodes {
		n.DataDir = disks[i]
	}
	r.Start()
	client := r.client()
	r.declare(client, "orders")
	for i := range 8 {
		r.publish(client, "orders", fmt.Sprint(i), 1000, 20_000) // 160 MB in all
	}
	r.Await(tight, "full and behind", func(ok bool, state string) bool {
		return !ok && strings.Contains(state, fmt.Sprintf("disks nearly full: %d", tight))
	})
	if leader := r.Leader(); leader == tight {
		t.Errorf("node %d leads, whose disk is full", leader)
	}
	if left := free(t, r.Nodes[tight].DataDir); left < 16<<20 {
		t.Errorf("the small disk was filled: %d bytes are free", left)
	}
	if err := unix.Mount("none", r.Nodes[tight].DataDir, "tmpfs", unix.MS_REMOUNT,
		fmt.Sprintf("size=%dm", largeMiB)); err != nil {
		t.Fatal(err)
	}
	r.AwaitHealthy()
	r.Stop(others(tight)[0])
	r.publish(client, "orders", "more", 100, 100) // with what was the small one in the majority
}
