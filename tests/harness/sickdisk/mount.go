package sickdisk

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/testkit/loopdev"
)

const (
	imageName = "image"
	minSize   = 16 << 20
)

// root is the temporary directory that holds a disk's two mount points.
type root string

func (r root) fuse() string    { return filepath.Join(string(r), "fuse") }
func (r root) image() string   { return filepath.Join(r.fuse(), imageName) }
func (r root) disk() string    { return filepath.Join(string(r), "disk") }
func (r root) files() string   { return filepath.Join(r.disk(), "files") }
func (r root) ballast() string { return filepath.Join(r.disk(), "ballast") }

func newRoot() (root, error) {
	dir, err := os.MkdirTemp("", "mortarmq-sickdisk-")
	if err != nil {
		return "", err
	}
	r := root(dir)
	return r, errors.Join(os.Mkdir(r.fuse(), 0o700), os.Mkdir(r.disk(), 0o700))
}

// remove unmounts and deletes whatever exists of r.
func (r root) remove() (failures error) {
	if r == "" {
		return nil
	}
	for _, dir := range []string{r.disk(), r.fuse(), string(r)} {
		err := os.Remove(dir)
		if errors.Is(err, unix.EBUSY) {
			// Unmounting writes to the device. A helper killed in that system call would wait for itself forever.
			err = errors.Join(run(exec.Command("umount", "--lazy", "--no-canonicalize", dir)), os.Remove(dir))
		}
		if !errors.Is(err, fs.ErrNotExist) {
			failures = errors.Join(failures, err)
		}
	}
	return failures
}

func probeHost() error {
	for _, program := range []string{mkfs(), "umount"} {
		if _, err := exec.LookPath(program); err != nil {
			return err
		}
	}
	for _, device := range []string{"/dev/fuse", loopdev.ControlPath} {
		f, err := os.OpenFile(device, os.O_RDWR, 0)
		if err != nil {
			return err
		}
		_ = f.Close()
	}
	fd, err := unix.Fsopen("ext4", unix.FSOPEN_CLOEXEC) // needs the right to mount, but mounts nothing
	if err != nil {
		return os.NewSyscallError("fsopen", err)
	}
	return unix.Close(fd)
}

func mkfs() string {
	if path, err := exec.LookPath("mkfs.ext4"); err == nil {
		return path
	}
	return "/sbin/mkfs.ext4" // often not on PATH
}

// newImage returns a sparse file in memory with an empty file system that reserves no blocks for root.
func newImage(size int64) (*os.File, error) {
	if size < minSize {
		return nil, fmt.Errorf("size is %d bytes, want at least %d", size, minSize)
	}
	fd, err := unix.MemfdCreate("sickdisk", unix.MFD_CLOEXEC)
	if err != nil {
		return nil, os.NewSyscallError("memfd_create", err)
	}
	image := os.NewFile(uintptr(fd), imageName)
	cmd := exec.Command(mkfs(), "-q", "-b", "4096", "-m", "0", "-E", "lazy_itable_init,lazy_journal_init",
		fmt.Sprint("/proc/self/fd/", imageFD))
	cmd.ExtraFiles = []*os.File{image}
	if err = image.Truncate(size); err == nil {
		err = run(cmd)
	}
	if err != nil {
		return nil, errors.Join(err, image.Close())
	}
	return image, nil
}

// mountLoop mounts an image through a free loop device, which the kernel releases with the mount.
func mountLoop(path, dir string) error {
	image, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer image.Close()
	loop, err := attachFreeLoop(image)
	if err != nil {
		return err
	}
	defer loop.Close()
	return os.NewSyscallError("mount", unix.Mount(loop.Name(), dir, "ext4", unix.MS_NOATIME, "noinit_itable"))
}

func attachFreeLoop(image *os.File) (*os.File, error) {
	return loopdev.Attach(image, unix.LoopInfo64{})
}

func run(cmd *exec.Cmd) error {
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", cmd, err, bytes.TrimSpace(out))
	}
	return nil
}
