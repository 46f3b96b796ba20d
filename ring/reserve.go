package ring

import (
	"runtime"
	"time"

	"golang.org/x/sys/unix"
)

// hugePageReserve keeps a pool supplied with huge pages that are already backed by memory. The first write to a new
// huge page makes the kernel zero 2 MiB. That takes milliseconds in a virtual machine whose host must supply the memory
// first, and no commit should wait for it.
type hugePageReserve struct {
	// targetPages is the number of unused huge pages to keep.
	targetPages int
	// minPoolBytes is the size in bytes to which the pool grows without any demand.
	minPoolBytes int64
	// refillWanted wakes the goroutine. Closing it stops the goroutine, which then closes done.
	refillWanted, done chan struct{}
}

// Reserve starts a goroutine that faults memory in ahead of need. It grows the pool to initialBytes, at most a quarter
// of the limit, and from then on keeps spareBytes unused. The first spareBytes are ready when Reserve returns. Slabs of
// 64 KiB to 2 MiB come from this memory. Get never waits for the goroutine: if the reserve is empty, it maps new
// memory.
//
// The reserve counts toward the pool's limit and is given up when a Get needs the space. Call Reserve at most once, and
// Retire to stop the goroutine. A pool that takes its memory from a Heap has no reserve, so that simulations stay
// deterministic.
func (p *Pool) Reserve(initialBytes, spareBytes int64) {
	if p.heap != nil {
		return
	}
	r := &hugePageReserve{targetPages: int(spareBytes / hugePageSize), refillWanted: make(chan struct{}, 1), done: make(chan struct{})}
	p.mu.Lock()
	p.reserve = r
	p.mu.Unlock()
	p.refillReserve()
	p.mu.Lock()
	r.minPoolBytes = min(initialBytes, p.maxCachedBytes)
	p.mu.Unlock()
	go func() {
		defer close(r.done)
		useBackgroundScheduling()
		p.refillReserve()
		for range r.refillWanted {
			p.refillReserve()
		}
	}()
}

// reserveNeedsPage reports whether to map another huge page: the pool has fewer than targetPages unused ones, or is a
// page or more below minPoolBytes. It is false without a reserve, or if the page would exceed the pool's limit. The
// caller holds mu.
func (p *Pool) reserveNeedsPage() bool {
	r, grown := p.reserve, p.mappedBytes+hugePageSize
	return r != nil && grown <= p.limitBytes && (len(p.free[hugePageClass]) < r.targetPages || grown <= r.minPoolBytes)
}

// wakeReserve starts a refill if one is needed. The caller holds mu.
func (p *Pool) wakeReserve() {
	if p.reserveNeedsPage() {
		select {
		case p.reserve.refillWanted <- struct{}{}:
		default:
		}
	}
}

// refillReserve adds pages until the reserve is full, the limit is reached or the kernel refuses.
func (p *Pool) refillReserve() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for p.reserveNeedsPage() {
		p.mappedBytes += hugePageSize
		p.mu.Unlock()
		mem, err := mapMemory(hugePageSize)
		if err == nil {
			faultIn(mem)
		}
		p.mu.Lock()
		if err != nil {
			p.mappedBytes -= hugePageSize
			return
		}
		p.cachedBytes += hugePageSize
		p.free[hugePageClass] = append(p.free[hugePageClass], &Slab{pool: p, mem: mem, class: hugePageClass})
	}
}

// stopReserve stops the goroutine, if there is one, and waits for it.
func (p *Pool) stopReserve() {
	p.mu.Lock()
	r := p.reserve
	p.reserve = nil
	p.mu.Unlock()
	if r != nil {
		close(r.refillWanted)
		<-r.done
	}
}

// backgroundTimeSlice is longer than the default time slice. Since Linux 6.12, a waking thread may preempt one with a
// longer slice.
const backgroundTimeSlice = 100 * time.Millisecond

// useBackgroundScheduling gives the calling goroutine a thread that lets waking threads go first but keeps its fair
// share of the CPU. The thread ends with the goroutine. SCHED_IDLE would be unsafe: a busy machine could starve the
// thread while it holds the pool's mutex or the kernel's mmap lock, or while the garbage collector waits for it.
func useBackgroundScheduling() {
	runtime.LockOSThread()
	if attr, err := unix.SchedGetAttr(0, 0); err == nil && attr.Policy == unix.SCHED_NORMAL {
		attr.Policy, attr.Runtime = unix.SCHED_BATCH, uint64(backgroundTimeSlice)
		_ = unix.SchedSetAttr(0, attr, 0) // only a hint
	}
}

// faultIn backs new memory with pages. It prefers a system call (Linux 5.14) to writes, because the garbage collector
// cannot stop a goroutine in the middle of a page fault and would keep every other goroutine waiting for it.
func faultIn(mem []byte) {
	if unix.Madvise(mem, unix.MADV_POPULATE_WRITE) == nil {
		return
	}
	for i := 0; i < len(mem); i += BlockSize {
		mem[i] = 0
	}
}
