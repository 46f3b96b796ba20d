package sickdisk

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/await"
	"github.com/mortarmq/mortarmq/tests/harness"
)

const (
	blkioRoot = "/sys/fs/cgroup/blkio"
	// throttledBytes is just enough for XFS. Only blocks that have been written take memory.
	throttledBytes = 320 << 20

	// LateWriteBytes is the size from which KillDuringWrite holds a write. At heldBytesPerSecond that takes a minute,
	// while writes of one block still pass.
	LateWriteBytes     = 480 << 10
	heldBytesPerSecond = 8 << 10
	// exitTimeout is how long a killed process gets to exit before it counts as blocked by the limit.
	exitTimeout = 10 * time.Second
)

// Throttled is a file system on a loop device, with a cgroup that limits the writes of chosen processes to it. Unlike
// with a hung Disk, other processes keep using the device, so their writes overtake those that are held.
//
// It belongs to a test, which its methods fail on an error. A test that is killed leaves the mount and the cgroup.
type Throttled struct {
	t           testing.TB
	dir, cgroup string
	// device is the loop device's number, as major:minor.
	device string
}

// NewThrottled mounts a new file system of a type such as "xfs", without limits. It skips the test if this host cannot.
// Create it before the processes that use it, so that they end first.
func NewThrottled(t testing.TB, fileSystem string) *Throttled {
	t.Helper()
	program, err := exec.LookPath("mkfs." + fileSystem)
	if err == nil {
		err = errors.Join(Supported(), unix.Access(blkioRoot+"/blkio.throttle.write_bps_device", unix.W_OK))
	}
	if err != nil {
		t.Skipf("a throttled disk needs root, loop devices, mkfs.%s and cgroup v1's blkio: %v", fileSystem, err)
	}
	d := &Throttled{t: t, dir: t.TempDir()}
	d.mount(program, fileSystem)
	d.cgroup, err = os.MkdirTemp(blkioRoot, "mortarmq-")
	harness.Check(t, err)
	t.Cleanup(func() {
		d.Lift()
		await.Until(t, "the cgroup is removed", func() error { return os.Remove(d.cgroup) })
	})
	d.Lift() // the kernel counts a device's writes only once a limit has been set
	return d
}

func (d *Throttled) mount(program, fileSystem string) {
	fd, err := unix.MemfdCreate(d.dir, unix.MFD_CLOEXEC) // mkfs.btrfs takes images of one name for the same
	harness.Check(d.t, err)
	image := os.NewFile(uintptr(fd), imageName)
	defer image.Close()
	harness.Check(d.t, image.Truncate(throttledBytes))
	loop, err := attachFreeLoop(image)
	harness.Check(d.t, err)
	defer loop.Close()

	args := []string{"-q", loop.Name()}
	if strings.HasPrefix(fileSystem, "ext") {
		args = append(args, "-b", "4096")
	}
	harness.Check(d.t, run(exec.Command(program, args...)))
	harness.Check(d.t, unix.Mount(loop.Name(), d.dir, fileSystem, unix.MS_NOATIME, ""))
	d.t.Cleanup(func() { harness.Check(d.t, unix.Unmount(d.dir, unix.MNT_DETACH)) })

	var st unix.Stat_t
	harness.Check(d.t, unix.Fstat(int(loop.Fd()), &st))
	d.device = fmt.Sprintf("%d:%d", unix.Major(st.Rdev), unix.Minor(st.Rdev))
}

// Dir returns the root of the file system.
func (d *Throttled) Dir() string { return d.dir }

func (d *Throttled) set(file string, value any) {
	d.t.Helper()
	harness.Check(d.t, os.WriteFile(filepath.Join(d.cgroup, file), fmt.Append(nil, value), 0))
}

func (d *Throttled) sync() {
	dir, err := os.Open(d.dir)
	harness.Check(d.t, err)
	harness.Check(d.t, errors.Join(unix.Syncfs(int(dir.Fd())), dir.Close()))
}

// Add subjects a process to the limits, and counts its requests from now on.
func (d *Throttled) Add(pid int) { d.set("cgroup.procs", pid) }

// LimitBytes limits the bytes that the added processes write per second.
func (d *Throttled) LimitBytes(perSecond int) {
	d.set("blkio.throttle.write_bps_device", fmt.Sprint(d.device, " ", perSecond))
}

// LimitWrites limits their number of writes per second.
func (d *Throttled) LimitWrites(perSecond int) {
	d.set("blkio.throttle.write_iops_device", fmt.Sprint(d.device, " ", perSecond))
}

// Lift removes the limits, also for the writes that are waiting.
func (d *Throttled) Lift() {
	d.LimitBytes(0)
	d.LimitWrites(0)
}

// ReadBytes returns how much the added processes have asked the device to read.
func (d *Throttled) ReadBytes() int64 { return d.submittedBytes("Read") }

// WrittenBytes returns how much they have asked it to write, including what the limit still holds.
func (d *Throttled) WrittenBytes() int64 { return d.submittedBytes("Write") }

func (d *Throttled) submittedBytes(direction string) (bytes int64) {
	d.t.Helper()
	text, err := os.ReadFile(filepath.Join(d.cgroup, "blkio.throttle.io_service_bytes"))
	harness.Check(d.t, err)
	for line := range strings.Lines(string(text)) {
		if count, ok := strings.CutPrefix(line, d.device+" "+direction); ok {
			_, err = fmt.Sscan(count, &bytes)
			harness.Check(d.t, err)
		}
	}
	return bytes
}

// KillDuringWrite calls write, which must make the broker write at least LateWriteBytes at once, and kills the broker
// while that write is held. The write lands at the next Lift.
//
// It returns false if the broker was also in a system call that waited for the disk, so that it could exit only after
// the limit was lifted. The caller then tries again.
func (d *Throttled) KillDuringWrite(broker *harness.Daemon, write func()) bool {
	d.t.Helper()
	d.t.Cleanup(d.Lift) // before the test waits for its processes
	// The broker's exit would write out its dirty lock file. That write would be held too, and would block the next
	// broker before it reaches the journal.
	d.sync()
	d.Add(broker.PID())
	d.LimitBytes(heldBytesPerSecond)
	before := d.WrittenBytes()
	write()
	await.True(d.t, "the write is held", func() bool { return d.WrittenBytes()-before >= LateWriteBytes })
	go broker.Kill()
	select {
	case <-broker.Exited():
		return true
	case <-time.After(exitTimeout):
		d.Lift()
		<-broker.Exited()
		return false
	}
}
