//go:build uring

package ring

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"

	"github.com/pawelgaczynski/giouring"
	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/internal/logevent"
)

const (
	// completionQueueFactor is the size of the completion queue relative to the submission queue. It leaves space for
	// wake-ups besides one completion for each operation in flight, so that the queue does not overflow.
	completionQueueFactor = 4

	// wakeSlot is the slot number in completions of the eventfd poll.
	wakeSlot = 1<<32 - 1

	// kernelBusyPause is how long the owner waits if the kernel has no memory for a submission (EAGAIN) and there is no
	// completion to reap.
	kernelBusyPause = 100 * time.Microsecond
)

// slot holds one operation while it is in the kernel. gen counts the slot's uses, so a completion with another
// generation is stale. transferStart is the offset in Op.Buf of the part being transferred.
type slot struct {
	op            *Op
	gen           uint32
	transferStart int
}

// uringBackend runs data operations through io_uring.
//
// user_data is generation<<32 + slot number, never a pointer. The slot table keeps operations alive for the garbage
// collector, and the generation reveals stale completions. There is one slot fewer than there are submission entries,
// and each slot queues at most one entry, so an entry is always free for a slot's operation and for the wake-up poll.
//
// The backend uses giouring only for setup, queue access and the plain io_uring_enter wrappers. Those report errno but
// neither retry after EINTR nor wait for a completion, so this package does both.
type uringBackend struct {
	r    *Ring
	ring *giouring.Ring
	// enabled is set once the owner's thread has switched the ring on.
	enabled bool

	slots     []slot
	freeSlots []uint32
	// opsAwaitingSlot holds operations that wait for a slot, in order.
	opsAwaitingSlot opList
	// opsInKernel counts slots in use. It does not change during a sleep, so it tells signal which kind to end.
	opsInKernel atomic.Int32

	// idle is where the owner sleeps while no operation is in the kernel. It has its own eventfd, because a write to
	// wakeFD would also complete the poll, and so end the next sleep in the ring early.
	idle *Sleeper

	// wakeFD is the non-blocking eventfd that ends a sleep in the ring. wakeGen is the generation of the poll on it.
	wakeFD         int
	wakeGen        uint32
	wakePollActive bool

	timeout syscall.Timespec
}

func newUring(entries int, r *Ring) (backend, error) {
	return newUringWith(entries, r, setupFlagChoices[:])
}

// newUringWith is newUring with the set-up flags to try.
func newUringWith(entries int, r *Ring, choices []uint32) (backend, error) {
	ring, flags, err := setupRing(entries, choices)
	if err != nil {
		return nil, err
	}
	wakeFD, err := unix.Eventfd(0, unix.EFD_CLOEXEC|unix.EFD_NONBLOCK)
	if err != nil {
		ring.QueueExit()
		return nil, fmt.Errorf("eventfd: %w", err)
	}
	idle, err := NewSleeper()
	if err != nil {
		ring.QueueExit()
		return nil, errors.Join(err, unix.Close(wakeFD))
	}
	b := &uringBackend{r: r, ring: ring, idle: idle, wakeFD: wakeFD, slots: make([]slot, entries-1)}
	b.freeSlots = make([]uint32, len(b.slots))
	for i := range b.freeSlots {
		b.freeSlots[i] = uint32(len(b.freeSlots) - 1 - i)
	}
	r.log.Debug("io_uring is set up", "entries", entries, "flags", flagNames(flags))
	return b, nil
}

func (b *uringBackend) name() string { return "io_uring" }

// enable switches the ring on, which makes the calling thread its only submitter.
func (b *uringBackend) enable() error {
	if b.enabled {
		return nil
	}
	if _, err := b.ring.EnableRings(); err != nil {
		return fmt.Errorf("ring: enable io_uring: %w", err)
	}
	b.enabled = true
	return nil
}

func (b *uringBackend) submit(op *Op) {
	// Operations that are already waiting for a slot go first.
	if !b.opsAwaitingSlot.empty() || len(b.freeSlots) == 0 {
		b.opsAwaitingSlot.push(op)
		return
	}
	b.start(op)
}

// start gives op a slot, of which one must be free, and queues its first entry.
func (b *uringBackend) start(op *Op) {
	last := len(b.freeSlots) - 1
	index := b.freeSlots[last]
	b.freeSlots = b.freeSlots[:last]
	b.opsInKernel.Add(1)
	b.slots[index].op = op
	b.queueNextPart(index)
}

// queueNextPart makes the submission entry for the next part of the operation in a slot.
func (b *uringBackend) queueNextPart(index uint32) {
	s := &b.slots[index]
	s.gen++
	op := s.op
	sqe := b.nextSQE()
	sqe.Fd = int32(op.FD)
	sqe.UserData = userData(index, s.gen)
	if op.Kind == Sync {
		sqe.OpCode = giouring.OpFsync
		sqe.OpcodeFlags = giouring.FsyncDatasync
		return
	}
	start, length := op.nextTransferRange()
	s.transferStart = start
	part := op.Buf[start : start+length]
	sqe.Addr = uint64(uintptr(unsafe.Pointer(unsafe.SliceData(part))))
	sqe.Len = uint32(len(part))
	sqe.Off = uint64(op.Off) + uint64(start)
	switch op.Kind {
	case Read:
		sqe.OpCode = giouring.OpRead
	case WriteSync:
		sqe.OpCode = giouring.OpWrite
		sqe.OpcodeFlags = unix.RWF_DSYNC
	default:
		sqe.OpCode = giouring.OpWrite
	}
	if op.Kind != Read && !op.MayBlock {
		sqe.Flags = giouring.SqeAsync
	}
}

// nextSQE returns a zeroed submission entry. giouring's Prepare functions are not used, because they leave fields from
// the entry's previous use.
func (b *uringBackend) nextSQE() *giouring.SubmissionQueueEntry {
	sqe := b.ring.GetSQE()
	if sqe == nil {
		panic("ring: submission queue full with a slot free")
	}
	*sqe = giouring.SubmissionQueueEntry{}
	b.r.stats.sqes.Add(1)
	return sqe
}

// armWakePoll queues a poll of the eventfd, unless one is active.
func (b *uringBackend) armWakePoll() {
	if b.wakePollActive {
		return
	}
	b.wakePollActive = true
	b.wakeGen++
	sqe := b.nextSQE()
	sqe.OpCode = giouring.OpPollAdd
	sqe.Fd = int32(b.wakeFD)
	sqe.Len = giouring.PollAddMulti
	sqe.OpcodeFlags = unix.POLLIN
	sqe.UserData = userData(wakeSlot, b.wakeGen)
}

func (b *uringBackend) reap() int {
	n := 0
	// Reap only the completions that are ready now. Operations that a Done submits need another io_uring_enter first.
	for ready := b.ring.CQReady(); ready > 0; ready-- {
		cqe, err := b.ring.PeekCQE()
		if err != nil || cqe == nil {
			break
		}
		// The kernel may overwrite the entry as soon as it is marked seen.
		c := *cqe
		b.ring.CQESeen(cqe)
		n += b.handleCompletion(c.UserData, c.Res, c.Flags)
	}
	return n
}

// handleCompletion handles one completion and returns the number of operations that ended with it.
func (b *uringBackend) handleCompletion(data uint64, res int32, flags uint32) int {
	index, gen := uint32(data), uint32(data>>32)
	if index == wakeSlot && gen == b.wakeGen && b.wakePollActive {
		b.handleWakePoll(res, flags)
		return 0
	}
	if int64(index) >= int64(len(b.slots)) || b.slots[index].op == nil || b.slots[index].gen != gen {
		b.r.stats.staleCompletions.Add(1)
		b.r.log.LogAttrs(context.Background(), slog.LevelError, "io_uring completed an operation that is not in flight",
			logevent.StaleCompletion.Attr(), slog.Uint64("user_data", data), slog.Int("result", int(res)))
		return 0
	}
	s := &b.slots[index]
	op := s.op
	var err error
	if res < 0 {
		err = syscall.Errno(-res)
		res = 0
	}
	if err == syscall.ECANCELED && op.retries < maxRetries {
		// This package never cancels operations. io_uring reports ECANCELED for one that it never started because it
		// could not create a worker, owing to a pending signal or a process limit (Linux, io_uring/io-wq.c,
		// create_worker_cont). Retrying is therefore safe, even for a flush.
		op.retries++
		b.queueNextPart(index)
		return 0
	}
	if !op.recordTransfer(s.transferStart, int(res), err) {
		b.queueNextPart(index)
		return 0
	}
	s.op = nil
	s.gen++ // a second completion of this use would be stale
	b.freeSlots = append(b.freeSlots, index)
	b.opsInKernel.Add(-1)
	if next := b.opsAwaitingSlot.pop(); next != nil {
		b.start(next)
	}
	b.r.complete(op)
	return 1
}

// handleWakePoll handles a completion of the poll on the eventfd.
func (b *uringBackend) handleWakePoll(res int32, flags uint32) {
	b.drainWakeFD()
	if flags&giouring.CQEFMore != 0 {
		return
	}
	// The multishot poll has ended, for example because the completion queue was full. The next sleep starts another.
	b.wakePollActive = false
	if res < 0 && res != -int32(unix.ECANCELED) {
		b.r.err = fmt.Errorf("ring: io_uring poll of the wake-up eventfd: %w", syscall.Errno(-res))
	}
}

// drainWakeFD resets the eventfd. EAGAIN only means that it was already reset.
func (b *uringBackend) drainWakeFD() {
	var buf [8]byte
	b.r.stats.syscalls.Add(1)
	_, _ = unix.Read(b.wakeFD, buf[:])
}

func (b *uringBackend) signal() {
	fd := b.wakeFD
	if b.opsInKernel.Load() == 0 {
		fd = b.idle.fd
	}
	one := [8]byte{1}
	b.r.stats.syscalls.Add(1)
	for {
		// EAGAIN means that the counter is full, so a wake-up is already pending. The write never blocks, and a raw
		// system call lets the caller keep its Go processor if the woken thread preempts it.
		_, _, errno := unix.RawSyscall(unix.SYS_WRITE, uintptr(fd), uintptr(unsafe.Pointer(&one)), 8)
		if errno != unix.EINTR {
			return
		}
	}
}

func (b *uringBackend) flush() error {
	if b.opsInKernel.Load() == 0 && b.ring.SQReady() == 0 {
		return nil
	}
	if err := b.enable(); err != nil {
		return err
	}
	for {
		b.r.stats.syscalls.Add(1)
		_, err := b.ring.SubmitAndGetEvents()
		switch {
		case err == nil && b.ring.SQReady() == 0:
			return nil
		case err == nil, errors.Is(err, unix.EINTR):
			// The kernel stops at an entry that it refuses, and takes the rest at the next call.
		default:
			// If the kernel is busy, the remaining entries stay queued for the next call.
			return enterError(err)
		}
	}
}

func (b *uringBackend) sleep(d time.Duration) error {
	if err := b.enable(); err != nil {
		return err
	}
	if b.opsInKernel.Load() == 0 {
		return b.sleepIdle(d)
	}
	b.armWakePoll()
	b.r.stats.syscalls.Add(1)
	var err error
	if d < 0 {
		_, err = b.ring.SubmitAndWait(1)
	} else {
		b.timeout = syscall.NsecToTimespec(int64(d))
		_, err = b.ring.SubmitAndWaitTimeout(1, &b.timeout, nil)
	}
	if kernelBusy(err) && b.ring.CQReady() == 0 {
		time.Sleep(kernelBusyPause)
	}
	return enterError(err)
}

// sleepIdle sleeps outside the ring. Linux counts a wait in io_uring_enter as a wait for I/O while any request is
// pending, even the wake-up poll, so an idle broker would show full I/O pressure. IORING_ENTER_NO_IOWAIT would prevent
// that only from Linux 6.15 on.
func (b *uringBackend) sleepIdle(d time.Duration) error {
	// This enters the kernel only if that has deferred work, such as releasing the file of a completed operation.
	if _, err := b.ring.Submit(); enterError(err) != nil {
		return enterError(err)
	}
	b.r.stats.syscalls.Add(b.idle.sleep(d))
	return nil
}

// close frees the ring. No operation may be in flight, and signal must not be called any more.
func (b *uringBackend) close() error {
	b.ring.QueueExit()
	return errors.Join(unix.Close(b.wakeFD), b.idle.Close())
}

// kernelBusy reports whether the kernel refused a submission temporarily: it is out of memory, or completions must be
// reaped first.
func kernelBusy(err error) bool { return errors.Is(err, unix.EAGAIN) || errors.Is(err, unix.EBUSY) }

// enterError wraps an error of io_uring_enter. It returns nil for a timeout, an interruption or a busy kernel.
func enterError(err error) error {
	switch {
	case err == nil, kernelBusy(err), errors.Is(err, unix.EINTR), errors.Is(err, unix.ETIME):
		return nil
	case errors.Is(err, unix.EEXIST):
		return fmt.Errorf("ring: io_uring_enter: %w: a ring may only be driven by one goroutine that is locked to its thread", err)
	}
	return fmt.Errorf("ring: io_uring_enter: %w", err)
}

func userData(index, gen uint32) uint64 { return uint64(gen)<<32 | uint64(index) }
