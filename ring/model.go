package ring

import (
	"errors"
	"time"

	"golang.org/x/sys/unix"
)

// The build tag modeldisk models a device that runs any number of flushes in parallel, each in a fixed time. It lets a
// small machine benchmark many shards. Data only reaches the page cache, so nothing is durable.

// modelFlushTime is the modelled flush time, from MORTARMQ_MODEL_FLUSH.
var modelFlushTime time.Duration

func (k Kind) flushes() bool { return k == WriteSync || k == Sync }

// skipFlush runs op without its flush: a WriteSync becomes a plain write, and a Sync does nothing.
func skipFlush(op *Op, c *counters) {
	for ended := op.Kind == Sync; !ended; {
		start, length := op.nextTransferRange()
		c.syscalls.Add(1)
		n, err := unix.Pwrite(op.FD, op.Buf[start:start+length], op.Off+int64(start))
		ended = op.recordTransfer(start, n, err)
	}
}

// modelTransfer runs op without its flush, and blocks the thread until flushTime has passed.
func modelTransfer(op *Op, c *counters, flushTime time.Duration) {
	began := time.Now()
	skipFlush(op, c)
	// time.Sleep would release the thread, and round up to a millisecond.
	left := unix.NsecToTimespec(int64(max(flushTime-time.Since(began), 0)))
	for errors.Is(unix.Nanosleep(&left, &left), unix.EINTR) {
		continue
	}
}

// modelBackend completes flushing operations after a fixed time, and passes all others on.
type modelBackend struct {
	backend
	r               *Ring
	flushTime       time.Duration
	delayedOps      opList
	completionTimes []time.Time // when each operation in delayedOps completes
}

func (b *modelBackend) submit(op *Op) {
	if !op.Kind.flushes() {
		b.backend.submit(op)
		return
	}
	b.completionTimes = append(b.completionTimes, time.Now().Add(b.flushTime))
	b.delayedOps.push(op)
	skipFlush(op, &b.r.stats)
}

func (b *modelBackend) reap() (n int) {
	for now := time.Now(); len(b.completionTimes) > 0 && b.completionTimes[0].Before(now); n++ {
		b.completionTimes = append(b.completionTimes[:0], b.completionTimes[1:]...)
		b.r.complete(b.delayedOps.pop())
	}
	return n + b.backend.reap()
}

func (b *modelBackend) sleep(d time.Duration) error {
	if len(b.completionTimes) > 0 {
		if left := max(time.Until(b.completionTimes[0]), 0); d < 0 || left < d {
			d = left
		}
	}
	return b.backend.sleep(d)
}
