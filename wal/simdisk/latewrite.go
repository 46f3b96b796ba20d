package simdisk

import (
	"bytes"
	"cmp"
	"path"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/ring"
)

// overwritten is what a file had before a direct write that is in flight.
type overwritten struct {
	// pages are those of the write's range.
	pages []page
	size  int64
}

// lateWrite is a direct write that has outlived its process and has not reached its file.
type lateWrite struct {
	node *inode
	off  int64
	data []byte
	// durable is set for a WriteSync.
	durable bool
}

// canOutliveProcess reports whether a write goes straight to the device. A killed process exits only after its copies
// to the page cache have ended. An inline write counts, because only its size and timing keep it out of io_uring.
func (f *pendingOp) canOutliveProcess() bool { return f.file.direct }

// rememberOverwritten keeps what the write is about to replace, so that Kill can hold the write back.
func (f *pendingOp) rememberOverwritten() {
	n, first := f.file.node, f.op.Off/pageBytes
	f.overwritten = overwritten{pages: make([]page, len(f.op.Buf)/pageBytes), size: n.size}
	for i := range f.overwritten.pages {
		f.overwritten.pages[i] = n.pages.at(first + int64(i))
	}
}

// Kill is like Clone, but the direct writes in flight stay in the kernel. The copy does not show them until Drain or
// LandLateWrites is called, or their file is truncated. A power cut loses them, and a further Clone or Kill keeps them.
func (d *Disk) Kill() *Disk {
	d.mu.Lock()
	defer d.mu.Unlock()
	c, twin := d.clone()
	var held []*pendingOp
	for _, q := range d.queues {
		for _, f := range q.inFlight {
			if f.writtenPages != nil && f.canOutliveProcess() {
				held = append(held, f)
			}
		}
	}
	slices.SortFunc(held, func(a, b *pendingOp) int { return cmp.Compare(a.seq, b.seq) })
	for _, f := range slices.Backward(held) {
		c.undo(f, twin(f.file.node))
	}
	for _, f := range held {
		c.lateWrites = append(c.lateWrites, lateWrite{
			node: twin(f.file.node), off: f.op.Off, data: bytes.Clone(f.op.Buf), durable: f.op.Kind == ring.WriteSync,
		})
	}
	return c
}

// undo takes a write back from n. Its blocks stay allocated, so that it can land on a full disk.
func (d *Disk) undo(f *pendingOp, n *inode) {
	for i, p := range f.overwritten.pages {
		index := f.op.Off/pageBytes + int64(i)
		n.pages.set(index, p)
		n.markDirty(index, sectorsInRange(0, pageBytes, d.opts.SectorBytes), d.opts.SectorBytes)
	}
	if n.size == f.op.Off+int64(len(f.op.Buf)) { // no later write has extended the file
		n.size = max(f.overwritten.size, min(n.durableSize, n.size))
	}
}

// LateWrites returns how many writes of killed processes have yet to land.
func (d *Disk) LateWrites() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.lateWrites)
}

// LandLateWrites completes the writes of killed processes, over whatever their files hold by now.
func (d *Disk) LandLateWrites() {
	d.mu.Lock()
	defer d.mu.Unlock()
	for len(d.lateWrites) > 0 {
		d.drain(d.lateWrites[0].node)
	}
}

// Drain completes the late writes to one file. With Glob, it implements latewrite.FS.
func (d *Disk) Drain(p string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.drain(d.visibleNames[path.Clean(p)])
	return nil
}

func (d *Disk) drain(n *inode) {
	d.lateWrites = slices.DeleteFunc(d.lateWrites, func(w lateWrite) bool {
		if w.node != n {
			return false
		}
		if n.linkCount == 0 && n.openCount == 0 {
			return true // its blocks count as free already
		}
		d.usedBytes += n.write(w.off, w.data, d.opts.SectorBytes)
		if w.durable {
			n.persist(w.off, len(w.data), d.opts.SectorBytes)
		}
		return true
	})
}

// Glob returns the files below dir whose relative path matches a pattern of path.Match.
func (d *Disk) Glob(dir, pattern string) []string {
	prefix := strings.TrimSuffix(path.Clean(dir), "/") + "/"
	return slices.DeleteFunc(d.Paths(), func(p string) bool {
		relative, inside := strings.CutPrefix(p, prefix)
		matches, _ := path.Match(pattern, relative) // a malformed pattern matches nothing
		return !inside || !matches
	})
}
