package sickdisk

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// CopyAfterPowerCut copies the files of Dir to dir as they would be if the power failed now: without the page cache
// and the requests that are held. The disk must be hung, and stays so. The copy needs temporary space for the whole
// disk.
func (d *Disk) CopyAfterPowerCut(dir string) (err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.faults.Hung {
		return errors.New("cannot copy a disk that is not hung")
	}
	clone, err := newRoot()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.Remove(clone.image()), clone.remove()) }()
	if err := d.helper.call("SaveImage", clone.image(), nil); err != nil {
		return err
	}
	if err := mountLoop(clone.image(), clone.disk()); err != nil { // replays the file system's journal
		return err
	}
	return os.CopyFS(dir, os.DirFS(clone.files()))
}

// SaveImage writes the device's contents to a file, whatever its faults are.
func (s *service) SaveImage(path string, _ *struct{}) error {
	var st unix.Stat_t
	if err := unix.Fstat(s.device.image, &st); err != nil {
		return os.NewSyscallError("fstat", err)
	}
	image, err := unix.Mmap(s.device.image, 0, int(st.Size), unix.PROT_READ, unix.MAP_SHARED)
	if err != nil {
		return os.NewSyscallError("mmap", err)
	}
	return errors.Join(os.WriteFile(path, image, 0o600), unix.Munmap(image))
}
