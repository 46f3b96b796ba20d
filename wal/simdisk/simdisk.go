// Package simdisk simulates a disk in memory, with the failures of a real one. It is deterministic: the same calls and
// the same seed give the same completions, so that a failure can be reproduced.
//
// # What survives
//
// A running process sees every write at once. A power cut keeps everything that is durable, and any subset of the rest:
//
//   - Sectors (512 bytes unless told otherwise) written but not flushed are kept, dropped or torn one by one, those of
//     writes still in flight too. Only the last version of an unflushed sector is known to the model.
//   - A change of a file's length is kept or dropped. Bytes that were never written read as zeros.
//   - Directory changes (a file created, renamed, removed, a directory made) are kept or dropped one by one until
//     SyncDir of their directory, in any combination; a rename is one change and belongs to the directory of its new
//     name. Flushing a file doesn't make its name durable. What lies in a directory whose own entry was lost is lost.
//
// A completed WriteSync makes its own bytes durable, with the file length that they need, but nothing else in the file.
// Sync makes the file's length durable, and the writes that had completed when it was submitted. A failed Sync makes
// nothing durable, and no later Sync covers its sectors, because the kernel no longer considers them dirty.
//
// Crash returns the disk as a power cut would leave it, and Clone as a killed process would. After Kill, that process's
// direct writes land later. Faults (errors, delays, operations that hang, short and misdirected and stale reads,
// flipped bits, a full disk) are injected by kind of operation and path.
//
// # Time
//
// A disk may have a clock, Options.Now, which the caller advances. Each operation then takes the time that
// Options.Latency returns, operations complete in time order, and NextDue returns when to poll next. Without a clock,
// the next Poll completes all operations in flight.
//
// This package serves MortarMQ's own tests and is not meant for applications.
package simdisk

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"

	"github.com/mortarmq/mortarmq/ring"
)

const (
	pageBytes = 4096
	// DefaultSectorBytes is the unit that a device writes whole or not at all.
	DefaultSectorBytes = 512
	// unlimitedCapacityBytes is what StatFS reports where no capacity is set.
	unlimitedCapacityBytes = 1 << 50
)

// ErrStuck is returned by WaitOne if no operation in flight can complete.
var ErrStuck = errors.New("simdisk: nothing in flight can complete")

// Options configures a Disk.
type Options struct {
	// SectorBytes divides 4096 and is at least 64; 0 means DefaultSectorBytes.
	SectorBytes int
	// CapacityBytes bounds the blocks of all files together; 0 means no bound.
	CapacityBytes int64
	// Seed randomizes the order of completions if there is no clock. With 0, operations complete in submission order.
	// It also seeds the generator that Latency gets.
	Seed uint64
	// Now is the simulated time. With it an operation completes when it has been at the device for its latency.
	Now func() time.Duration
	// Latency returns how long an operation takes, and may use rng. nil means no latency. It must not call the disk.
	Latency func(op *ring.Op, rng *rand.Rand) time.Duration
	// ShrinkAlignment replaces ring.MinShrinkAlignment if it is not 0.
	ShrinkAlignment int64
	// Uncached says that nothing is in the page cache (ring.Cached); by default everything is.
	Uncached bool
	// Wait is called by WaitOne to advance the clock until the next operation is due. If it is nil, the operation
	// completes early, which suits a start that blocks on its disk while nothing else happens.
	Wait func(until time.Duration)
}

// Disk is one simulated device with a file system. It implements diskio.Waiter for one user, and each further user needs a
// Queue. All methods may be called from any goroutine. An operation's Done runs on the goroutine that polls.
type Disk struct {
	opts Options

	mu             sync.Mutex
	rng            *rand.Rand
	visibleNames   map[string]*inode // as processes see it
	durableNames   map[string]*inode // the names that are durable
	unsyncedDirOps []dirOp           // the changes from durableNames to visibleNames, in order
	files          map[int]*handle
	nextFD         int
	lastInodeID    uint64
	usedBytes      int64
	faults         []*fault
	shouldHold     func(*ring.Op) bool
	onStep         func(*ring.Op)
	lastSeq        uint64
	lateWrites     []lateWrite

	queue  Queue
	queues []*Queue
	// opsInFlight counts the operations in flight in all queues. It is atomic so that the simulator can poll idle disks
	// without taking the lock.
	opsInFlight atomic.Int64
}

// handle is an open file.
type handle struct {
	node             *inode
	path             string
	readOnly, direct bool
}

// New returns an empty disk. The directories "/" and "." exist and always survive.
func New(opts Options) *Disk {
	if opts.SectorBytes == 0 {
		opts.SectorBytes = DefaultSectorBytes
	}
	if opts.SectorBytes < minSectorBytes || pageBytes%opts.SectorBytes != 0 {
		panic(fmt.Sprintf("simdisk: sector size %d does not divide %d", opts.SectorBytes, pageBytes))
	}
	d := &Disk{
		opts: opts, rng: rand.New(rand.NewPCG(opts.Seed, 0)),
		visibleNames: map[string]*inode{}, durableNames: map[string]*inode{}, files: map[int]*handle{}, nextFD: 3,
	}
	d.queue.d = d
	d.queues = append(d.queues, &d.queue)
	return d
}

// Queue is one user's view of the disk: what it submits completes in its own Poll.
type Queue struct {
	d           *Disk
	inFlight    []*pendingOp
	opsInFlight atomic.Int64
	// readyOpsScratch is scratch space for pickNextCompletion, and freeOps a free list.
	readyOpsScratch, freeOps []*pendingOp
}

// pendingOp is an operation in flight.
type pendingOp struct {
	op   *ring.Op
	seq  uint64
	file *handle
	err  error
	// writtenPages holds the file's pages as the write left them at submission, to detect a change of its buffer.
	writtenPages      []page
	singlePageStorage [1]page // avoids an allocation for a single page
	overwritten       overwritten
	// syncedSectors and syncedFileSize are what a Sync makes durable.
	syncedSectors  []sectorSnapshot
	syncedFileSize int64
	fault          *Fault
	// completesAt is when the operation completes, where there is a clock; hangFaults are the faults that keep it from
	// completing.
	completesAt time.Duration
	hangFaults  []*fault
}

// NewQueue returns a further queue on the disk.
func (d *Disk) NewQueue() *Queue {
	d.mu.Lock()
	defer d.mu.Unlock()
	q := &Queue{d: d}
	d.queues = append(d.queues, q)
	return q
}

// NextDue returns when the next operation of any queue completes; ok is false if there is none, or if all are held.
// Without a clock the time is 0.
func (d *Disk) NextDue() (at time.Duration, ok bool) {
	if d.opsInFlight.Load() == 0 {
		return 0, false
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, q := range d.queues {
		for _, f := range q.inFlight {
			if !d.isHeld(f) && (!ok || f.completesAt < at) {
				at, ok = f.completesAt, true
			}
		}
	}
	return at, ok
}

// Ready reports whether Poll would complete anything.
func (q *Queue) Ready() bool {
	if q.opsInFlight.Load() == 0 {
		return false
	}
	d := q.d
	d.mu.Lock()
	defer d.mu.Unlock()
	now := d.now()
	return slices.ContainsFunc(q.inFlight, func(f *pendingOp) bool { return f.completesAt <= now && !d.isHeld(f) })
}

// isHeld reports whether an operation is blocked by Hold or by a Fault with Hang.
func (d *Disk) isHeld(f *pendingOp) bool {
	return len(f.hangFaults) > 0 || (d.shouldHold != nil && d.shouldHold(f.op))
}

func (d *Disk) now() time.Duration {
	if d.opts.Now == nil {
		return 0
	}
	return d.opts.Now()
}

// Submit implements wal.Disk on the disk's own queue.
func (d *Disk) Submit(op *ring.Op) { d.queue.Submit(op) }

// Poll implements wal.Disk on the disk's own queue.
func (d *Disk) Poll() int { return d.queue.Poll() }

// WaitOne implements diskio.Waiter on the disk's own queue.
func (d *Disk) WaitOne() error { return d.queue.WaitOne() }

// InFlight returns how many operations of the disk's own queue have not completed.
func (d *Disk) InFlight() int { return d.queue.InFlight() }

// Hold makes operations for which match returns true stay in flight until Hold is called again with a function that
// does not match them; nil holds nothing. match must not call the disk.
func (d *Disk) Hold(match func(*ring.Op) bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.shouldHold = match
}

// OnStep makes the disk call f before each completion takes effect, on the goroutine that polls. To simulate a power
// cut at that point, f may call the disk's Pending, Crash and Clone.
func (d *Disk) OnStep(f func(op *ring.Op)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.onStep = f
}

// InFlight returns how many operations have not completed.
func (q *Queue) InFlight() int {
	q.d.mu.Lock()
	defer q.d.mu.Unlock()
	return len(q.inFlight)
}

// Submit implements wal.Disk. A write is visible at once, and from now on a power cut may keep any of its sectors.
func (q *Queue) Submit(op *ring.Op) {
	d := q.d
	d.mu.Lock()
	defer d.mu.Unlock()
	d.lastSeq++
	op.N, op.Err, op.Names, op.Direct = 0, nil, nil, false
	var f *pendingOp
	if n := len(q.freeOps); n > 0 {
		f, q.freeOps = q.freeOps[n-1], q.freeOps[:n-1]
	} else {
		f = new(pendingOp)
	}
	*f = pendingOp{op: op, seq: d.lastSeq, completesAt: d.now()}
	q.inFlight = append(q.inFlight, f)
	q.opsInFlight.Add(1)
	d.opsInFlight.Add(1)
	if d.opts.Latency != nil && d.opts.Now != nil {
		f.completesAt += d.opts.Latency(op, d.rng)
	}
	f.start(d)
}

// Poll implements wal.Disk. It completes all operations that are due and not held, including those that their callbacks
// submit.
func (q *Queue) Poll() int {
	n := 0
	for q.completeOne(false) {
		n++
	}
	return n
}

// WaitOne implements diskio.Waiter. It completes the next operation even if that is not due yet; see Options.Wait. It
// returns ErrStuck if none can complete.
func (q *Queue) WaitOne() error {
	if !q.completeOne(true) {
		return ErrStuck
	}
	return nil
}

// completeOne completes the next operation, and reports whether there was one. Unless early is set, the operation must
// be due.
func (q *Queue) completeOne(early bool) bool {
	if q.opsInFlight.Load() == 0 {
		return false
	}
	d := q.d
	d.mu.Lock()
	f, step, now := q.pickNextCompletion(), d.onStep, d.now()
	d.mu.Unlock()
	if f == nil || (f.completesAt > now && !early) {
		return false
	}
	if f.completesAt > now && d.opts.Wait != nil {
		d.opts.Wait(f.completesAt)
	}
	if step != nil {
		step(f.op)
	}
	d.mu.Lock()
	q.inFlight = slices.DeleteFunc(q.inFlight, func(x *pendingOp) bool { return x == f })
	q.opsInFlight.Add(-1)
	d.opsInFlight.Add(-1)
	f.finish(d)
	op := f.op
	*f = pendingOp{}
	q.freeOps = append(q.freeOps, f)
	d.mu.Unlock()
	op.Done(op)
	return true
}

// pickNextCompletion chooses the operation that completes next.
func (q *Queue) pickNextCompletion() *pendingOp {
	ready := q.readyOpsScratch[:0]
	for _, f := range q.inFlight {
		if !q.d.isHeld(f) {
			ready = append(ready, f)
		}
	}
	q.readyOpsScratch = ready
	switch {
	case len(ready) == 0:
		return nil
	case q.d.opts.Now != nil:
		return slices.MinFunc(ready, func(a, b *pendingOp) int {
			return cmp.Or(cmp.Compare(a.completesAt, b.completesAt), cmp.Compare(a.seq, b.seq))
		})
	case q.d.opts.Seed == 0:
		return ready[0]
	default:
		return ready[q.d.rng.IntN(len(ready))]
	}
}

// start validates an operation, matches the faults and applies the effects that it has at submission.
func (f *pendingOp) start(d *Disk) {
	op := f.op
	p := op.Path
	switch op.Kind {
	case ring.Read, ring.Write, ring.WriteSync, ring.Sync, ring.Close, ring.Allocate, ring.Truncate, ring.Cached, ring.Uncache:
		f.file = d.files[op.FD]
		if f.file == nil {
			f.err = syscall.EBADF
			return
		}
		p = f.file.path
	case ring.Stat:
		if op.Path == "" {
			f.file = d.files[op.FD]
			if f.file == nil {
				f.err = syscall.EBADF
				return
			}
			p = f.file.path
		}
	default:
	}
	d.matchFaults(f, p)
	switch op.Kind {
	case ring.Read:
		f.err = f.file.checkAlignment(op)
	case ring.Write, ring.WriteSync:
		f.startWrite(d)
	case ring.Sync:
		f.syncedSectors, f.syncedFileSize = f.file.node.snapshotDirtySectors(), f.file.node.size
	default:
	}
}

func (f *pendingOp) startWrite(d *Disk) {
	op, n := f.op, f.file.node
	f.err = f.file.checkAlignment(op)
	if f.err != nil {
		return
	}
	if f.file.readOnly {
		f.err = syscall.EBADF
		return
	}
	if d.exceedsCapacity(n.bytesToAllocate(op.Off, int64(len(op.Buf)))) {
		f.err = syscall.ENOSPC
		return
	}
	if f.canOutliveProcess() {
		f.rememberOverwritten()
	}
	d.usedBytes += n.write(op.Off, op.Buf, d.opts.SectorBytes)
	if len(op.Buf) > 0 {
		first, last := op.Off/pageBytes, (op.Off+int64(len(op.Buf))-1)/pageBytes
		f.writtenPages = append(f.singlePageStorage[:0], n.pages[first:last+1]...)
	}
	n.beginWrite(op.Off, len(op.Buf), d.opts.SectorBytes)
}

// checkAlignment rejects a negative offset and, as O_DIRECT does, unaligned direct I/O.
func (h *handle) checkAlignment(op *ring.Op) error {
	if op.Off < 0 {
		return syscall.EINVAL
	}
	if !h.direct || len(op.Buf) == 0 {
		return nil
	}
	address := uintptr(unsafe.Pointer(unsafe.SliceData(op.Buf)))
	if op.Off%ring.BlockSize != 0 || len(op.Buf)%ring.BlockSize != 0 || address%ring.BlockSize != 0 {
		return syscall.EINVAL
	}
	return nil
}

// finish completes an operation.
func (f *pendingOp) finish(d *Disk) {
	op := f.op
	if f.writtenPages != nil {
		f.file.node.endWrite(op.Off, len(op.Buf), d.opts.SectorBytes)
		f.assertBufferUnchanged()
	}
	err := f.err
	if err == nil && f.fault != nil && f.fault.Err != nil {
		err = f.fault.Err
		switch {
		case op.Kind == ring.Sync:
			f.file.node.markLost(f.syncedSectors)
		case op.Kind == ring.WriteSync && !f.file.direct && f.writtenPages != nil:
			f.file.node.markRangeLost(op.Off, len(op.Buf), d.opts.SectorBytes)
		}
	}
	if err == nil {
		err = f.apply(d)
	}
	if err != nil {
		p := op.Path
		if f.file != nil {
			p = f.file.path
		}
		op.Err = &fs.PathError{Op: fmt.Sprintf("disk operation %d", op.Kind), Path: p, Err: err}
	}
}

// assertBufferUnchanged panics if the buffer of a write was changed while the write was in flight.
func (f *pendingOp) assertBufferUnchanged() {
	b, from := f.op.Buf, f.op.Off%pageBytes
	for _, p := range f.writtenPages {
		part := min(int64(len(b)), pageBytes-from)
		if !equalZeroPadded(b[:part], p.part(int(from), int(from+part))) {
			panic("simdisk: the buffer of a write was changed while the write was in flight")
		}
		b, from = b[part:], 0
	}
}

// apply performs an operation that no fault has failed, and sets its results.
func (f *pendingOp) apply(d *Disk) error {
	op := f.op
	switch op.Kind {
	case ring.Read:
		f.read(d.opts.SectorBytes)
		return nil
	case ring.Write:
		op.N = len(op.Buf)
		return nil
	case ring.WriteSync:
		op.N = len(op.Buf)
		f.file.node.persist(op.Off, len(op.Buf), d.opts.SectorBytes)
		return nil
	case ring.Sync:
		f.file.node.persistAll(f.syncedSectors, f.syncedFileSize, d.opts.SectorBytes)
		return nil
	case ring.Close:
		d.close(op.FD)
		return nil
	case ring.Allocate:
		return d.allocate(f.file.node, op.Off, op.Size)
	case ring.Truncate:
		d.drain(f.file.node) // as the kernel does
		d.usedBytes += f.file.node.truncate(op.Size, d.opts.SectorBytes)
		return nil
	case ring.Cached:
		if d.opts.Uncached {
			op.Size = 0
		}
		return nil
	case ring.Uncache:
		return nil
	case ring.Stat:
		if f.file != nil {
			op.Size = f.file.node.size
			return nil
		}
		return d.stat(op)
	default:
		return d.applyPathOp(f)
	}
}

// read fills the operation's buffer and applies any read fault.
func (f *pendingOp) read(sectorBytes int) {
	op, n, off := f.op, f.file.node, f.op.Off
	if f.fault != nil {
		off += f.fault.Misdirect
		if f.fault.Stale != nil {
			if old := f.fault.Stale.lookup(f.file.path); old != nil {
				n = old
			}
		}
	}
	op.N = n.read(off, op.Buf)
	if f.file.direct {
		n.overlayLostSectors(off, op.Buf[:op.N], sectorBytes)
	}
	if f.fault == nil {
		return
	}
	if f.fault.Short > 0 {
		op.N = min(op.N, f.fault.Short)
	}
	if f.fault.Mutate != nil {
		f.fault.Mutate(op.Off, op.Buf[:op.N])
	}
}

// exceedsCapacity reports whether the disk lacks space for more bytes. An operation that needs none always fits, even
// if the disk is over its capacity, as it can be after a power cut has brought removed files back.
func (d *Disk) exceedsCapacity(more int64) bool {
	return more > 0 && d.opts.CapacityBytes > 0 && d.usedBytes+more > d.opts.CapacityBytes
}

func (d *Disk) allocate(n *inode, off, size int64) error {
	if d.exceedsCapacity(n.bytesToAllocate(off, size)) {
		return syscall.ENOSPC
	}
	d.usedBytes += n.allocate(off, size)
	return nil
}

func (d *Disk) close(fd int) {
	h := d.files[fd]
	delete(d.files, fd)
	h.node.openCount--
	d.freeIfUnused(h.node)
}

// freeIfUnused frees the blocks of a file that has neither a name nor an open descriptor.
func (d *Disk) freeIfUnused(n *inode) {
	if n.linkCount == 0 && n.openCount == 0 {
		d.usedBytes -= n.allocatedBlocks * pageBytes
		n.allocatedBlocks = 0
	}
}

// lookup returns the file at a path.
func (d *Disk) lookup(p string) *inode {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.visibleNames[path.Clean(p)]
}

// Paths returns all files (no directories), sorted.
func (d *Disk) Paths() []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	var paths []string
	for p, n := range d.visibleNames {
		if !n.isDir {
			paths = append(paths, p)
		}
	}
	slices.Sort(paths)
	return paths
}

// ReadFile returns a file's contents as a process would read them, nil where there is no such file.
func (d *Disk) ReadFile(p string) []byte { return d.ReadFileInto(nil, p) }

// ReadFileInto is like ReadFile, but reuses b if it is large enough.
func (d *Disk) ReadFileInto(b []byte, p string) []byte {
	n := d.lookup(p)
	if n == nil || n.isDir {
		return nil
	}
	if int64(cap(b)) < n.size {
		b = make([]byte, n.size)
	}
	b = b[:n.size]
	n.read(0, b)
	return b
}

// WriteFile durably replaces the contents of an existing file, bypassing faults and queues. Tests use it to inject
// damage.
func (d *Disk) WriteFile(p string, b []byte) {
	d.mu.Lock()
	defer d.mu.Unlock()
	n := d.visibleNames[path.Clean(p)]
	if n == nil {
		panic("simdisk: WriteFile of a file that doesn't exist: " + p)
	}
	d.usedBytes += n.truncate(0, d.opts.SectorBytes)
	d.usedBytes += n.write(0, b, d.opts.SectorBytes)
	d.usedBytes += n.truncate(int64(len(b)), d.opts.SectorBytes)
	n.persistAll(n.snapshotDirtySectors(), n.size, d.opts.SectorBytes)
}

// Damage XORs one byte of a file with mask, in both its durable and its visible contents.
func (d *Disk) Damage(p string, off int64, mask byte) {
	d.mu.Lock()
	defer d.mu.Unlock()
	n := d.visibleNames[path.Clean(p)]
	if n == nil || off < 0 || off >= n.size {
		panic(fmt.Sprintf("simdisk: Damage of a byte that doesn't exist: %s at %d", p, off))
	}
	index := off / pageBytes
	seen, kept := n.pages.at(index).fullCopy(), n.durablePages.at(index).fullCopy()
	same := n.pages.at(index).sameMemory(n.durablePages.at(index))
	seen[off%pageBytes] ^= mask
	kept[off%pageBytes] ^= mask
	n.pages.set(index, seen)
	if same {
		n.durablePages.set(index, seen)
	} else {
		n.durablePages.set(index, kept)
	}
}

// Rot flips a random bit of a random file whose path match accepts, as Damage does, and returns its location. ok is
// false if no such file has any contents.
func (d *Disk) Rot(rng *rand.Rand, match func(path string) bool) (p string, off int64, ok bool) {
	var paths []string
	for _, p := range d.Paths() {
		if match(p) && d.lookup(p).size > 0 {
			paths = append(paths, p)
		}
	}
	if len(paths) == 0 {
		return "", 0, false
	}
	p = paths[rng.IntN(len(paths))]
	off = rng.Int64N(d.lookup(p).size)
	d.Damage(p, off, 1<<rng.IntN(8))
	return p, off, true
}

// RemoveFile removes a file durably.
func (d *Disk) RemoveFile(p string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	p = path.Clean(p)
	if n := d.visibleNames[p]; n != nil {
		n.linkCount--
		d.freeIfUnused(n)
	}
	delete(d.visibleNames, p)
	delete(d.durableNames, p)
	d.unsyncedDirOps = slices.DeleteFunc(d.unsyncedDirOps, func(o dirOp) bool { return o.path == p || o.newPath == p })
}

// Used returns the bytes of all blocks that are allocated.
func (d *Disk) Used() int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.usedBytes
}

// Equal reports whether two disks show the same files with the same contents.
func (d *Disk) Equal(o *Disk) bool {
	paths := d.Paths()
	if !slices.Equal(paths, o.Paths()) {
		return false
	}
	for _, p := range paths {
		if !bytes.Equal(d.ReadFile(p), o.ReadFile(p)) {
			return false
		}
	}
	return true
}

// isChildOf reports whether p is an entry of dir. Both paths are clean.
func isChildOf(dir, p string) bool {
	if dir != "." && !strings.HasPrefix(p, dir) {
		return false // much cheaper than path.Dir
	}
	return path.Dir(p) == dir && p != dir && !strings.HasSuffix(p, "/.")
}
