package ring

import (
	"testing"
	"unsafe"
)

// alignment returns the alignment of a slab of at least minPieceBytes. Builds with the race detector use no huge pages.
func alignment(size int) uintptr {
	if raceBuild {
		return BlockSize
	}
	return uintptr(min(size, hugePageSize))
}

// Pieces of every size share pages, never memory, and a page goes back when the last piece of it does.
func TestPool_PiecesShareHugePages(t *testing.T) {
	p := NewPool(64 << 20)
	var all []*Slab
	used := 0
	for _, size := range []int{64 << 10, 1 << 20, 128 << 10, 512 << 10, 256 << 10} {
		s := slab(t, p, size)
		used += size
		addr := uintptr(unsafe.Pointer(unsafe.SliceData(s.Bytes())))
		if len(s.Bytes()) != size || addr%alignment(size) != 0 {
			t.Errorf("a slab of %d bytes at %#x has %d", size, addr, len(s.Bytes()))
		}
		for i := range s.Bytes() {
			s.Bytes()[i] = byte(len(all))
		}
		all = append(all, s)
	}
	if p.Mapped() != hugePageSize || p.InUse() != int64(used) {
		t.Errorf("%d bytes are mapped for %d in use, want one huge page", p.Mapped(), p.InUse())
	}
	for i, s := range all {
		for at, b := range s.Bytes() {
			if b != byte(i) {
				t.Fatalf("byte %d of slab %d was written by slab %d", at, i, b)
			}
		}
		s.Release()
	}
	p.Trim()
	if p.Mapped() != 0 || p.InUse() != 0 || len(p.splitPages) != 0 {
		t.Errorf("%d bytes are mapped and %d in use after all was released", p.Mapped(), p.InUse())
	}
}

func TestPool_PiecesAreUsedAgainWithoutAllocations(t *testing.T) {
	p := NewPool(64 << 20)
	held := slab(t, p, 64<<10)
	defer held.Release()
	if n := testing.AllocsPerRun(100, func() { p.Get(256 << 10).Release() }); n != 0 {
		t.Errorf("%v allocations for a piece of a page that is in use", n)
	}
}

// A pool whose limit is too small for a huge page still returns the slabs that fit.
func TestPool_WithoutRoomForAHugePage(t *testing.T) {
	p := NewPool(hugePageSize + 256<<10)
	page := slab(t, p, hugePageSize)
	s := slab(t, p, 256<<10)
	if s.isPiece() || p.Get(64<<10) != nil || p.Mapped() != p.Limit() {
		t.Errorf("%d of %d bytes are mapped", p.Mapped(), p.Limit())
	}
	s.Release()
	page.Release()
}

func TestPool_LargeSlabsBeginWithAHugePage(t *testing.T) {
	p := NewPool(2 * MaxSlab)
	for _, size := range []int{hugePageSize, 4 << 20, MaxSlab} {
		s := slab(t, p, size)
		if addr := uintptr(unsafe.Pointer(unsafe.SliceData(s.Bytes()))); addr%alignment(size) != 0 {
			t.Errorf("a slab of %d bytes is at %#x", size, addr)
		}
		s.Bytes()[size-1] = 1
		s.Release()
	}
}
