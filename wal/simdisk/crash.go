package simdisk

import (
	"cmp"
	"iter"
	"maps"
	"math/rand/v2"
	"path"
	"slices"
)

// ItemKind is the type of an Item.
type ItemKind uint8

const (
	// Sector is one sector of a file.
	Sector ItemKind = iota + 1
	// Size is the length of a file.
	Size
	// Name is one change of a directory.
	Name
)

// Item is an unflushed change, which a power cut may keep or lose.
type Item struct {
	Kind ItemKind
	// Path is the file's path. For a Name it describes the directory change.
	Path string
	// Offset is where the sector starts in its file.
	Offset int64
	// InFlight is set if the write of the sector has not completed.
	InFlight bool
}

// Fate is the effect of a power cut on an Item.
type Fate uint8

const (
	// Drop loses the change.
	Drop Fate = iota
	// Keep preserves the change as if it had been flushed.
	Keep
	// Torn keeps only the first half of a sector. For other items it is the same as Keep.
	Torn
)

// item is an Item with references to the inode or directory change that it describes.
type item struct {
	Item
	node *inode
	// page and sector locate a sector.
	page   int64
	sector int
	op     *dirOp
}

// nonDurableItems lists everything that isn't durable, in a fixed order: sectors and sizes by file and offset, then the
// names.
func (d *Disk) nonDurableItems() []item {
	paths := map[*inode]string{}
	for p, n := range d.durableNames {
		paths[n] = p
	}
	for i := range d.unsyncedDirOps {
		o := &d.unsyncedDirOps[i]
		paths[o.node] = o.path
	}
	for p, n := range d.visibleNames {
		paths[n] = p
	}
	nodes := slices.SortedFunc(maps.Keys(paths), func(a, b *inode) int { return cmp.Compare(a.id, b.id) })
	var list []item
	for _, n := range nodes {
		for _, index := range slices.Sorted(maps.Keys(n.dirty)) {
			dirty := n.dirty[index]
			for s := range (dirty.dirtySectors &^ dirty.confirmedLostSectors).all {
				list = append(list, item{
					Item: Item{Kind: Sector, Path: paths[n], Offset: index*pageBytes + int64(s*d.opts.SectorBytes),
						InFlight: dirty.sectorsBeingWritten>>s&1 == 1},
					node: n, page: index, sector: s,
				})
			}
		}
		if n.size != n.durableSize {
			list = append(list, item{Item: Item{Kind: Size, Path: paths[n]}, node: n})
		}
	}
	for i := range d.unsyncedDirOps {
		o := &d.unsyncedDirOps[i]
		list = append(list, item{Item: Item{Kind: Name, Path: o.String()}, op: o})
	}
	return list
}

// Pending returns the unflushed changes, in the order in which Crash passes them to pick.
func (d *Disk) Pending() []Item {
	d.mu.Lock()
	defer d.mu.Unlock()
	var list []Item
	for _, it := range d.nonDurableItems() {
		list = append(list, it.Item)
	}
	return list
}

// HasUnflushedSectors reports whether any file whose path match accepts has a sector that is not durable. It is much
// cheaper than Pending. match must not call the disk.
func (d *Disk) HasUnflushedSectors(match func(path string) bool) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	for p, n := range d.visibleNames {
		if len(n.dirty) > 0 && match(p) {
			return true
		}
	}
	return false
}

// Crash returns a copy of the disk as a power cut would leave it now, and does not change d. pick decides the fate of
// each pending item; nil drops them all. The copy has no open files, operations in flight, faults, holds or hooks.
func (d *Disk) Crash(pick func(i int, it Item) Fate) *Disk {
	d.mu.Lock()
	defer d.mu.Unlock()
	list := d.nonDurableItems()
	fates := make([]Fate, len(list))
	for i := range list {
		if pick != nil {
			fates[i] = pick(i, list[i].Item)
		}
	}
	return d.crash(list, fates)
}

// crash returns a new disk with d's durable state and the items that fates keeps.
func (d *Disk) crash(list []item, fates []Fate) *Disk {
	c := d.emptyClone()
	copies := map[*inode]*inode{}
	survivor := func(n *inode) *inode {
		if copies[n] == nil {
			k := newInode(n.id, n.isDir)
			k.durablePages, k.durableSize, k.reservedUpTo = slices.Clone(n.durablePages), n.durableSize, n.reservedUpTo
			copies[n] = k
		}
		return copies[n]
	}
	for p, n := range d.durableNames {
		c.durableNames[p] = survivor(n)
	}
	for i, it := range list {
		if fates[i] == Drop {
			continue
		}
		switch it.Kind {
		case Sector:
			from, length := int(it.Offset%pageBytes), d.opts.SectorBytes
			if fates[i] == Torn {
				length /= 2
			}
			k := survivor(it.node)
			p := k.durablePages.at(it.page).fullCopy()
			to := p[from : from+length]
			clear(to[copy(to, it.node.pages.at(it.page).part(from, from+length)):])
			k.durablePages.set(it.page, p)
		case Size:
			survivor(it.node).durableSize = it.node.size
		case Name:
			o := *it.op
			o.node = survivor(o.node)
			o.applyTo(c.durableNames)
		}
	}
	c.resetToDurableState()
	return c
}

// emptyClone returns an empty disk with d's options. A nonzero seed is replaced, so that completions come in a
// different order.
func (d *Disk) emptyClone() *Disk {
	opts := d.opts
	if opts.Seed != 0 {
		opts.Seed = max(rand.New(rand.NewPCG(opts.Seed, d.lastSeq)).Uint64(), 1)
	}
	c := New(opts)
	c.lastInodeID, c.lastSeq = d.lastInodeID, d.lastSeq
	return c
}

// RandomFates returns a random pick function for Crash. Most such functions keep nearly all items or nearly none, some
// keep about half, and half of them also tear sectors.
func RandomFates(rng *rand.Rand) func(i int, it Item) Fate {
	drop, torn := []float64{0, 0, 0.05, 0.5, 0.95, 1}[rng.IntN(6)], []float64{0, 0, 0.1, 0.3}[rng.IntN(4)]
	return func(int, Item) Fate {
		switch x := rng.Float64(); {
		case x < drop:
			return Drop
		case rng.Float64() < torn:
			return Torn
		default:
			return Keep
		}
	}
}

// resetToDurableState resets the visible names and contents to the durable ones, without the files whose directory was
// lost.
func (d *Disk) resetToDurableState() {
	for {
		orphans := 0
		for p := range d.durableNames {
			if dir := path.Dir(p); dir != "/" && dir != "." && (d.durableNames[dir] == nil || !d.durableNames[dir].isDir) {
				delete(d.durableNames, p)
				orphans++
			}
		}
		if orphans == 0 {
			break
		}
	}
	d.visibleNames = maps.Clone(d.durableNames)
	for _, n := range d.durableNames {
		n.linkCount++
		n.size = n.durableSize
		if pages := (n.size + pageBytes - 1) / pageBytes; pages < int64(len(n.durablePages)) {
			n.durablePages = n.durablePages[:pages:pages]
		}
		if rest := n.size % pageBytes; rest != 0 && n.durablePages.pageIfWritten(n.size/pageBytes) != nil {
			n.durablePages[n.size/pageBytes] = n.durablePages[n.size/pageBytes].part(0, int(rest))
		}
		n.pages = slices.Clone(n.durablePages)
		n.reservedUpTo = min(n.reservedUpTo, n.size)
		n.countBlocks()
		if n.linkCount == 1 {
			d.usedBytes += n.allocatedBlocks * pageBytes
		}
	}
}

// Clone returns a copy of the disk as it would be if all processes were killed. Every write is visible, but unflushed
// ones are still not durable. The copy has no open files, operations in flight, faults, holds or hooks.
func (d *Disk) Clone() *Disk {
	d.mu.Lock()
	defer d.mu.Unlock()
	c, _ := d.clone()
	return c
}

// clone implements Clone. twin returns the copy of one of d's inodes.
func (d *Disk) clone() (c *Disk, twin func(*inode) *inode) {
	c = d.emptyClone()
	copies := map[*inode]*inode{}
	twin = func(n *inode) *inode {
		if copies[n] == nil {
			k := *n
			k.pages, k.durablePages, k.dirty = slices.Clone(n.pages), slices.Clone(n.durablePages), map[int64]*dirtyPage{}
			k.zeroedPages = slices.Clone(n.zeroedPages)
			for index, d := range n.dirty {
				if d.dirtySectors != 0 {
					k.dirty[index] = &dirtyPage{dirtySectors: d.dirtySectors, failedFlushSectors: d.failedFlushSectors, confirmedLostSectors: d.confirmedLostSectors}
				}
			}
			k.openCount = 0
			copies[n] = &k
		}
		return copies[n]
	}
	for p, n := range d.visibleNames {
		c.visibleNames[p] = twin(n)
	}
	for p, n := range d.durableNames {
		c.durableNames[p] = twin(n)
	}
	for _, o := range d.unsyncedDirOps {
		o.node = twin(o.node)
		c.unsyncedDirOps = append(c.unsyncedDirOps, o)
	}
	for _, w := range d.lateWrites {
		w.node = twin(w.node)
		c.lateWrites = append(c.lateWrites, w)
	}
	for _, n := range copies {
		if n.linkCount > 0 {
			c.usedBytes += n.allocatedBlocks * pageBytes
		}
	}
	return c, twin
}

// PowerCuts yields the disks that a power cut now may leave, one for each of the Subsets of what is pending.
func (d *Disk) PowerCuts(exhaustive, seeded int, seed uint64) iter.Seq[*Disk] {
	return func(yield func(*Disk) bool) {
		for keep := range Subsets(len(d.Pending()), exhaustive, seeded, seed) {
			left := d.Crash(func(i int, _ Item) Fate {
				if keep(i) {
					return Keep
				}
				return Drop
			})
			if !yield(left) {
				return
			}
		}
	}
}

// Subsets yields the subsets of n pending items that a power-cut test keeps, each as a predicate on the item's index.
// If n is at most exhaustive, it yields all subsets. Otherwise it yields every prefix, every suffix, every subset that
// lacks one item, and as many random subsets as seeded says.
func Subsets(n, exhaustive, seeded int, seed uint64) func(yield func(keep func(i int) bool) bool) {
	return func(yield func(func(int) bool) bool) {
		if n <= exhaustive {
			for mask := range uint64(1) << n {
				if !yield(func(i int) bool { return mask>>i&1 == 1 }) {
					return
				}
			}
			return
		}
		for k := range n + 1 {
			if !yield(func(i int) bool { return i < k }) || !yield(func(i int) bool { return i >= k }) {
				return
			}
		}
		for k := range n {
			if !yield(func(i int) bool { return i != k }) {
				return
			}
		}
		rng := rand.New(rand.NewPCG(seed, uint64(n)))
		for range seeded {
			bits := make([]bool, n)
			for i := range bits {
				bits[i] = rng.IntN(2) == 1
			}
			if !yield(func(i int) bool { return bits[i] }) {
				return
			}
		}
	}
}
