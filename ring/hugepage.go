package ring

import (
	"slices"
	"unsafe"

	"golang.org/x/sys/unix"
)

const (
	// hugePageSize is what amd64 and arm64 with pages of 4 KiB have.
	hugePageSize = 2 << 20
	// hugeClass is the class of slabs of that size.
	hugeClass = 21 - minSlabShift
	// minPiece is the smallest slab that is a piece of a huge page. What is smaller has few pages anyway.
	minPiece = 64 << 10

	pieces = hugePageSize / minPiece
)

// hugePage is a slab of hugePageSize from which smaller ones are cut. The pool's mutex protects it.
type hugePage struct {
	whole *Slab
	// taken has a bit for each minPiece of it.
	taken uint32
	// slabs has those that are cut, each at the index of its first minPiece.
	slabs [pieces]Slab
}

// isPiece tells whether s is a part of a huge page.
func (s *Slab) isPiece() bool { return s.page != nil && s.page.whole != s }

// piece returns a slab that is cut from a huge page, without references, or nil where the limit allows no further page.
func (p *Pool) piece(class int) *Slab {
	if s := p.cutPiece(class, nil); s != nil {
		return s
	}
	whole := p.whole(hugeClass)
	if whole == nil {
		return nil
	}
	if whole.page == nil {
		whole.page = &hugePage{whole: whole}
	}
	return p.cutPiece(class, whole.page)
}

// cutPiece cuts a slab from a page that has room: from fresh, or without it from one that was cut before; nil if none has.
func (p *Pool) cutPiece(class int, fresh *hugePage) *Slab {
	n := int(classSize(class) / minPiece)
	p.mu.Lock()
	defer p.mu.Unlock()
	if fresh != nil {
		p.cut = append(p.cut, fresh)
		return fresh.take(0, n, class)
	}
	for _, h := range p.cut {
		if at := h.room(n); at >= 0 {
			return h.take(at, n, class)
		}
	}
	return nil
}

// join gives a piece back to its page. It returns the page's slab if that was the last piece.
func (p *Pool) join(s *Slab) *Slab {
	p.mu.Lock()
	defer p.mu.Unlock()
	h := s.page
	at := int(uintptr(unsafe.Pointer(unsafe.SliceData(s.mem)))-uintptr(unsafe.Pointer(unsafe.SliceData(h.whole.mem)))) / minPiece
	h.taken &^= run(int(classSize(s.class)/minPiece)) << at
	if h.taken != 0 {
		return nil
	}
	i := slices.Index(p.cut, h)
	p.cut = slices.Delete(p.cut, i, i+1)
	return h.whole
}

// run returns n bits.
func run(n int) uint32 { return 1<<n - 1 }

// room returns where n pieces, a power of two, are free at a multiple of n, or -1.
func (h *hugePage) room(n int) int {
	for at := 0; at < pieces; at += n {
		if h.taken>>at&run(n) == 0 {
			return at
		}
	}
	return -1
}

// take cuts n pieces off.
func (h *hugePage) take(at, n, class int) *Slab {
	h.taken |= run(n) << at
	s := &h.slabs[at]
	s.pool, s.page, s.class = h.whole.pool, h, class
	s.mem = h.whole.mem[at*minPiece : (at+n)*minPiece : (at+n)*minPiece]
	return s
}

// mapMemory returns anonymous memory, from hugePageSize on in huge pages: aligned to them, and with the kernel told, which gives
// them unless /sys/kernel/mm/transparent_hugepage/enabled is never. A direct write of 256 KiB is a single piece for the disk
// then, not 64.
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
	// What can't be unmapped is address space only; what gets no huge pages works as well.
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
