//go:build race

package ring

import (
	"sync"
	"unsafe"

	"golang.org/x/sys/unix"
)

// raceBuild reports whether the race detector is on. It ignores mapped memory, so slabs come from Go's heap. They are
// also poisoned on release, which is the write that a later use races with.
const raceBuild = true

// liveMemory holds a pointer to each allocation until it is freed. The garbage collector cannot see the addresses that
// the kernel has, so it could otherwise reuse the memory of an abandoned operation. It never moves heap memory.
var liveMemory sync.Map

// mapMemory returns block-aligned memory that, like a mapping, stays valid until unmapMemory.
func mapMemory(size int) ([]byte, error) {
	mem := makeAligned(size)
	liveMemory.Store(unsafe.SliceData(mem), nil)
	return mem, nil
}

func unmapMemory(mem []byte) error {
	if _, wasLive := liveMemory.LoadAndDelete(unsafe.SliceData(mem)); !wasLive {
		return unix.EINVAL
	}
	return nil
}
