// Package ring runs disk operations asynchronously for one goroutine, through io_uring where the kernel allows it and
// through worker goroutines with pread and pwrite elsewhere.
//
// The owner fills in an Op, submits it, and drives the ring with Poll or Wait, which run the Op's Done once it has
// ended. Completion order is not submission order.
//
//	Submit ──► slots ──► io_uring ──┐              (data operations, io_uring backend)
//	       └─► data workers ────────┤ Poll / Wait ──► Op.Done
//	       └─► page-cache worker ───┤
//	       └─► file workers ────────┘
//
// io_uring needs the build tag uring and, because of its library, the linker flag -checklinkname=0 (see
// docs/operating/install.md). Without them, or if the kernel refuses, New falls back to pread and Reason says why.
//
// # Goroutines
//
// Submit, Poll, Wait, Sleep, InFlight and Close belong to one goroutine, the owner, which must be locked to its thread
// (runtime.LockOSThread) from the first of these calls on: the kernel refuses a ring to any other thread. New may run
// elsewhere. Wake, Stats, Backend and Reason may be called from anywhere, even after Close.
//
// Done runs on the owner's goroutine. It may Submit, also the same Op, but must not call Poll, Wait or Close.
//
// This package is part of the broker and is not meant for applications, which use package client.
package ring

import (
	"fmt"
	"log/slog"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/logevent"
)

// Backend selects how data operations run.
type Backend uint8

const (
	// Auto uses io_uring if it is available, and otherwise pread.
	Auto Backend = iota
	// Uring uses io_uring, or fails.
	Uring
	// Pread uses worker goroutines with ordinary system calls.
	Pread
)

const (
	defaultRingEntries = 256
	minRingEntries     = 8
	maxRingEntries     = 4096

	defaultWorkers = 8
	maxWorkers     = 256
	// maxFileWorkers bounds the goroutines for file-system operations. They are separate from the data workers so that
	// a slow directory never delays a write.
	maxFileWorkers = 8
)

// Options configures New. The zero value is usable.
type Options struct {
	Backend Backend
	// Entries is the size of io_uring's submission queue, which bounds the data operations in the kernel. Further ones
	// wait in order. It is rounded up to a power of two from 8 to 4096, and defaults to 256. The pread backend ignores
	// it.
	Entries int
	// Workers bounds the goroutines of the pread backend for data operations (default 8, at most 256).
	Workers int
	// Logger gets one warning if io_uring is unavailable, and one if O_DIRECT is refused. nil discards them.
	Logger *slog.Logger
}

func (o *Options) normalize() {
	if o.Entries <= 0 {
		o.Entries = defaultRingEntries
	}
	o.Entries = ceilPow2(min(max(o.Entries, minRingEntries), maxRingEntries))
	if o.Workers <= 0 {
		o.Workers = defaultWorkers
	}
	o.Workers = min(o.Workers, maxWorkers)
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
}

// backend runs data operations. Only the owner's goroutine calls its methods, except for signal and name.
type backend interface {
	name() string
	// submit takes over a data operation.
	submit(op *Op)
	// reap completes the operations that are known to have finished, without entering io_uring, and returns their
	// number.
	reap() int
	// flush passes the submitted operations to the kernel and makes completions available to reap. It does not wait.
	flush() error
	// sleep is like flush, but then waits for a completion or a signal, for at most d. A negative d means no limit. It
	// may return early.
	sleep(d time.Duration) error
	// signal ends the current sleep, or else the next one. Any goroutine may call it.
	signal()
	close() error
}

// Ring runs operations for its owner. See the package comment for which goroutine may call what.
type Ring struct {
	backend           backend
	backendReason     string
	log               *slog.Logger
	fileWorkers       *workers
	pageCacheWorker   *batchWorker
	workerCompletions opQueue
	stats             counters

	// Only the owner's goroutine uses these fields.
	localCompletions opList // finished outside the backend; Done has yet to run
	inlineOps        opList // operations to run inside the next Poll or Wait
	opsInFlight      int
	err              error
	reaping          bool
	closing          bool
	closed           bool

	// wakeRequested is set by Wake and cleared when Wait returns. The owner sets sleeping before its last check for
	// work; other goroutines add work first and then check sleeping. One side therefore always sees the other, so no
	// wake-up is lost, and Wake costs no system call while the owner is awake. signalsInProgress counts the goroutines
	// that are signalling the backend, whose descriptors Close must keep open until they are done.
	wakeRequested     atomic.Bool
	sleeping          atomic.Bool
	signalsInProgress atomic.Int32

	// usesOverlay is set once the ring has opened a file on overlayfs.
	usesOverlay atomic.Bool

	logDirectRefusedOnce sync.Once
}

// New creates a ring. If io_uring is unavailable and opts.Backend is Uring, the error says what to change. With Auto,
// that text becomes the ring's Reason.
func New(opts Options) (*Ring, error) { return newRing(opts, newUring) }

// newRing is New with a replaceable constructor for the io_uring backend.
func newRing(opts Options, makeUring func(entries int, r *Ring) (backend, error)) (*Ring, error) {
	opts.normalize()
	r := &Ring{log: opts.Logger}
	r.fileWorkers = newWorkers(maxFileWorkers, r.runOnFileWorker)
	r.pageCacheWorker = &batchWorker{run: r.runOnPageCacheWorker}
	switch opts.Backend {
	case Auto, Uring:
		b, err := makeUring(opts.Entries, r)
		if err == nil {
			r.backend = b
			if modelBuild { // the pread backend gets the model from transfer
				r.backend = &modelBackend{backend: b, r: r, flushTime: modelFlushTime}
			}
			return r, nil
		}
		if opts.Backend == Uring {
			return nil, fmt.Errorf("ring: io_uring is unavailable: %w", err)
		}
		r.backendReason = err.Error()
		r.log.Warn("io_uring is unavailable; falling back to pread and pwrite", logevent.UringUnavailable.Attr(), "reason", r.backendReason)
	case Pread:
		r.backendReason = "the pread backend was asked for"
	default:
		return nil, fmt.Errorf("ring: unknown backend %d", opts.Backend)
	}
	r.backend = newPread(opts.Workers, r.runOnDataWorker)
	return r, nil
}

// Backend returns "io_uring" or "pread".
func (r *Ring) Backend() string { return r.backend.name() }

// Reason says why io_uring is not in use and what to change. It is empty if io_uring is in use.
func (r *Ring) Reason() string { return r.backendReason }

// Stats returns the ring's counters. Any goroutine may call it.
func (r *Ring) Stats() Stats { return r.stats.snapshot() }

// InFlight returns the number of operations submitted whose Done hasn't run yet.
func (r *Ring) InFlight() int { return r.opsInFlight }

// Submit takes ownership of op until its Done runs. It never blocks, and does not limit the number of operations. The
// kernel may not see op until the next Poll, Wait or Flush, so that several operations share a system call. Every
// result, including an error, is delivered through Done, which never runs inside Submit.
func (r *Ring) Submit(op *Op) {
	if op.Done == nil {
		panic("ring: Op submitted without Done")
	}
	if op.inFlight {
		panic("ring: Op submitted again before its Done")
	}
	op.inFlight = true
	op.N, op.Err, op.Direct, op.Names = 0, nil, false, nil
	op.transferredBytes, op.retries = 0, 0
	r.opsInFlight++
	switch {
	case r.closing:
		r.fail(op, ErrClosed)
	case !op.Kind.valid() || op.Off < 0:
		// A negative offset must not reach io_uring, which takes -1 to mean the file's current position.
		r.fail(op, unix.EINVAL)
	case op.isBufferedWrite(), op.Kind == Uncache:
		r.pageCacheWorker.submit(op)
	case op.Kind.isDataOp() && op.Inline, op.Kind == Cached && r.canUseCachestat():
		r.inlineOps.push(op)
	case op.Kind.isDataOp():
		r.backend.submit(op)
	default:
		r.fileWorkers.submit(op)
	}
}

// fail makes op complete with an error at the next Poll or Wait.
func (r *Ring) fail(op *Op, cause error) {
	op.Err = opError(op, cause)
	r.localCompletions.push(op)
}

// complete records a finished operation and runs its Done.
func (r *Ring) complete(op *Op) {
	r.opsInFlight--
	op.inFlight = false
	if op.Kind.isDataOp() {
		r.stats.countCompletedOp(op)
	}
	op.Done(op)
}

// Execute runs a data operation and its Done synchronously, with ordinary system calls. Any goroutine may call it,
// because it does not touch the ring's queues. The ring must not be closed meanwhile.
func (r *Ring) Execute(op *Op) {
	if op.Done == nil || op.inFlight || !op.Kind.isDataOp() {
		panic("ring: Execute of an Op that is in flight, has no Done or moves no data")
	}
	op.N, op.Err, op.transferredBytes, op.retries = 0, nil, 0, 0
	runDataOp(op, &r.stats)
	r.stats.countCompletedOp(op)
	op.Done(op)
}

// Poll passes all submitted operations to the kernel, runs Done for those that are complete, and returns their number.
// It blocks only for Inline operations. Operations that a Done submits may wait for the next Poll, Wait or Flush. A
// failure of the ring itself is returned by the next Wait.
func (r *Ring) Poll() int {
	n := r.reap()
	r.flush()
	r.runInline()
	return n + r.reap()
}

// Wait passes all submitted operations to the kernel, and blocks until a Done has run, Wake is called or timeout has
// passed. A negative timeout means no limit. It returns how many Done callbacks ran. If Wake was called since the last
// Wait returned, it returns at once, and the waker's earlier writes are visible. An error is a permanent failure of the
// ring itself, and leaves operations in flight.
func (r *Ring) Wait(timeout time.Duration) (int, error) {
	if r.closed {
		return r.reap(), ErrClosed
	}
	var deadline time.Time
	if timeout > 0 {
		deadline = time.Now().Add(timeout)
	}
	if !r.inlineOps.empty() {
		r.flush() // start the other operations before blocking
		r.runInline()
	}
	for slept := false; ; {
		n := r.reap()
		left := timeout
		if timeout > 0 {
			left = time.Until(deadline)
		}
		expired := timeout >= 0 && left <= 0
		if woken := r.wakeRequested.Load() && r.wakeRequested.Swap(false); n > 0 || woken || expired {
			if !slept {
				r.flush()
				if n == 0 {
					n = r.reap()
				}
			}
			return n, r.err
		}
		if r.err != nil {
			return 0, r.err
		}
		slept = r.sleepUnlessWoken(left) || slept
	}
}

// Sleep is like Wait, but runs no Done and no Inline operation, and may return early. It lets the owner release the
// lock that its callbacks need while it waits. Call Poll afterwards.
func (r *Ring) Sleep(timeout time.Duration) error {
	if r.closed {
		return ErrClosed
	}
	if r.err == nil && r.inlineOps.empty() && r.localCompletions.empty() {
		r.sleepUnlessWoken(timeout)
	}
	r.wakeRequested.Store(false)
	return r.err
}

// sleepUnlessWoken sleeps in the backend, unless a wake-up or a worker's result is pending. It reports whether it slept.
func (r *Ring) sleepUnlessWoken(timeout time.Duration) bool {
	r.pageCacheWorker.flush()
	r.sleeping.Store(true)
	defer r.sleeping.Store(false)
	if r.wakeRequested.Load() || r.workerCompletions.nonEmpty.Load() {
		return false
	}
	r.err = r.backend.sleep(timeout)
	return true
}

// Wake makes the current Wait, or else the next one, return. It is cheap, especially while the owner is awake. Any
// goroutine may call it.
func (r *Ring) Wake() {
	r.wakeRequested.Store(true)
	r.signal()
}

// signal wakes the owner if it is sleeping.
func (r *Ring) signal() {
	if !r.sleeping.Load() {
		return
	}
	r.signalsInProgress.Add(1)
	if r.sleeping.CompareAndSwap(true, false) {
		r.backend.signal()
	}
	r.signalsInProgress.Add(-1)
}

// Close waits for the operations in flight, runs their Done, and frees the ring. Operations submitted after the call
// fail with ErrClosed. If Close returns an error, the kernel may still be using the buffers of some operations, so they
// must not be reused.
func (r *Ring) Close() error {
	if r.closed {
		return nil
	}
	r.closing = true
	for r.opsInFlight > 0 {
		if _, err := r.Wait(-1); err != nil {
			return fmt.Errorf("ring: close with %d operations in flight: %w", r.opsInFlight, err)
		}
	}
	r.closed = true
	r.fileWorkers.close()
	r.pageCacheWorker.close()
	// sleeping stays false from now on, so no new signal can reach the backend.
	for r.signalsInProgress.Load() != 0 {
		runtime.Gosched()
	}
	return r.backend.close()
}

// reap runs Done for every operation that is known to have finished, and returns their number.
func (r *Ring) reap() int {
	if r.reaping {
		panic("ring: Poll, Wait or Close called from Done")
	}
	r.reaping = true
	ended := r.localCompletions
	r.localCompletions = opList{}
	n := r.completeAll(ended) + r.completeAll(r.workerCompletions.take())
	if !r.closed { // Close has freed the backend
		n += r.backend.reap()
	}
	r.reaping = false
	return n
}

func (r *Ring) completeAll(l opList) int {
	n := 0
	for op := l.pop(); op != nil; op = l.pop() {
		r.complete(op)
		n++
	}
	return n
}

// Flush passes all submitted operations except Inline ones to the kernel. It runs no Done. A Done may call it, so that
// the operations that it submitted do not wait for the next Poll.
func (r *Ring) Flush() { r.flush() }

func (r *Ring) flush() {
	r.pageCacheWorker.flush()
	if r.err == nil && !r.closed {
		r.err = r.backend.flush()
	}
}

// runInline runs the queued operations that execute on the owner's thread. The next reap runs their Done.
func (r *Ring) runInline() {
	for op := r.inlineOps.pop(); op != nil; op = r.inlineOps.pop() {
		if op.Kind == Cached {
			runCachestat(op)
		} else {
			runDataOp(op, &r.stats)
		}
		r.localCompletions.push(op)
	}
}

// runOnDataWorker runs on a data worker.
func (r *Ring) runOnDataWorker(op *Op) {
	runDataOp(op, &r.stats)
	r.workerCompletions.add(op)
	r.signal()
}

// runOnFileWorker runs on a file worker.
func (r *Ring) runOnFileWorker(op *Op) {
	runFileSystemOp(op, r.logDirectRefused)
	if op.Kind == Open && op.Err == nil && isOnOverlay(op.FD) {
		r.usesOverlay.Store(true)
	}
	r.workerCompletions.add(op)
	r.signal()
}

// runOnPageCacheWorker runs on the page-cache worker.
func (r *Ring) runOnPageCacheWorker(batch opList) {
	bytesSinceYield := 0
	for op := batch.head; op != nil; op = op.next {
		if bytesSinceYield >= bytesBetweenYields {
			bytesSinceYield = 0
			Yield()
		}
		if op.Kind == Uncache {
			runFileSystemOp(op, r.logDirectRefused)
		} else {
			runDataOp(op, &r.stats)
		}
		bytesSinceYield += max(op.N, BlockSize)
	}
	r.workerCompletions.addAll(batch)
	r.signal()
}

func (r *Ring) logDirectRefused(path string) {
	r.logDirectRefusedOnce.Do(func() {
		r.log.Warn("the file system does not support O_DIRECT; using the page cache", logevent.DirectIOUnavailable.Attr(), "path", path)
	})
}

func ceilPow2(n int) int {
	p := 1
	for p < n {
		p <<= 1
	}
	return p
}
