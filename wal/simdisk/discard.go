package simdisk

import (
	"path"

	"github.com/mortarmq/mortarmq/ring"
)

// Discards returns the path of the file that op would remove, replace or shorten, or "". Call it from OnStep.
func (d *Disk) Discards(op *ring.Op) string {
	if op.Kind != ring.Remove && op.Kind != ring.Rename && op.Kind != ring.Truncate {
		return ""
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	p := op.Path
	if op.Kind == ring.Rename {
		p = op.Path2
	}
	if h := d.files[op.FD]; op.Kind == ring.Truncate {
		if h == nil || h.node.size <= op.Size {
			return ""
		}
		p = h.path
	}
	if p = path.Clean(p); d.visibleNames[p] == nil || d.visibleNames[p].isDir {
		return ""
	}
	return p
}

// Worst returns the disk that a power cut leaves if it keeps only the pending changes that destroy something: removals,
// renames over another file, and truncations.
func (d *Disk) Worst() *Disk { return d.WorstWith(func(string) bool { return false }) }

// WorstWith is like Worst, but also keeps the renames to a path that isGone accepts, such as one in a trash.
func (d *Disk) WorstWith(isGone func(path string) bool) *Disk {
	d.mu.Lock()
	defer d.mu.Unlock()
	list := d.nonDurableItems()
	fates := make([]Fate, len(list))
	for i, it := range list {
		shrinks := it.Kind == Size && it.node.size < it.node.durableSize
		unlinks := it.Kind == Name &&
			(it.op.kind == ring.Remove || d.durableNames[it.op.newPath] != nil || isGone(it.op.newPath))
		if shrinks || unlinks {
			fates[i] = Keep
		}
	}
	return d.crash(list, fates)
}

// RemoveAll removes a directory and everything in it, durably.
func (d *Disk) RemoveAll(dir string) {
	d.mu.Lock()
	children := d.children(path.Clean(dir))
	d.mu.Unlock()
	for _, p := range children {
		d.RemoveAll(p)
	}
	d.RemoveFile(dir)
}

// SetTiming replaces Options.Now and Options.Latency, for a copy that moves to another simulation.
func (d *Disk) SetTiming(o Options) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.opts.Now, d.opts.Latency = o.Now, o.Latency
}

// UndoableRename returns the name that a power cut could give back to the file at p, or "" if no rename to p is
// pending.
func (d *Disk) UndoableRename(p string) (oldPath string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, o := range d.unsyncedDirOps {
		if o.kind == ring.Rename && o.newPath == path.Clean(p) {
			return o.path
		}
	}
	return ""
}
