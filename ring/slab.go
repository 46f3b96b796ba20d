package ring

import (
	"cmp"
	"fmt"
	"math/bits"
	"sync"
	"sync/atomic"
)

const (
	// MinSlab is the capacity in bytes of the smallest slab: one block of direct I/O.
	MinSlab = BlockSize
	// MaxSlab is the capacity in bytes of the largest slab. It holds a round with the largest record.
	MaxSlab = 32 << 20

	minSlabShift   = 12
	maxSlabShift   = 25
	numSlabClasses = maxSlabShift - minSlabShift + 1

	// A pool keeps at most 1/slabCacheDivisor of its limit in released slabs for reuse.
	slabCacheDivisor = 4

	poisonByte = 0xDB
)

// Pool allocates off-heap buffers, called slabs, up to a memory limit. Any goroutine may call its methods.
//
// A slab is anonymous memory outside Go's heap, aligned for O_DIRECT, so the kernel may write to it at any time. The
// garbage collector does not keep it alive: a slice of a slab must not be used after its reference has been released.
// The race detector reports such a use, because its builds take slabs from Go's heap instead.
//
// Capacities are powers of two from MinSlab to MaxSlab. Slabs of at least minPieceBytes use huge pages if the kernel
// provides them, so that a write reaches the disk as one contiguous range. Each smaller slab is its own mapping, so
// small values should share a slab.
type Pool struct {
	limitBytes     int64
	maxCachedBytes int64
	// targetBytes may be nil; see SetTarget.
	targetBytes atomic.Pointer[atomic.Int64]
	// heap supplies the memory of slabs. If it is nil, the memory is mapped from the kernel.
	heap *Heap

	inUseBytes      atomic.Int64
	misses          atomic.Uint64
	poisonOnRelease atomic.Bool

	mu sync.Mutex
	// mappedBytes counts the bytes of all slabs, in use or free. A huge page counts in full if any piece of it is in
	// use. mappedBytes never exceeds limitBytes.
	mappedBytes int64
	// cachedBytes counts the bytes of slabs in free.
	cachedBytes int64
	free        [numSlabClasses][]*Slab
	// splitPages holds the huge pages of which at least one piece is in use.
	splitPages []*hugePage
	// reserve is set between Reserve and Retire. Its pages are in free.
	reserve *hugePageReserve
}

// Slab is one reference-counted buffer of a Pool.
type Slab struct {
	pool  *Pool
	mem   []byte
	class int
	refs  atomic.Int32
	// page is the huge page that this slab is a piece of or, for a whole page, the record of its pieces. It is nil for
	// most slabs.
	page *hugePage
}

// NewPool returns a pool that never takes more than limitBytes of memory, counting both the slabs in use and those kept
// for reuse.
func NewPool(limitBytes int64) *Pool {
	p := &Pool{limitBytes: limitBytes, maxCachedBytes: limitBytes / slabCacheDivisor}
	p.poisonOnRelease.Store(poisonBuild || raceBuild)
	return p
}

// NewPoolFrom returns a pool like NewPool's that takes its memory from heap; nil means the kernel.
func NewPoolFrom(heap *Heap, limitBytes int64) *Pool {
	p := NewPool(limitBytes)
	p.heap = heap
	return p
}

// SetPoison makes the pool overwrite a slab with 0xDB when its last reference is released, which exposes any later use.
// It is on by default in builds with the race detector or the tag poison.
func (p *Pool) SetPoison(on bool) { p.poisonOnRelease.Store(on) }

// SetTarget gives the pool a size that the caller may change at any time. Before the pool grows beyond it, it frees the
// slabs that it keeps for reuse. A target refuses no slab, and nil or 0 means none.
func (p *Pool) SetTarget(bytes *atomic.Int64) { p.targetBytes.Store(bytes) }

// Target returns the size beyond which free slabs are unmapped to make space. It is at most Limit.
func (p *Pool) Target() int64 {
	target := p.targetBytes.Load()
	if target == nil {
		return p.limitBytes
	}
	return min(cmp.Or(target.Load(), p.limitBytes), p.limitBytes)
}

// Limit returns the bound in bytes given to NewPool.
func (p *Pool) Limit() int64 { return p.limitBytes }

// InUse returns the capacity in bytes of all slabs that are handed out.
func (p *Pool) InUse() int64 { return p.inUseBytes.Load() }

// Misses returns how many times Get had to map 2 MiB or more of new memory, which its caller then faulted in. See
// Reserve.
func (p *Pool) Misses() uint64 { return p.misses.Load() }

// Mapped returns the bytes that the pool has taken from the system, handed out or kept for reuse.
func (p *Pool) Mapped() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mappedBytes
}

// Get returns a slab with a capacity of at least n bytes and one reference, which the caller owns. The contents are
// undefined. It returns nil where the pool's limit doesn't allow another slab of this size or the kernel has no memory:
// the caller must then wait for a release or fail its request. It also returns nil for n greater than MaxSlab.
func (p *Pool) Get(n int) *Slab {
	if n > MaxSlab {
		return nil
	}
	class := slabClass(n)
	var s *Slab
	if size := classSize(class); size >= minPieceBytes && size < hugePageSize && p.heap == nil {
		s = p.getPiece(class)
	}
	if s == nil {
		s = p.getWholeSlab(class)
	}
	if s != nil {
		p.inUseBytes.Add(classSize(class))
		s.refs.Store(1)
	}
	return s
}

// getWholeSlab returns a slab that is a mapping of its own, with a reference count of 0, or nil.
func (p *Pool) getWholeSlab(class int) *Slab {
	size := classSize(class)
	p.mu.Lock()
	if list := p.free[class]; len(list) > 0 {
		s := list[len(list)-1]
		list[len(list)-1] = nil
		p.free[class] = list[:len(list)-1]
		p.cachedBytes -= size
		p.wakeReserve()
		p.mu.Unlock()
		return s
	}
	victims := p.evict(p.mappedBytes + size - p.Target())
	if p.mappedBytes+size > p.limitBytes {
		p.mu.Unlock()
		unmapAll(victims)
		return nil
	}
	p.mappedBytes += size
	p.wakeReserve()
	p.mu.Unlock()

	unmapAll(victims)
	mem, err := p.allocate(int(size))
	if err != nil {
		p.mu.Lock()
		p.mappedBytes -= size
		p.mu.Unlock()
		return nil
	}
	if class >= hugePageClass {
		p.misses.Add(1)
	}
	return &Slab{pool: p, mem: mem, class: class}
}

// allocate returns memory, aligned to a block.
func (p *Pool) allocate(size int) ([]byte, error) {
	if p.heap != nil {
		return p.heap.get(size), nil
	}
	return mapMemory(size)
}

// Retire stops the pool from keeping memory for reuse. Free slabs are returned to the operating system now, and the
// others when they are released.
func (p *Pool) Retire() {
	p.stopReserve()
	p.mu.Lock()
	p.maxCachedBytes = 0
	p.mu.Unlock()
	p.Trim()
}

// Trim gives the memory that is kept for reuse back to the operating system.
func (p *Pool) Trim() {
	p.mu.Lock()
	victims := p.evict(p.cachedBytes)
	p.mu.Unlock()
	unmapAll(victims)
}

// evict removes at least need bytes of free slabs from the pool, largest first, or all of them if there are fewer. The
// caller holds mu, and unmaps the result after releasing it.
func (p *Pool) evict(need int64) []*Slab {
	var victims []*Slab
	for class := numSlabClasses - 1; class >= 0 && need > 0; class-- {
		size := classSize(class)
		for need > 0 && len(p.free[class]) > 0 {
			last := len(p.free[class]) - 1
			victims = append(victims, p.free[class][last])
			p.free[class][last] = nil
			p.free[class] = p.free[class][:last]
			p.cachedBytes -= size
			p.mappedBytes -= size
			need -= size
		}
	}
	return victims
}

// put takes back a slab whose reference count is 0.
func (p *Pool) put(s *Slab) {
	if p.poisonOnRelease.Load() {
		poison(s.mem)
	}
	p.inUseBytes.Add(-classSize(s.class))
	if s.isPiece() {
		if s = p.returnPiece(s); s == nil {
			return
		}
	}
	size := classSize(s.class)
	p.mu.Lock()
	if p.cachedBytes+size <= p.maxCachedBytes {
		p.cachedBytes += size
		p.free[s.class] = append(p.free[s.class], s)
		p.mu.Unlock()
		return
	}
	// The slab counts as mapped until it has been unmapped, so that a concurrent Get cannot exceed the limit.
	p.mu.Unlock()
	s.unmap()
	p.mu.Lock()
	p.mappedBytes -= size
	p.mu.Unlock()
}

// poison fills mem with poisonByte, by doubling because that is much faster than a loop over the bytes.
func poison(mem []byte) {
	mem[0] = poisonByte
	for n := 1; n < len(mem); n *= 2 {
		copy(mem[n:], mem[:n])
	}
}

// Bytes returns the whole capacity of the slab. The slice is valid while the caller holds a reference.
func (s *Slab) Bytes() []byte { return s.mem }

// Retain adds a reference. The caller must hold one already.
func (s *Slab) Retain() {
	if s.refs.Add(1) <= 1 {
		panic("ring: Retain of a slab that was released")
	}
}

// Release drops a reference. With the last one the memory goes back to the pool and must not be touched any more.
func (s *Slab) Release() {
	switch refs := s.refs.Add(-1); {
	case refs == 0:
		s.pool.put(s)
	case refs < 0:
		panic("ring: slab released more often than retained")
	}
}

func (s *Slab) unmap() {
	mem := s.mem
	s.mem = nil
	if s.pool.heap != nil {
		s.pool.heap.put(mem)
		return
	}
	if err := unmapMemory(mem); err != nil {
		panic(fmt.Sprintf("ring: munmap of a slab of %d bytes: %v", len(mem), err))
	}
}

func unmapAll(slabs []*Slab) {
	for _, s := range slabs {
		s.unmap()
	}
}

// slabClass returns the smallest class that holds n bytes.
func slabClass(n int) int {
	if n <= MinSlab {
		return 0
	}
	return bits.Len(uint(n-1)) - minSlabShift
}

// classSize returns the capacity in bytes of a class.
func classSize(class int) int64 { return MinSlab << class }
