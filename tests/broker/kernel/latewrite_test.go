package kernel

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/latewrite"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/latewritetest"
	"github.com/mortarmq/mortarmq/tests/harness/mounts"
	"github.com/mortarmq/mortarmq/tests/harness/sickdisk"
	"github.com/mortarmq/mortarmq/tests/harness/site"
)

func prepare(t *testing.T, fileSystem string, nodes int) latewritetest.Run {
	t.Parallel()
	return prepareOn(t, sickdisk.NewThrottled(t, fileSystem), nodes)
}

func prepareOn(t *testing.T, disk *sickdisk.Throttled, nodes int) latewritetest.Run {
	brokers := site.Prepare(t, site.Options{Nodes: nodes, Config: site.Config{"shards": 1}})
	// The log and the configuration, which lie beside the data directory, stay on a healthy disk.
	data := filepath.Join(disk.Dir(), "data")
	harness.Check(t, errors.Join(os.Mkdir(data, 0o750), os.Symlink(data, brokers.Nodes[0].DataDir)))
	return latewritetest.Run{T: t, Brokers: brokers, Disk: disk, Mortarmq: site.Program(t, "mortarmq")}
}

func TestLateWrite_ChangesNothingThatTheNextBrokerAcknowledges(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, fileSystem string
		nodes            int
	}{
		{"standalone on ext4", "ext4", 1},
		{"standalone on XFS", "xfs", 1},
		{"standalone on btrfs", "btrfs", 1},
		{"cluster on ext4", "ext4", harness.ClusterSize},
		{"cluster on XFS", "xfs", harness.ClusterSize},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := prepare(t, c.fileSystem, c.nodes)
			r.Kill()
			r.CheckSuccessor()
		})
	}
}

// A restarted container gets a new overlay, whose leases know nothing of the files that were open in the old one.
func TestLateWrite_IsAwaitedThroughANewOverlay(t *testing.T) {
	t.Parallel()
	disk := sickdisk.NewThrottled(t, "ext4")
	// Both are mounted first, so that they are unmounted after the broker has ended.
	oldRoot, newRoot := mounts.Overlay(t, disk.Dir()), mounts.Overlay(t, disk.Dir())
	r := prepareOn(t, disk, 1)
	r.Brokers.Nodes[0].DataDir = filepath.Join(oldRoot, "data")
	r.Kill()
	r.Brokers.Nodes[0].DataDir = filepath.Join(newRoot, "data")
	r.CheckSuccessor()
}

func TestLateWrite_CopiesNothingUpFromALowerLayer(t *testing.T) {
	const segment = "topics/1/0/00000000000000000001.mqs"
	dir := prepare(t, "ext4", 1).Disk.Dir()
	lower := filepath.Join(dir, "lower", segment)
	harness.Check(t, os.MkdirAll(filepath.Dir(lower), 0o750))
	harness.Check(t, os.WriteFile(lower, []byte("records"), 0o600))
	harness.Check(t, latewrite.Wait(latewrite.OS{}, mounts.Overlay(t, dir)))
	if _, err := os.Stat(filepath.Join(dir, "upper", segment)); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the segment was copied up: %v", err)
	}
}

func TestLateWrite_IsAwaitedOnAFullDisk(t *testing.T) {
	t.Parallel()
	for _, fileSystem := range []string{"ext4", "xfs"} {
		t.Run(fileSystem, func(t *testing.T) {
			r := prepare(t, fileSystem, 1)
			r.Kill()
			fill(t, r.Disk.Dir())
			r.Brokers.Launch()
			awaitLog(t, r.Brokers.Broker().Log, "storage.late_write_pending")
			r.Disk.Lift()
			awaitLog(t, r.Brokers.Broker().Log, "broker.ready")
		})
	}
}

// fill takes up all the space of dir's file system.
func fill(t *testing.T, dir string) {
	ballast, err := os.Create(filepath.Join(dir, "ballast"))
	harness.Check(t, err)
	defer ballast.Close()
	for off, step := int64(0), int64(64<<20); step >= 4096; {
		err := unix.Fallocate(int(ballast.Fd()), 0, off, step)
		if errors.Is(err, unix.ENOSPC) {
			step /= 2
			continue
		}
		harness.Check(t, err)
		off += step
	}
}

func awaitLog(t *testing.T, log func() string, text string) {
	t.Helper()
	await.True(t, "the log has "+text, func() bool { return strings.Contains(log(), text) })
}

func TestLateWrite_IsAwaitedByDump(t *testing.T) {
	r := prepare(t, "ext4", 1)
	r.Kill()
	cmd := exec.Command(site.Program(t, "mortarmq"), "dump", "--max-value=8", r.Brokers.Nodes[0].DataDir)
	dump, err := site.StartProcess(cmd, filepath.Join(t.TempDir(), "dump.log"))
	harness.Check(t, err)
	dump.Dismiss()
	dump.EndWith(t)
	awaitLog(t, dump.Log, "waiting for")
	r.Disk.Lift()
	<-dump.Exited()
	if out := dump.Log(); !cmd.ProcessState.Success() || !strings.Contains(out, "xxxxxxxx") {
		t.Errorf("dump ended with %v, and must print the message that was written late:\n%s", cmd.ProcessState, out)
	}
}
