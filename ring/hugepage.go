package ring

import (
	"slices"
	"unsafe"
)

const (
	// hugePageSize is the size of a huge page on amd64, and on arm64 with 4 KiB pages.
	hugePageSize = 2 << 20
	// hugePageClass is the class of slabs of that size.
	hugePageClass = 21 - minSlabShift
	// minPieceBytes is the smallest slab that is cut from a huge page. Smaller slabs span few ordinary pages anyway.
	minPieceBytes = 64 << 10

	piecesPerPage = hugePageSize / minPieceBytes
)

// hugePage is a slab of hugePageSize from which smaller ones are cut. The pool's mutex protects it.
type hugePage struct {
	wholeSlab *Slab
	// usedPieceMask has one bit for each minPieceBytes of the page, set while they are in use.
	usedPieceMask uint32
	// slabs holds the pieces, each at the index of its first bit in usedPieceMask.
	slabs [piecesPerPage]Slab
}

// isPiece reports whether s is a part of a huge page.
func (s *Slab) isPiece() bool { return s.page != nil && s.page.wholeSlab != s }

// getPiece cuts a slab from a huge page and returns it with a reference count of 0. It returns nil if that needs
// another page and none is available.
func (p *Pool) getPiece(class int) *Slab {
	if s := p.cutPiece(class, nil); s != nil {
		return s
	}
	whole := p.getWholeSlab(hugePageClass)
	if whole == nil {
		return nil
	}
	if whole.page == nil {
		whole.page = &hugePage{wholeSlab: whole}
	}
	return p.cutPiece(class, whole.page)
}

// cutPiece cuts a slab from fresh or, if fresh is nil, from a page that is already split. It returns nil if none has
// space.
func (p *Pool) cutPiece(class int, fresh *hugePage) *Slab {
	n := int(classSize(class) / minPieceBytes)
	p.mu.Lock()
	defer p.mu.Unlock()
	if fresh != nil {
		p.splitPages = append(p.splitPages, fresh)
		return fresh.take(0, n, class)
	}
	for _, h := range p.splitPages {
		if at := h.findFreePieces(n); at >= 0 {
			return h.take(at, n, class)
		}
	}
	return nil
}

// returnPiece returns a piece to its page. If no other piece is in use, it returns the whole page's slab, and otherwise
// nil.
func (p *Pool) returnPiece(s *Slab) *Slab {
	p.mu.Lock()
	defer p.mu.Unlock()
	h := s.page
	at := int(uintptr(unsafe.Pointer(unsafe.SliceData(s.mem)))-uintptr(unsafe.Pointer(unsafe.SliceData(h.wholeSlab.mem)))) / minPieceBytes
	h.usedPieceMask &^= lowBits(int(classSize(s.class)/minPieceBytes)) << at
	if h.usedPieceMask != 0 {
		return nil
	}
	i := slices.Index(p.splitPages, h)
	p.splitPages = slices.Delete(p.splitPages, i, i+1)
	return h.wholeSlab
}

// lowBits returns a mask of the n lowest bits.
func lowBits(n int) uint32 { return 1<<n - 1 }

// findFreePieces returns the index of n free adjacent pieces, aligned to n, or -1. n is a power of two.
func (h *hugePage) findFreePieces(n int) int {
	for at := 0; at < piecesPerPage; at += n {
		if h.usedPieceMask>>at&lowBits(n) == 0 {
			return at
		}
	}
	return -1
}

// take marks the n pieces from index at as used, and returns them as one slab.
func (h *hugePage) take(at, n, class int) *Slab {
	h.usedPieceMask |= lowBits(n) << at
	s := &h.slabs[at]
	s.pool, s.page, s.class = h.wholeSlab.pool, h, class
	s.mem = h.wholeSlab.mem[at*minPieceBytes : (at+n)*minPieceBytes : (at+n)*minPieceBytes]
	return s
}
