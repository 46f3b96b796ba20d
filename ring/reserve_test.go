package ring

import (
	"fmt"
	"runtime"
	"sync"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

// absentPages counts the pages of mem that are not backed by memory, see mincore(2). Touching one would be a page
// fault.
func absentPages(t *testing.T, mem []byte) (n int) {
	t.Helper()
	pages := make([]byte, len(mem)/unix.Getpagesize())
	_, _, errno := unix.Syscall(unix.SYS_MINCORE, uintptr(unsafe.Pointer(&mem[0])), uintptr(len(mem)), uintptr(unsafe.Pointer(&pages[0])))
	if errno != 0 {
		t.Fatal(errno)
	}
	for _, p := range pages {
		n += int(^p & 1)
	}
	return n
}

// awaitCached waits until the pool has at least n unused bytes.
func awaitCached(t *testing.T, p *Pool, n int64) {
	t.Helper()
	await.Until(t, "the pool has its reserve", func() error {
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.cachedBytes < n {
			return fmt.Errorf("%d of %d bytes", p.cachedBytes, n)
		}
		return nil
	})
}

func TestReserve_SlabsOfAGrowingPoolAreResident(t *testing.T) {
	plain := NewPool(64 << 20)
	defer plain.Retire()
	control := slab(t, plain, hugePageSize)
	defer control.Release()
	// Under the race detector, the slab may be memory that Go's heap has used before.
	if !raceBuild && absentPages(t, control.Bytes()) == 0 {
		t.Fatal("a slab is resident without a reserve, so this test proves nothing")
	}

	p := NewPool(64 << 20)
	defer p.Retire()
	p.Reserve(0, hugePageSize)
	for range 4 {
		for size := minPieceBytes; size <= hugePageSize; size *= 2 {
			s := slab(t, p, size)
			defer s.Release()
			if n := absentPages(t, s.Bytes()); n != 0 {
				t.Fatalf("%d pages of a %d-byte slab are absent with %d bytes in use", n, size, p.InUse())
			}
			awaitCached(t, p, hugePageSize)
		}
	}
	if misses := p.Misses(); misses != 0 || plain.Misses() != 1 {
		t.Errorf("%d misses with a reserve and %d without, want 0 and 1", misses, plain.Misses())
	}
}

func TestReserve_GrowsToItsInitialSize(t *testing.T) {
	for initial, want := range map[int64]int64{9 << 20: 8 << 20, 1 << 30: 16 << 20} {
		p := NewPool(64 << 20)
		p.Reserve(initial, hugePageSize)
		awaitCached(t, p, want)
		if p.Mapped() != want || p.InUse() != 0 {
			t.Errorf("initial size %d: %d bytes mapped and %d in use, want %d and 0", initial, p.Mapped(), p.InUse(), want)
		}
		p.Retire()
	}
}

func TestReserve_IsGivenUpForOtherSizes(t *testing.T) {
	p := NewPool(8 << 20)
	defer p.Retire()
	p.Reserve(0, 1<<30)
	s := slab(t, p, 8<<20)
	defer s.Release()
	if p.Mapped() != p.Limit() {
		t.Errorf("%d bytes mapped, want the limit of %d", p.Mapped(), p.Limit())
	}
}

func TestReserve_RetireUnderLoadReturnsAllMemory(t *testing.T) {
	p := NewPool(16 << 20)
	p.Reserve(4<<20, 4<<20)
	var wg sync.WaitGroup
	for _, size := range []int{MinSlab, minPieceBytes, hugePageSize, 8 << 20} {
		wg.Go(func() {
			for i := range 20 {
				if s := p.Get(size); s != nil {
					runtime.Gosched()
					s.Release()
				}
				if n := p.Mapped(); n > p.Limit() {
					t.Errorf("%d bytes mapped, above the limit", n)
				}
				if i == 10 && size == hugePageSize {
					p.Retire()
				}
			}
		})
	}
	wg.Wait()
	if n := p.Mapped(); n != 0 {
		t.Errorf("%d bytes are still mapped", n)
	}
}

func TestReserve_SimulatedPoolHasNone(t *testing.T) {
	p := NewPoolFrom(new(Heap), 64<<20)
	p.Reserve(8<<20, 8<<20)
	if p.Mapped() != 0 || p.reserve != nil {
		t.Errorf("%d bytes mapped, reserve %v", p.Mapped(), p.reserve)
	}
}
