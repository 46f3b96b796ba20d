// Package stalldisk provides a disk that the benchmark can stop for a few milliseconds or for many seconds.
//
// The disk is ext4 on a loop device, whose image is a file on the disk that is being measured. Writes and flushes reach
// that disk without passing through a process. A stall locks the image, so the device's next write waits, whoever
// sent it. A cgroup's throttle would let the file system's metadata pass, and a FUSE server would slow every request.
//
// A stall ends with this process. If that is killed, a healthy mount remains.
package stalldisk

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/testkit/loopdev"
	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
)

// Supported returns an error that says what this host lacks for a Disk. It also fails in a test under -short.
func Supported() error {
	if err := testsize.CheckInvasive(); err != nil {
		return err
	}
	if os.Geteuid() != 0 {
		return errors.New("stalling a disk needs root")
	}
	if _, err := exec.LookPath("mkfs.ext4"); err != nil {
		return fmt.Errorf("stalling a disk needs e2fsprogs: %w", err)
	}
	control, err := os.Open(loopdev.ControlPath)
	if err != nil {
		return fmt.Errorf("stalling a disk needs loop devices: %w", err)
	}
	defer control.Close()
	fd, err := unix.Fsopen("ext4", unix.FSOPEN_CLOEXEC) // mounts nothing
	if err != nil {
		return fmt.Errorf("stalling a disk needs the right to mount ext4: %w", err)
	}
	page, err := newMissingPage()
	if err != nil {
		return errors.Join(fmt.Errorf("stalling a disk needs userfaultfd: %w", err), unix.Close(fd))
	}
	return errors.Join(page.supply(), page.unmap(), unix.Close(fd))
}

// Disk is a mounted file system. One goroutine at a time may use it.
type Disk struct {
	dir   string
	image *os.File
	// size is that of the device. The image has one more page, to which a stall writes.
	size int64
	// inFlightPath is the file with the numbers of the device's unfinished reads and writes.
	inFlightPath string
}

// Mount creates dir and mounts an empty disk of so many MiB on it. The image is a file without a name on the file
// system that holds dir. The caller closes the disk.
func Mount(dir string, mib int) (*Disk, error) {
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return nil, err
	}
	image, err := os.CreateTemp(dir, "image")
	if err != nil {
		return nil, err
	}
	d := &Disk{dir: dir, image: image, size: int64(mib) << 20}
	err = errors.Join(os.Remove(image.Name()), d.fillImage())
	if err == nil {
		err = d.formatAndMount()
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("mount a disk on %s: %w", dir, err), image.Close())
	}
	// Kafka refuses a data directory with anything else in it.
	if err := os.Remove(filepath.Join(dir, "lost+found")); err != nil {
		return nil, errors.Join(err, d.Close())
	}
	return d, nil
}

// fillImage writes every block. In a sparse image, a broker that appends would pay for allocating each block twice.
func (d *Disk) fillImage() error {
	zeros := make([]byte, 1<<20)
	for offset := int64(0); offset < d.size; offset += int64(len(zeros)) {
		if _, err := d.image.WriteAt(zeros, offset); err != nil {
			return err
		}
	}
	return errors.Join(d.image.Sync(), unix.Fadvise(int(d.image.Fd()), 0, 0, unix.FADV_DONTNEED))
}

func (d *Disk) formatAndMount() error {
	loop, err := loopdev.Attach(d.image, unix.LoopInfo64{Flags: unix.LO_FLAGS_DIRECT_IO, Sizelimit: uint64(d.size)})
	if err != nil {
		return err
	}
	defer loop.Close()
	d.inFlightPath = filepath.Join("/sys/block", filepath.Base(loop.Name()), "inflight")
	// Discarding or zeroing blocks would make the image sparse again.
	format := exec.Command("mkfs.ext4", "-q", "-b", "4096", "-m", "0",
		"-E", "nodiscard,lazy_itable_init,lazy_journal_init", loop.Name())
	if out, err := format.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", format, err, out)
	}
	return os.NewSyscallError("mount", unix.Mount(loop.Name(), d.dir, "ext4", 0, "noinit_itable"))
}

// Dir returns the root of the file system.
func (d *Disk) Dir() string { return d.dir }

// Stall stops the device's writes while during runs. Reads and flushes may wait too.
func (d *Disk) Stall(during func() error) error { return withInodeLocked(d.image, d.size, during) }

// PendingWrites returns the number of writes that the device has received and not completed.
func (d *Disk) PendingWrites() (int, error) {
	text, err := os.ReadFile(d.inFlightPath)
	if err != nil {
		return 0, err
	}
	var reads, writes int
	_, err = fmt.Sscan(string(text), &reads, &writes)
	return writes, err
}

// Close unmounts the disk and discards its data.
func (d *Disk) Close() error {
	return errors.Join(os.NewSyscallError("umount", unix.Unmount(d.dir, unix.MNT_DETACH)), d.image.Close())
}
