package ring

import (
	"slices"
	"sync"
	"unsafe"
)

// Heap supplies pools with memory from Go's heap, and outlives them. A simulation that kills a process drops its pools
// with all their slabs, and recovers the memory with Reclaim. The zero value is ready to use. Any goroutine may call
// its methods.
type Heap struct {
	mu sync.Mutex
	// free holds the unused buffers and inUse those that pools have, by size class.
	free, inUse [numSlabClasses][][]byte
}

// Reclaim takes back all memory given to pools. Those pools and their slabs must not be used afterwards.
func (h *Heap) Reclaim() {
	h.mu.Lock()
	defer h.mu.Unlock()
	for class := range h.inUse {
		h.free[class] = append(h.free[class], h.inUse[class]...)
		clear(h.inUse[class])
		h.inUse[class] = h.inUse[class][:0]
	}
}

// get returns size bytes of block-aligned memory with undefined contents. size must be that of a slab class.
func (h *Heap) get(size int) []byte {
	h.mu.Lock()
	defer h.mu.Unlock()
	class := slabClass(size)
	var mem []byte
	if list := h.free[class]; len(list) > 0 {
		mem = list[len(list)-1]
		list[len(list)-1] = nil
		h.free[class] = list[:len(list)-1]
	} else {
		mem = makeAligned(size)
	}
	h.inUse[class] = append(h.inUse[class], mem)
	return mem
}

// put takes back memory that get returned.
func (h *Heap) put(mem []byte) {
	h.mu.Lock()
	defer h.mu.Unlock()
	class := slabClass(len(mem))
	first := unsafe.SliceData(mem)
	i := slices.IndexFunc(h.inUse[class], func(o []byte) bool { return unsafe.SliceData(o) == first })
	h.inUse[class] = slices.Delete(h.inUse[class], i, i+1)
	h.free[class] = append(h.free[class], mem)
}

// makeAligned allocates size bytes of block-aligned memory on Go's heap.
func makeAligned(size int) []byte {
	mem := make([]byte, size)
	if blockOffset(mem) != 0 { // Go's allocator does not guarantee the alignment
		mem = make([]byte, size+BlockSize)
		mem = mem[BlockSize-blockOffset(mem):]
	}
	return mem[:size:size]
}

// blockOffset returns the address of mem modulo BlockSize.
func blockOffset(mem []byte) uintptr {
	return uintptr(unsafe.Pointer(unsafe.SliceData(mem))) % BlockSize
}
