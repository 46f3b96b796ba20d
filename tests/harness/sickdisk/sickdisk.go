// Package sickdisk provides a disk that a test can make slow, hung or full while unmodified programs use it.
//
// The disk is ext4 on a loop device, so direct I/O, io_uring, sendfile and ENOSPC work as in production. A helper
// process keeps the device's image in memory and serves it over FUSE, which is where requests are delayed. The helper
// is the importing program, started again.
//
// If the test dies, the helper heals and unmounts the disk. If the helper dies, I/O fails and Close unmounts the disk.
// Only SIGKILL for both leaves a mount behind, and that mount blocks no process.
package sickdisk

import (
	"errors"
	"fmt"
	"os"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// ErrUnsupported means that this host cannot provide a Disk.
var ErrUnsupported = errors.New("disk faults need root, /dev/fuse, loop devices, mkfs.ext4 and umount")

// Supported returns an error that wraps ErrUnsupported if the host lacks something that New needs. It also fails in a
// test under -short.
func Supported() error {
	if err := testsize.CheckInvasive(); err != nil {
		return err
	}
	return supported()
}

var supported = sync.OnceValue(func() error {
	if err := probeHost(); err != nil {
		return fmt.Errorf("%w: %w", ErrUnsupported, err)
	}
	return nil
})

// Stats shows whether a fault had an effect. Heal does not reset the counters.
type Stats struct {
	Flushes int64 // flushes that reached the device
	Delayed int64 // flushes that Slow delayed
	Held    int64 // reads, writes and flushes that Hang blocked
	Free    int64 // bytes available now
}

// Disk is a mounted file system. It is safe for concurrent use.
type Disk struct {
	root   root
	helper *helper

	mu     sync.Mutex
	faults faults
	// ballast is the file that takes up the space of a full disk. Having it open ensures that Fill cannot reach
	// another file system.
	ballast *os.File
	filled  bool
	closed  bool
}

// New mounts a healthy disk of size bytes, at least 16 MiB, under a new temporary directory. Only blocks that have
// been written take memory. The caller closes the disk.
func New(size int64) (*Disk, error) {
	if err := Supported(); err != nil {
		return nil, err
	}
	image, err := newImage(size)
	if err != nil {
		return nil, fmt.Errorf("formatting a disk: %w", err)
	}
	defer image.Close()
	d := new(Disk)
	d.helper, err = startHelper(image)
	if err != nil {
		return nil, fmt.Errorf("starting a disk's helper: %w", err)
	}
	if err := d.mount(); err != nil {
		return nil, errors.Join(fmt.Errorf("mounting a disk: %w", err), d.Close())
	}
	return d, nil
}

// Mount is New for a test, which it skips if that is not supported. The disk is closed when the test ends.
func Mount(t testing.TB, size int64) *Disk {
	t.Helper()
	testsize.Invasive(t)
	if err := Supported(); err != nil {
		t.Skip(err)
	}
	d, err := New(size)
	harness.Check(t, err)
	t.Cleanup(func() { harness.Check(t, d.Close()) })
	return d
}

func (d *Disk) mount() (err error) {
	if err := d.helper.call("Export", struct{}{}, &d.root); err != nil {
		return err
	}
	if err := mountLoop(d.root.image(), d.root.disk()); err != nil {
		return err
	}
	d.ballast, err = os.Create(d.root.ballast())
	if err != nil {
		return err
	}
	return os.Mkdir(d.Dir(), 0o750)
}

// Dir returns a directory on the disk, which is empty at first.
func (d *Disk) Dir() string { return d.root.files() }

// Slow adds delay to every flush of the device. An fsync or synchronous write needs one flush, or two if it changes
// metadata. Other requests may queue behind them.
func (d *Disk) Slow(delay time.Duration) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.inject(faults{Delay: delay, Hung: d.faults.Hung})
}

// Hang blocks all further requests to the device until Heal or Close. The page cache keeps working. As with real
// hardware, a process that waits for the disk cannot exit or stop until then, even after SIGKILL.
func (d *Disk) Hang() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.inject(faults{Delay: d.faults.Delay, Hung: true})
}

func (d *Disk) inject(f faults) error {
	d.faults = f
	return d.helper.call("Inject", f, nil)
}

// Fill takes up space until at most leave bytes are free. Allocated blocks can still be overwritten, and deleting a
// file frees its space. Fill fails on a hung disk.
func (d *Disk) Fill(leave int64) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.faults.Hung {
		return errors.New("cannot fill a hung disk")
	}
	info, err := d.ballast.Stat()
	if err != nil {
		return err
	}
	free, err := d.free()
	if err != nil || free <= leave {
		return err
	}
	d.filled = true
	err = unix.Fallocate(int(d.ballast.Fd()), 0, info.Size(), free-leave)
	if errors.Is(err, unix.ENOSPC) {
		return nil // ext4 keeps what it could allocate
	}
	return os.NewSyscallError("fallocate", err)
}

// Heal ends all faults, also for the requests that are waiting.
func (d *Disk) Heal() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := d.inject(faults{}); err != nil || !d.filled {
		return err
	}
	d.filled = false
	return errors.Join(d.ballast.Truncate(0), d.ballast.Sync()) // ext4 reuses blocks only after a commit
}

// Stats returns the counters and the free space. It works on a hung disk.
func (d *Disk) Stats() (s Stats, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err = d.helper.call("Stats", struct{}{}, &s); err == nil {
		s.Free, err = d.free()
	}
	return s, err
}

func (d *Disk) free() (int64, error) {
	var st unix.Statfs_t
	err := unix.Fstatfs(int(d.ballast.Fd()), &st)
	return int64(st.Bavail) * st.Bsize, os.NewSyscallError("fstatfs", err)
}

// Close heals and unmounts the disk, and discards its data. Files that are still open get I/O errors. Further calls
// do nothing.
func (d *Disk) Close() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed {
		return nil
	}
	d.closed = true
	_ = d.inject(faults{}) // stop reports a dead helper
	_ = d.ballast.Close()  // nil if New failed
	if err := d.helper.stop(); err != nil {
		return errors.Join(err, d.root.remove())
	}
	return nil
}
