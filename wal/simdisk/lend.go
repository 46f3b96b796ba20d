package simdisk

import "syscall"

// Duplicate returns a second descriptor of an open file, as dup does.
func (d *Disk) Duplicate(fd int) (int, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	h := d.files[fd]
	if h == nil {
		return -1, syscall.EBADF
	}
	h.node.openCount++
	d.files[d.nextFD] = h
	d.nextFD++
	return d.nextFD - 1, nil
}

// Return closes a descriptor from Duplicate.
func (d *Disk) Return(fd int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.close(fd)
}

// ReadCached reads synchronously and ignores faults, as from the page cache.
func (d *Disk) ReadCached(fd int, b []byte, off int64) (int, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	h := d.files[fd]
	if h == nil {
		return 0, syscall.EBADF
	}
	return h.node.read(off, b), nil
}
