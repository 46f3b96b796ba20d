package sim

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"runtime"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/cluster"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

// host is one machine: its disk survives, its process comes and goes.
type host struct {
	w    *world
	id   replica.NodeID
	disk *simdisk.Disk
	node *cluster.Node // nil while the process is down
	// standalone is the process of a host without peers, whose node is always nil; see standalone.go.
	standalone *engine.Engine
	// life numbers the processes; what a dead one had under way is dropped.
	life   int
	paused bool
	next   time.Duration // when the process wants to run next
	wakes  time.Duration // when it has something to do, as of the last look
	clock  wallClock
	// lease is the leader lease of its process, or of the next one; 0 stands for the default.
	lease time.Duration
	// slow multiplies the time that the disk takes.
	slow time.Duration
	// flushDelay is added to each flush. blockingFlushes counts the delayed ones that would have blocked a thread.
	flushDelay      time.Duration
	blockingFlushes int
	// disks counts those that the host has had.
	disks int
	// capacity bounds the bytes on the disk, 0 without a bound. size is what it is when nothing else fills the disk.
	capacity, size int64
	// hangs end what keeps the disk from answering.
	hangs []func()
	// hungUntil is when a disk that hangs answers at the soonest, also to a process that does nothing but wait for it. Random runs leave
	// it at 0.
	hungUntil time.Duration
	// arrived waits for a paused process to go on, in its order.
	arrived []func()
	// victim: its disk may be damaged.
	victim bool
	// previous: it runs the release before this one, which supports previousLevel.
	previous bool
	// alone: its peers setting lists only itself.
	alone bool
	// refusal is why the last start failed, or nil.
	refusal error
	// said has the events that its processes have logged.
	said      map[logevent.ID]bool
	deletions *deletionCheck
	fileOrder fileOrderCheck
	// onDiskOp, if set, is called before each disk operation of a node takes effect.
	onDiskOp func(*ring.Op)
	// broken: the process says that its disk has failed.
	broken bool
	// wiped: its disk was replaced by an empty one.
	wiped bool
	// letters counts the dead letters that the process has begun and not ended.
	letters  int
	letterAt time.Duration // when it has begun the last one
	// log gets everything that the process logs; nil: only the observer looks at it.
	log slog.Handler
	// heap is the memory of whichever process runs.
	heap *ring.Heap
}

// process is what a cluster node and a standalone broker have in common.
type process interface {
	Step() (progress bool, next time.Duration)
	Handshake() protocol.ConnectResult
	ClientClosed(port.Client)
}

// process returns nil while the process is down.
func (h *host) process() process {
	switch {
	case h.node != nil:
		return h.node
	case h.standalone != nil:
		return h.standalone
	}
	return nil
}

// heaps keeps memory from one run for the next.
var heaps = sync.Pool{New: func() any { return new(ring.Heap) }}

// discard stops a host permanently.
func (h *host) discard() {
	h.life++
	h.node = nil
	h.heap.Reclaim()
	heaps.Put(h.heap)
	h.heap = nil
}

func newHost(w *world, id replica.NodeID, log io.Writer) *host {
	h := &host{w: w, id: id, slow: 1, said: map[logevent.ID]bool{}, heap: heaps.Get().(*ring.Heap)}
	if log != nil {
		h.log = slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelDebug, ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
			if a.Key == slog.TimeKey {
				return slog.Duration("t", w.now)
			}
			return a
		}})
	}
	h.newDisk()
	return h
}

func (h *host) newDisk() {
	h.disks++
	h.disk = simdisk.New(simdisk.Options{
		Seed: max(h.w.rng.Uint64(), 1), Now: h.w.trueTime, Latency: h.latency, CapacityBytes: h.capacity,
		ShrinkAlignment: ring.BlockSize,
	})
}

// latency is how long an operation takes.
func (h *host) latency(op *ring.Op, rng *rand.Rand) time.Duration {
	var d time.Duration
	switch op.Kind {
	case ring.WriteSync, ring.Sync, ring.SyncDir:
		if op.Inline && h.flushDelay > 0 {
			h.blockingFlushes++
		}
		return time.Duration(80+rng.IntN(120))*time.Microsecond*h.slow + h.flushDelay
	case ring.Write, ring.Read:
		d = time.Duration(10+rng.IntN(40)) * time.Microsecond
	default:
		d = time.Duration(5+rng.IntN(20)) * time.Microsecond
	}
	return d * h.slow
}

// device is a disk as one loop of an engine uses it.
type device struct {
	h    *host
	life int
	q    *simdisk.Queue
}

var errDead = errors.New("the process was killed")

func (d *device) Submit(op *ring.Op) { d.q.Submit(op) }

func (d *device) Poll() int {
	if d.life != d.h.life {
		return 0
	}
	return d.q.Poll()
}

// Ready tells whether Poll would complete anything.
func (d *device) Ready() bool { return d.life == d.h.life && d.q.Ready() }

// Wait is called at the start and the end of an engine only: one operation completes, whatever its time. A disk that hangs
// has to answer then, since the process would do nothing else until it does.
func (d *device) Wait(time.Duration) (int, error) {
	if d.life != d.h.life {
		return 0, errDead
	}
	if err := d.q.WaitOne(); err == nil {
		return 1, nil
	}
	d.h.unhang()
	if err := d.q.WaitOne(); err != nil {
		return 0, err
	}
	return 1, nil
}

func (d *device) Flush()            {}
func (d *device) Wake()             {}
func (d *device) Stats() ring.Stats { return ring.Stats{} }
func (d *device) Backend() string   { return "simulated" }
func (d *device) Reason() string    { return "" }
func (d *device) Close() error      { return nil }

// engineOptions draws the options of a new process.
func (h *host) engineOptions(dir string) engine.Options {
	life := h.life
	o := engine.DefaultOptions(dir)
	o.JournalFileBytes, o.JournalMaxFiles, o.MaxRoundBytes = 512<<10, 4, 64<<10
	if h.w.follows(plotHangingJournal) {
		o.JournalMinFiles, o.JournalMaxFiles = canaryJournalFiles, canaryJournalFiles
	}
	o.SegmentMaxBytes, o.Shards = 64<<10, h.w.logs
	o.MemoryBytes, o.TailBytes = 128<<20, 1<<20
	o.MetadataSnapshotRecords, o.RetentionEvery = 64, retentionEvery
	o.SpaceReserve, o.TopicIDs = max(spaceReserve, h.w.reserve), h.w.topicIDs
	o.TinyTimers, o.FileLender = h.w.timers || h.w.tiny, lender{h.disk}
	o.TinyRuns, o.TinyTrash, o.SimulatedFS = h.w.writesOnce(), h.w.pacesRemovals(), h.disk
	o.TinySlices = h.w.defersWriteback()
	if h.w.chance(0.3) {
		o.JournalQueueDepth = 1 + h.w.rng.IntN(wal.MaxRoundsInFlight)
	}
	if h.previous {
		o.MaxFeatureLevel = previousLevel
	}
	if h.w.scrubs {
		o.ScrubAfter, o.ScrubEvery = 500*time.Millisecond, 5*time.Second
	}
	o.DeliveryLease, o.DeliveryMaxAttempts = deliveryLease, maxAttempts
	o.Clock, o.Stepped, o.Heap, o.Seed = h, true, h.heap, max(h.w.rng.Uint64(), 1)
	o.OpenDevice = func() (engine.Device, error) {
		return &device{h: h, life: life, q: h.disk.NewQueue()}, nil
	}
	return o
}

// start starts the process.
func (h *host) start() {
	if h.node != nil {
		return
	}
	h.w.correctSecondClock()
	h.life++
	h.heap.Reclaim() // nothing of the process before is left
	o := h.engineOptions("/data")
	o.Logger = slog.New(&observer{h: h, life: h.life, out: h.log})
	if h.w.changesLeases && (h.lease == 0 || h.w.chance(0.5)) {
		h.setLease(h.w.drawLease())
	}
	random := rand.New(rand.NewPCG(h.w.rng.Uint64(), uint64(h.id)))
	no := cluster.NodeOptions{
		Engine: o, Self: h.id, Rank: int(h.id) - 1, Peers: link{h.w.net, h}, Random: random.Uint64, HistoryBytes: 64 << 10,
		OffloadBytes: 1, Lease: h.lease,
	}
	for _, other := range h.w.hosts {
		no.Nodes = append(no.Nodes, cluster.NodeInfo{ID: other.id, ClientAddr: fmt.Sprint(other.id)})
	}
	if h.alone {
		no.Nodes, no.Rank = no.Nodes[h.id-1:h.id], 0
	}
	h.fileOrder = fileOrderCheck{h: h}
	h.disk.OnStep(h.beforeDiskOp)
	h.lookAtLateWrites()
	h.lookAtTrash()
	n, err := cluster.OpenNode(no)
	h.refusal = err
	if err != nil {
		h.w.note("node %d can't start: %v", h.id, err)
		if errors.Is(err, wal.ErrCorrupt) && !h.victim {
			h.w.fail("node %d can't start: %v", h.id, err)
		}
		return
	}
	h.w.note("node %d starts", h.id)
	h.node, h.paused, h.next = n, false, h.w.now
	h.w.clocks.started(h)
	h.w.net.connectAll()
}

// beforeDiskOp checks a disk operation before it takes effect.
func (h *host) beforeDiskOp(op *ring.Op) {
	h.fileOrder.before(op)
	h.deletions.before(op)
	if h.onDiskOp != nil {
		h.onDiskOp(op)
	}
}

// kill ends the process at once; the disk keeps what the kernel had.
func (h *host) kill() {
	if h.end("is killed") {
		h.disk = h.diskAfterKill()
		h.disk.SetCapacity(h.capacity)
	}
}

// cutPower ends the process, and the disk keeps any part of what was not flushed.
func (h *host) cutPower() {
	if h.end("loses power") {
		h.clock.boots++
		fates := simdisk.RandomFates(h.w.rng)
		h.disk = h.disk.Crash(func(i int, it simdisk.Item) simdisk.Fate {
			fate := fates(i, it)
			if fate == simdisk.Torn && it.Kind == simdisk.Sector {
				h.w.count(tornWrite)
			}
			return fate
		})
		h.disk.SetCapacity(h.capacity)
	}
}

// wipe ends the process and puts an empty disk in the place of its own.
func (h *host) wipe() {
	h.end("loses its disk")
	h.wiped, h.clock.stored = true, nil
	h.deletions.s.guard(h)
	h.newDisk()
}

// end ends the process without its doing anything more; false where there is none.
func (h *host) end(how string) bool {
	if h.node == nil {
		return false
	}
	h.w.note("node %d %s", h.id, how)
	h.lookAtRunFiles()
	if h.letters > 0 && h.w.now-h.letterAt < time.Second {
		h.w.count(crashAroundLetter)
	}
	h.gone()
	return true
}

func (h *host) gone() {
	h.deletions.audit()
	h.life++
	h.node, h.letters, h.broken = nil, 0, false
	h.arrived = nil
	h.w.net.down(h)
}

// retentionEvery is how often a leader looks for messages to remove.
const retentionEvery = 500 * time.Millisecond

// spaceReserve is what messages leave free on a disk.
const spaceReserve = 32 << 10

// full bounds the bytes that the disk takes; 0: there is no bound.
func (h *host) full(capacity int64) {
	h.capacity = capacity
	h.disk.SetCapacity(capacity)
	h.wake()
}

// failed tells whether the process has given up.
func (h *host) failed() bool {
	return h.node != nil && (h.broken || h.node.Status().Failed || (h.node.Engine() != nil && h.node.Engine().Err() != nil))
}

// stats asks the process for its figures; nil if it has none. Time stands still meanwhile.
func (h *host) stats() *coord.Stats {
	e := h.node.Engine()
	if e == nil {
		return nil
	}
	answer := make(chan *engine.Stats, 1)
	go func() {
		s, _ := e.Stats(context.Background(), coord.Everything)
		answer <- s
	}()
	for {
		select {
		case s := <-answer:
			if s == nil {
				return nil
			}
			return s.Coord
		default:
			h.step()
			runtime.Gosched()
		}
	}
}

// stop ends the process in order.
func (h *host) stop() {
	if h.node == nil {
		return
	}
	h.w.note("node %d is stopped", h.id)
	if err := h.node.Close(context.Background()); err != nil {
		h.w.note("node %d: closing: %v", h.id, err)
	}
	h.gone()
	h.disk = h.disk.Clone()
	h.disk.SetCapacity(h.capacity)
}

// due is when the host has something to do.
func (h *host) due() time.Duration {
	if h.process() == nil || h.paused {
		return wal.Never
	}
	at := h.next
	// What was due before has been polled, or belongs to nobody: an engine that could not be closed in order.
	if d, ok := h.disk.NextDue(); ok && d > h.w.now {
		at = min(at, d)
	}
	return max(at, h.w.now)
}

// step lets the process do what it can at this moment.
func (h *host) step() {
	if h.process() == nil || h.paused {
		return
	}
	for range maxTurns {
		progress, next := h.process().Step()
		if h.process() == nil {
			return
		}
		if !progress {
			h.next = h.trueTimeOf(next)
			if h.deletions != nil && h.deletions.due {
				h.deletions.audit()
			}
			return
		}
	}
	h.w.fail("node %d never becomes idle", h.id)
}

// hangFor holds the disk operations that f matches until d has passed.
func (h *host) hangFor(d time.Duration, f simdisk.Fault) {
	f.Hang = true
	free := h.disk.Inject(f)
	h.hangs = append(h.hangs, free)
	h.w.after(d, func() {
		free()
		h.wake()
	})
}

// unhang has the disk answer whatever it was asked. A process that needs the answer sooner than it comes stands still from now on.
func (h *host) unhang() {
	for _, free := range h.hangs {
		free()
	}
	h.hangs = nil
	if h.w.now < h.hungUntil {
		h.standStill()
	}
}

// standStill pauses the process until goOn.
func (h *host) standStill() {
	h.w.note("node %d is paused", h.id)
	h.paused = true
}

// goOn ends a standstill: everything that has arrived is there at once, in its order.
func (h *host) goOn() {
	h.w.note("node %d resumes", h.id)
	h.paused = false
	for _, f := range h.arrived {
		h.w.after(0, f)
	}
	h.arrived = nil
	h.wake()
}

// later has f run once a paused process may go on.
func (h *host) later(f func()) { h.arrived = append(h.arrived, f) }

// wake has the process look at what has arrived.
func (h *host) wake() { h.next = h.w.now }
