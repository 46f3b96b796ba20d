package sickdisk

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/cgrouptest"
)

const (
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
	t      testing.TB
	dir    string
	cgroup cgrouptest.Group
	// device is the loop device's number, as major:minor.
	device string
}

// NewThrottled mounts a new file system of a type such as "xfs", without limits. It skips the test if this host cannot.
// Create it before the processes that use it, so that they end first.
func NewThrottled(t testing.TB, fileSystem string) *Throttled {
	t.Helper()
	testsize.Invasive(t)
	program, err := exec.LookPath("mkfs." + fileSystem)
	if err == nil {
		err = Supported()
	}
	if err != nil {
		t.Skipf("a throttled disk needs root, loop devices and mkfs.%s: %v", fileSystem, err)
	}
	d := &Throttled{t: t, dir: t.TempDir()}
	d.mount(program, fileSystem)
	d.cgroup = cgrouptest.New(t, "io")
	t.Cleanup(d.Lift)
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

func (d *Throttled) sync() {
	dir, err := os.Open(d.dir)
	harness.Check(d.t, err)
	harness.Check(d.t, errors.Join(unix.Syncfs(int(dir.Fd())), dir.Close()))
}

// Add subjects a process to the limits, and counts its requests from now on.
func (d *Throttled) Add(pid int) { d.cgroup.Add(pid) }

// LimitBytes limits the bytes that the added processes write per second.
func (d *Throttled) LimitBytes(perSecond int) { d.limit("write", "bps", perSecond) }

// LimitWrites limits their number of writes per second.
func (d *Throttled) LimitWrites(perSecond int) { d.limit("write", "iops", perSecond) }

// LimitReadBytes limits the bytes that they read per second.
func (d *Throttled) LimitReadBytes(perSecond int) { d.limit("read", "bps", perSecond) }

// limit sets the limit for the direction "read" or "write", in the unit "bps" or "iops". Zero removes it.
func (d *Throttled) limit(direction, unit string, perSecond int) {
	switch {
	case !d.cgroup.V2:
		d.cgroup.Set("blkio.throttle."+direction+"_"+unit+"_device", fmt.Sprint(d.device, " ", perSecond))
	case perSecond == 0:
		d.cgroup.Set("io.max", fmt.Sprintf("%s %c%s=max", d.device, direction[0], unit))
	default:
		d.cgroup.Set("io.max", fmt.Sprintf("%s %c%s=%d", d.device, direction[0], unit, perSecond))
	}
}

// Lift removes the limits, also for the requests that are waiting.
func (d *Throttled) Lift() {
	d.LimitBytes(0)
	d.LimitWrites(0)
	d.LimitReadBytes(0)
}

// ReadBytes returns how much the added processes have asked the device to read.
func (d *Throttled) ReadBytes() int64 { return d.transferredBytes("Read", "rbytes") }

// WrittenBytes returns how much they have asked it to write. Only cgroup v1 includes what the limit still holds.
func (d *Throttled) WrittenBytes() int64 { return d.transferredBytes("Write", "wbytes") }

func (d *Throttled) transferredBytes(v1Key, v2Key string) int64 {
	if d.cgroup.V2 {
		return d.readCounter(filepath.Join(d.cgroup.Dir, "io.stat"), d.device+" .*"+v2Key+"=")
	}
	return d.readCounter(filepath.Join(d.cgroup.Dir, "blkio.throttle.io_service_bytes"), d.device+" "+v1Key+" ")
}

// submittedBytes returns a count of an added process's writes that includes those which the limit holds.
func (d *Throttled) submittedBytes(pid int) int64 {
	if d.cgroup.V2 {
		return d.readCounter(fmt.Sprintf("/proc/%d/io", pid), "write_bytes: ")
	}
	return d.WrittenBytes()
}

// readCounter returns the number that follows a pattern at the start of a line of a file, or 0 if no line matches.
func (d *Throttled) readCounter(path, pattern string) (count int64) {
	d.t.Helper()
	text, err := os.ReadFile(path)
	harness.Check(d.t, err)
	if match := regexp.MustCompile(`(?m)^` + pattern + `(\d+)`).FindSubmatch(text); match != nil {
		_, err = fmt.Sscan(string(match[1]), &count)
		harness.Check(d.t, err)
	}
	return count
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
	before := d.submittedBytes(broker.PID())
	write()
	await.True(d.t, "the write is held", func() bool { return d.submittedBytes(broker.PID())-before >= LateWriteBytes })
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
