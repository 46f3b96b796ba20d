package simdisk

import (
	"bytes"
	"math/bits"
	"slices"
	"sync"
	"unsafe"
)

// page holds a page's content without its trailing zeros, which saves the memory that limits a simulation's speed. It
// is immutable once in a table, so that disk copies and both versions of a file can share it.
type page []byte

// zeros is a full page of zero bytes, and zeroPage the page that represents it.
var (
	zeros    [pageBytes]byte
	zeroPage = page{}
)

// zeroTrimUnitBytes is the granularity at which trailing zeros are omitted.
const zeroTrimUnitBytes = 64

// newPage returns a page with the content of b, which is copied.
func newPage(b []byte) page {
	for unit := pageBytes / 2; unit >= zeroTrimUnitBytes; unit /= 2 {
		for len(b) >= unit && bytes.Equal(b[len(b)-unit:], zeros[:unit]) {
			b = b[:len(b)-unit]
		}
	}
	if len(b) == 0 {
		return zeroPage
	}
	return bytes.Clone(b)
}

// fullCopy returns a copy with all bytes, to be changed.
func (p page) fullCopy() page {
	q := make(page, pageBytes)
	copy(q, p)
	return q
}

// part returns the stored bytes of a range, which may omit trailing zeros.
func (p page) part(from, to int) []byte { return p[min(from, len(p)):min(to, len(p))] }

// sameMemory reports whether p and q are the same memory.
func (p page) sameMemory(q page) bool {
	return len(p) == len(q) && unsafe.SliceData(p) == unsafe.SliceData(q)
}

// equalZeroPadded compares two byte ranges of at most a page, treating the shorter one as padded with zeros.
func equalZeroPadded(a, b []byte) bool {
	if len(a) < len(b) {
		a, b = b, a
	}
	return bytes.Equal(a[:len(b)], b) && bytes.Equal(a[len(b):], zeros[:len(a)-len(b)])
}

// minSectorBytes is the smallest sector: a page has at most one sector per bit of a sectorSet.
const minSectorBytes = pageBytes / 64

// sectorSet is a set of sectors of one page.
type sectorSet uint64

// inode is a file or a directory. A file has two versions of its contents: pages is what processes see, and
// durablePages is what is certain to survive a power cut.
type inode struct {
	id    uint64
	isDir bool

	pages, durablePages pageTable
	size, durableSize   int64
	// dirty has the pages that may differ between the two.
	dirty map[int64]*dirtyPage
	// reservedUpTo is the offset below which all blocks are allocated, whether or not they were written.
	reservedUpTo    int64
	allocatedBlocks int64
	// zeroedPages lists the pages that were filled with zeros and have no block on the device yet. They are not dirty,
	// because a hole reads as zeros too, but the next flush gives them a block.
	zeroedPages []int64

	linkCount, openCount int
}

// dirtyPage records which sectors of a page are not durable.
type dirtyPage struct {
	dirtySectors sectorSet
	// failedFlushSectors are the sectors that a failed Sync or WriteSync covered. No later flush makes them durable.
	failedFlushSectors sectorSet
	// confirmedLostSectors are the lost sectors that a direct read has shown not to be on the device. No power cut
	// keeps them.
	confirmedLostSectors sectorSet
	// inFlightWriteCounts counts the writes in flight for each sector. sectorsBeingWritten is the set of sectors that
	// have any.
	inFlightWriteCounts [64]uint16
	sectorsBeingWritten sectorSet
}

func newInode(id uint64, dir bool) *inode {
	return &inode{id: id, isDir: dir, dirty: map[int64]*dirtyPage{}}
}

// pageTable has the pages of a file by their index; one that was never written is nil or beyond the end.
type pageTable []page

// at returns the content of a page.
func (t pageTable) at(i int64) page {
	if p := t.pageIfWritten(i); p != nil {
		return p
	}
	return zeroPage
}

// pageIfWritten returns a page, nil if it was never written.
func (t pageTable) pageIfWritten(i int64) page {
	if i < int64(len(t)) {
		return t[i]
	}
	return nil
}

func (t *pageTable) set(i int64, p page) {
	if missing := i + 1 - int64(len(*t)); missing > 0 {
		*t = append(*t, make(pageTable, missing)...)
	}
	(*t)[i] = p
}

// read fills b from off and returns the number of bytes read, which is short at the end of the file.
func (n *inode) read(off int64, b []byte) int {
	if off < 0 || off >= n.size {
		return 0
	}
	b = b[:min(int64(len(b)), n.size-off)]
	for done := 0; done < len(b); {
		at := off + int64(done)
		from := int(at % pageBytes)
		to := b[done:min(len(b), done+pageBytes-from)]
		clear(to[copy(to, n.pages.at(at/pageBytes).part(from, pageBytes)):])
		done += len(to)
	}
	return len(b)
}

// overlayLostSectors makes b, which was read at off, show the device's content for sectors whose flush failed.
func (n *inode) overlayLostSectors(off int64, b []byte, sectorBytes int) {
	eachPage(off, len(b), sectorBytes, func(index int64, set sectorSet) {
		d := n.dirty[index]
		if d == nil {
			return
		}
		d.confirmedLostSectors |= set & d.failedFlushSectors
		for s := range (set & d.failedFlushSectors).all {
			at := index*pageBytes + int64(s*sectorBytes) - off
			if at < 0 || at >= int64(len(b)) {
				continue // direct reads are of whole sectors
			}
			to := b[at:min(at+int64(sectorBytes), int64(len(b)))]
			clear(to[copy(to, sectorOf(n.durablePages.at(index), s, sectorBytes)):])
		}
	})
}

// bytesToAllocate returns the disk space that a write or an allocation would add.
func (n *inode) bytesToAllocate(off, length int64) int64 {
	var blocks int64
	for p := max(off, n.reservedUpTo) / pageBytes; p*pageBytes < off+length; p++ {
		if p*pageBytes >= n.reservedUpTo && n.pages.pageIfWritten(p) == nil {
			blocks++
		}
	}
	return blocks * pageBytes
}

// write replaces bytes and returns the disk space that it allocated.
func (n *inode) write(off int64, b []byte, sectorBytes int) int64 {
	took := n.bytesToAllocate(off, int64(len(b)))
	n.allocatedBlocks += took / pageBytes
	for done := 0; done < len(b); {
		at := off + int64(done)
		index, from := at/pageBytes, at%pageBytes
		length := min(int64(len(b)-done), pageBytes-from)
		n.writePage(index, int(from), b[done:done+int(length)], sectorBytes)
		done += int(length)
	}
	n.size = max(n.size, off+int64(len(b)))
	return took
}

func (n *inode) writePage(index int64, from int, b []byte, sectorBytes int) {
	if len(b) < pageBytes {
		p := n.pages.at(index).fullCopy()
		copy(p[from:], b)
		n.pages.set(index, p)
	} else {
		p := newPage(b)
		n.pages.set(index, p)
		if len(p) == 0 && n.durablePages.pageIfWritten(index) == nil {
			n.zeroedPages = append(n.zeroedPages, index)
		}
	}
	n.markDirty(index, sectorsInRange(from, len(b), sectorBytes), sectorBytes)
}

// sectorsInRange returns the sectors of a page that a byte range touches.
func sectorsInRange(from, length, sectorBytes int) sectorSet {
	first, last := from/sectorBytes, (from+length-1)/sectorBytes
	return sectorSet(1)<<last<<1 - sectorSet(1)<<first
}

// all yields the sectors of a set.
func (s sectorSet) all(yield func(sector int) bool) {
	for ; s != 0; s &= s - 1 {
		if !yield(bits.TrailingZeros64(uint64(s))) {
			return
		}
	}
}

// dirtyPagePool pools cleared dirtyPages, since nearly every write needs one while it is in flight.
var dirtyPagePool = sync.Pool{New: func() any { return new(dirtyPage) }}

func (n *inode) makeDirty(index int64) *dirtyPage {
	d := dirtyPagePool.Get().(*dirtyPage)
	n.dirty[index] = d
	return d
}

// markDirty marks sectors as not durable if they differ from their durable contents or are being written.
func (n *inode) markDirty(index int64, set sectorSet, sectorBytes int) {
	d, p, q := n.dirty[index], n.pages.at(index), n.durablePages.at(index)
	if d == nil && p.sameMemory(q) {
		return
	}
	if d == nil {
		d = n.makeDirty(index)
	}
	d.failedFlushSectors &^= set
	d.confirmedLostSectors &^= set
	d.dirtySectors |= set
	n.markClean(index, d, set, sectorBytes)
}

// markClean marks those sectors of set as durable that equal their durable contents and have no write in flight.
func (n *inode) markClean(index int64, d *dirtyPage, set sectorSet, sectorBytes int) {
	p, q := n.pages.at(index), n.durablePages.at(index)
	if set &= d.dirtySectors &^ d.sectorsBeingWritten; p.sameMemory(q) {
		d.dirtySectors &^= set
	} else {
		for s := range set.all {
			if equalZeroPadded(sectorOf(p, s, sectorBytes), sectorOf(q, s, sectorBytes)) {
				d.dirtySectors &^= 1 << s
			}
		}
	}
	d.failedFlushSectors &= d.dirtySectors
	d.confirmedLostSectors &= d.dirtySectors
	if d.dirtySectors == 0 && d.sectorsBeingWritten == 0 {
		delete(n.dirty, index)
		dirtyPagePool.Put(d)
	}
}

// sectorOf returns the stored bytes of a sector, which may omit trailing zeros.
func sectorOf(p page, s, sectorBytes int) []byte { return p.part(s*sectorBytes, (s+1)*sectorBytes) }

// eachPage calls f for every page that a range touches, with the touched sectors.
func eachPage(off int64, length, sectorBytes int, f func(index int64, set sectorSet)) {
	for end := off + int64(length); off < end; {
		from := int(off % pageBytes)
		part := min(end-off, int64(pageBytes-from))
		f(off/pageBytes, sectorsInRange(from, int(part), sectorBytes))
		off += part
	}
}

// beginWrite marks a range's sectors as being written, and endWrite undoes that.
func (n *inode) beginWrite(off int64, length, sectorBytes int) {
	eachPage(off, length, sectorBytes, func(index int64, set sectorSet) {
		d := n.dirty[index]
		if d == nil {
			d = n.makeDirty(index)
		}
		d.sectorsBeingWritten |= set
		for s := range set.all {
			d.inFlightWriteCounts[s]++
		}
	})
}

func (n *inode) endWrite(off int64, length, sectorBytes int) {
	eachPage(off, length, sectorBytes, func(index int64, set sectorSet) {
		d := n.dirty[index]
		for s := range set.all {
			d.inFlightWriteCounts[s]--
			if d.inFlightWriteCounts[s] == 0 {
				d.sectorsBeingWritten &^= 1 << s
			}
		}
		n.markClean(index, d, set, sectorBytes)
	})
}

// setDurable puts sectors of a page on the device, as they are in p.
func (n *inode) setDurable(index int64, p page, set sectorSet, sectorBytes int) {
	d := n.dirty[index]
	if d != nil && d.dirtySectors&^set == 0 && p.sameMemory(n.pages.at(index)) {
		n.durablePages.set(index, p) // nothing else of the page differs
	} else {
		q := n.durablePages.at(index).fullCopy()
		for s := range set.all {
			to := sectorOf(q, s, sectorBytes)
			clear(to[copy(to, sectorOf(p, s, sectorBytes)):])
		}
		n.durablePages.set(index, q)
	}
	if d != nil {
		n.markClean(index, d, set, sectorBytes)
	}
}

// persist makes a range durable, and extends the durable length to include it.
func (n *inode) persist(off int64, length, sectorBytes int) {
	eachPage(off, length, sectorBytes, func(index int64, set sectorSet) {
		if d := n.dirty[index]; d != nil && d.dirtySectors&set != 0 {
			n.setDurable(index, n.pages.at(index), d.dirtySectors&set, sectorBytes)
		}
	})
	n.persistZeroed(off, off+int64(length))
	n.durableSize = max(n.durableSize, min(off+int64(length), n.size))
}

// persistZeroed makes the allocation of the zeroed pages in a range durable.
func (n *inode) persistZeroed(from, to int64) {
	n.zeroedPages = slices.DeleteFunc(n.zeroedPages, func(index int64) bool {
		at := index * pageBytes
		if at < from || at >= to {
			return false
		}
		if n.durablePages.pageIfWritten(index) == nil && n.pages.pageIfWritten(index) != nil {
			n.durablePages.set(index, zeroPage)
		}
		return true
	})
}

// sectorSnapshot holds the dirty sectors of a page at the time a Sync was submitted.
type sectorSnapshot struct {
	pageIndex int64
	page      page
	sectors   sectorSet
}

// snapshotDirtySectors returns what a Sync submitted now makes durable.
func (n *inode) snapshotDirtySectors() []sectorSnapshot {
	var c []sectorSnapshot
	for index, d := range n.dirty {
		if set := d.dirtySectors &^ d.failedFlushSectors &^ d.sectorsBeingWritten; set != 0 {
			c = append(c, sectorSnapshot{index, n.pages.at(index), set})
		}
	}
	return c
}

func (n *inode) persistAll(c []sectorSnapshot, size int64, sectorBytes int) {
	for _, s := range c {
		n.setDurable(s.pageIndex, s.page, s.sectors, sectorBytes)
	}
	n.persistZeroed(0, size)
	n.durableSize = size
}

// markRangeLost models a failed WriteSync: no later flush covers the range's dirty sectors.
func (n *inode) markRangeLost(off int64, length, sectorBytes int) {
	eachPage(off, length, sectorBytes, func(index int64, set sectorSet) {
		if d := n.dirty[index]; d != nil {
			d.failedFlushSectors |= set & d.dirtySectors
		}
	})
}

// markLost models a failed Sync: no later flush covers these sectors.
func (n *inode) markLost(c []sectorSnapshot) {
	for _, s := range c {
		if d := n.dirty[s.pageIndex]; d != nil {
			d.failedFlushSectors |= s.sectors & d.dirtySectors
		}
	}
}

func (n *inode) allocate(off, size int64) int64 {
	took := n.bytesToAllocate(off, size)
	n.allocatedBlocks += took / pageBytes
	if off <= n.reservedUpTo {
		n.reservedUpTo = max(n.reservedUpTo, off+size)
	}
	n.size = max(n.size, off+size)
	return took
}

// truncate sets the length and returns the change in allocated space, in bytes.
func (n *inode) truncate(size int64, sectorBytes int) int64 {
	before := n.allocatedBlocks
	if size < n.size {
		for index := (size + pageBytes - 1) / pageBytes; index < int64(len(n.pages)); index++ {
			if n.pages[index] != nil {
				n.pages[index] = nil
				n.markDirty(index, sectorsInRange(0, pageBytes, sectorBytes), sectorBytes)
			}
		}
		if rest := size % pageBytes; rest != 0 && n.pages.pageIfWritten(size/pageBytes) != nil {
			n.pages[size/pageBytes] = n.pages[size/pageBytes].part(0, int(rest))
			n.markDirty(size/pageBytes, sectorsInRange(int(rest), int(pageBytes-rest), sectorBytes), sectorBytes)
		}
		n.reservedUpTo = min(n.reservedUpTo, (size+pageBytes-1)&^(pageBytes-1))
		n.countBlocks()
	}
	n.size = size
	return (n.allocatedBlocks - before) * pageBytes
}

// countBlocks counts the blocks that are reserved or written.
func (n *inode) countBlocks() {
	n.allocatedBlocks = (n.reservedUpTo + pageBytes - 1) / pageBytes
	for index := n.allocatedBlocks; index < int64(len(n.pages)); index++ {
		if n.pages[index] != nil {
			n.allocatedBlocks++
		}
	}
}
