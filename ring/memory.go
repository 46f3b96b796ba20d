//go:build !race

package ring

import (
	"unsafe"

	"golang.org/x/sys/unix"
)

// raceBuild reports whether the race detector is on. See memory_race.go.
const raceBuild = false

// mapMemory maps anonymous memory. Mappings of at least hugePageSize are aligned to it and request huge pages, which
// the kernel provides unless /sys/kernel/mm/transparent_hugepage/enabled is "never". A direct write of 256 KiB then
// reaches the disk as one contiguous range instead of 64.
func mapMemory(size int) ([]byte, error) {
	const prot, flags = unix.PROT_READ | unix.PROT_WRITE, unix.MAP_ANON | unix.MAP_PRIVATE
	if size < hugePageSize {
		start, err := unix.MmapPtr(-1, 0, nil, uintptr(size), prot, flags)
		if err != nil {
			return nil, err
		}
		return unsafe.Slice((*byte)(start), size), nil
	}
	start, err := unix.MmapPtr(-1, 0, nil, uintptr(size+hugePageSize), prot, flags)
	if err != nil {
		return nil, err
	}
	before := -uintptr(start) & (hugePageSize - 1)
	mem := unsafe.Slice((*byte)(unsafe.Add(start, before)), size)
	// Errors are harmless here: a failed unmap wastes only address space, and ordinary pages work too.
	if before > 0 {
		_ = unix.MunmapPtr(start, before)
	}
	_ = unix.MunmapPtr(unsafe.Add(start, before+uintptr(size)), hugePageSize-before)
	_ = unix.Madvise(mem, unix.MADV_HUGEPAGE)
	return mem, nil
}

func unmapMemory(mem []byte) error {
	return unix.MunmapPtr(unsafe.Pointer(unsafe.SliceData(mem)), uintptr(len(mem)))
}
