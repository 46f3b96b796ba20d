package simdisk

import (
	"cmp"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strings"
	"syscall"

	"github.com/mortarmq/mortarmq/ring"
)

// dirOp is a change of the directories that no SyncDir has covered yet.
type dirOp struct {
	seq  uint64
	kind ring.Kind // Open (created), Link, Mkdir, Rename, Remove
	path string
	// newPath is a rename's new name. node is the inode that was created, linked, renamed or removed.
	newPath string
	node    *inode
}

// dir returns the directory whose SyncDir makes the change durable.
func (o *dirOp) dir() string {
	if o.kind == ring.Rename {
		return path.Dir(o.newPath)
	}
	return path.Dir(o.path)
}

func (o *dirOp) String() string {
	switch o.kind {
	case ring.Rename:
		return fmt.Sprintf("rename %s to %s", o.path, o.newPath)
	case ring.Remove:
		return "remove " + o.path
	default:
		return "create " + o.path
	}
}

// applyTo applies the change to a set of names.
func (o *dirOp) applyTo(names map[string]*inode) {
	switch o.kind {
	case ring.Rename:
		if o.node.isDir {
			renameDirContents(names, o.path, o.newPath)
		}
		if names[o.path] == o.node {
			delete(names, o.path)
		}
		names[o.newPath] = o.node
	case ring.Remove:
		if names[o.path] == o.node {
			delete(names, o.path)
		}
	default:
		names[o.path] = o.node
	}
}

// recordDirChange makes a directory change visible and remembers that it isn't durable.
func (d *Disk) recordDirChange(o dirOp) {
	d.lastSeq++
	o.seq = d.lastSeq
	o.applyTo(d.visibleNames)
	d.unsyncedDirOps = append(d.unsyncedDirOps, o)
}

// applyPathOp performs an operation that takes a path rather than a descriptor.
func (d *Disk) applyPathOp(f *pendingOp) error {
	op := f.op
	p := path.Clean(op.Path)
	switch op.Kind {
	case ring.Open:
		return d.open(op, p)
	case ring.Rename:
		return d.rename(p, path.Clean(op.Path2))
	case ring.Link:
		return d.link(p, path.Clean(op.Path2))
	case ring.Remove:
		return d.remove(p)
	case ring.Freeable:
		return d.freeable(op, p)
	case ring.Shrink:
		return d.shrink(p, op.Size)
	case ring.Mkdir:
		if !d.isDir(path.Clean(op.Path2)) {
			return syscall.ENOENT
		}
		return d.mkdir(p)
	case ring.SyncDir:
		return d.syncDir(p, f.seq)
	case ring.ReadDir:
		return d.readDir(op, p)
	case ring.StatFS:
		op.Size = unlimitedCapacityBytes
		if d.opts.CapacityBytes > 0 {
			op.Size = max(0, d.opts.CapacityBytes-d.usedBytes)
		}
		return nil
	default:
		return syscall.EINVAL
	}
}

func (d *Disk) isDir(p string) bool {
	if p == "/" || p == "." {
		return true
	}
	n := d.visibleNames[p]
	return n != nil && n.isDir
}

func (d *Disk) open(op *ring.Op, p string) error {
	n := d.visibleNames[p]
	switch {
	case (n != nil && n.isDir) || (n == nil && d.isDir(p)):
		return syscall.EISDIR
	case n != nil && op.Flags&ring.Create != 0 && op.Flags&ring.Exclusive != 0:
		return fs.ErrExist
	case n == nil && op.Flags&ring.Create == 0, n == nil && !d.isDir(path.Dir(p)):
		return fs.ErrNotExist
	case n == nil:
		d.lastInodeID++
		n = newInode(d.lastInodeID, false)
		n.linkCount = 1
		d.recordDirChange(dirOp{kind: ring.Open, path: p, node: n})
	}
	n.openCount++
	op.Direct = op.Flags&ring.Direct != 0
	op.FD = d.nextFD
	d.files[op.FD] = &handle{node: n, path: p, readOnly: op.Flags&ring.ReadOnly != 0, direct: op.Direct}
	d.nextFD++
	return nil
}

func (d *Disk) stat(op *ring.Op) error {
	p := path.Clean(op.Path)
	if d.isDir(p) {
		op.Size = 0
		return nil
	}
	n := d.visibleNames[p]
	if n == nil {
		return fs.ErrNotExist
	}
	op.Size = n.size
	return nil
}

func (d *Disk) freeable(op *ring.Op, p string) error {
	if n := d.visibleNames[p]; n != nil && n.linkCount > 1 {
		op.Size = 0
		return nil
	}
	return d.stat(op)
}

// shrink leaves the new length pending, so that a power cut can have either result.
func (d *Disk) shrink(p string, size int64) error {
	n := d.visibleNames[p]
	switch {
	case n == nil:
		return fs.ErrNotExist
	case n.isDir || size%cmp.Or(d.opts.ShrinkAlignment, ring.MinShrinkAlignment) != 0:
		return syscall.EINVAL
	case n.openCount > 0:
		return syscall.EAGAIN
	case n.linkCount > 1:
		return syscall.EMLINK
	}
	d.usedBytes += n.truncate(min(size, n.size), d.opts.SectorBytes)
	return nil
}

func (d *Disk) rename(from, to string) error {
	n := d.visibleNames[from]
	if n == nil || !d.isDir(path.Dir(to)) {
		return fs.ErrNotExist
	}
	if n.isDir {
		return d.renameDir(n, from, to)
	}
	old := d.visibleNames[to]
	if old != nil && old.isDir {
		return syscall.EISDIR
	}
	if old == n {
		return nil
	}
	if old != nil {
		old.linkCount--
		d.freeIfUnused(old)
	}
	d.recordDirChange(dirOp{kind: ring.Rename, path: from, newPath: to, node: n})
	for _, h := range d.files {
		if h.node == n {
			h.path = to
		}
	}
	return nil
}

func (d *Disk) link(from, to string) error {
	n := d.visibleNames[from]
	switch {
	case n == nil || !d.isDir(path.Dir(to)):
		return fs.ErrNotExist
	case n.isDir:
		return syscall.EPERM
	case d.visibleNames[to] != nil:
		return fs.ErrExist
	}
	n.linkCount++
	d.recordDirChange(dirOp{kind: ring.Link, path: to, node: n})
	return nil
}

// renameDir moves a directory with everything in it. That counts as a single change, to the directory's own entry.
func (d *Disk) renameDir(n *inode, from, to string) error {
	if d.visibleNames[to] != nil {
		return fs.ErrExist
	}
	d.recordDirChange(dirOp{kind: ring.Rename, path: from, newPath: to, node: n})
	for _, h := range d.files {
		h.path = renamedPath(h.path, from, to)
	}
	return nil
}

// renamedPath returns the new path of p after the directory from has been renamed to the path to.
func renamedPath(p, from, to string) string {
	if rest, inside := strings.CutPrefix(p, from+"/"); inside {
		return to + "/" + rest
	}
	return p
}

// renameDirContents renames everything in a directory.
func renameDirContents(names map[string]*inode, from, to string) {
	for _, p := range slices.Collect(maps.Keys(names)) {
		if m := renamedPath(p, from, to); m != p {
			names[m] = names[p]
			delete(names, p)
		}
	}
}

func (d *Disk) remove(p string) error {
	n := d.visibleNames[p]
	switch {
	case n == nil:
		return fs.ErrNotExist
	case n.isDir && len(d.children(p)) > 0:
		return syscall.ENOTEMPTY
	}
	n.linkCount--
	d.recordDirChange(dirOp{kind: ring.Remove, path: p, node: n})
	d.freeIfUnused(n)
	return nil
}

func (d *Disk) mkdir(p string) error {
	if d.isDir(p) {
		return nil
	}
	if d.visibleNames[p] != nil {
		return syscall.ENOTDIR
	}
	if err := d.mkdir(path.Dir(p)); err != nil {
		return err
	}
	d.lastInodeID++
	n := newInode(d.lastInodeID, true)
	n.linkCount = 1
	d.recordDirChange(dirOp{kind: ring.Mkdir, path: p, node: n})
	return nil
}

// syncDir makes a directory's changes durable, up to the time at which the SyncDir was submitted.
func (d *Disk) syncDir(p string, before uint64) error {
	if !d.isDir(p) {
		return fs.ErrNotExist
	}
	var renamed []dirOp
	d.unsyncedDirOps = slices.DeleteFunc(d.unsyncedDirOps, func(o dirOp) bool {
		if o.dir() != p || o.seq > before {
			return false
		}
		o.applyTo(d.durableNames)
		if o.kind == ring.Rename && o.node.isDir {
			renamed = append(renamed, o)
		}
		return true
	})
	// Unflushed changes that were made inside a directory before it was renamed now belong to its new path.
	for _, r := range renamed {
		for i := range d.unsyncedDirOps {
			if o := &d.unsyncedDirOps[i]; o.seq < r.seq {
				o.path, o.newPath = renamedPath(o.path, r.path, r.newPath), renamedPath(o.newPath, r.path, r.newPath)
			}
		}
	}
	return nil
}

func (d *Disk) children(p string) []string {
	var c []string
	for name := range d.visibleNames {
		if isChildOf(p, name) {
			c = append(c, name)
		}
	}
	slices.Sort(c)
	return c
}

func (d *Disk) readDir(op *ring.Op, p string) error {
	if !d.isDir(p) {
		return fs.ErrNotExist
	}
	for _, c := range d.children(p) {
		op.Names = append(op.Names, path.Base(c))
	}
	return nil
}
