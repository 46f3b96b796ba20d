package wal

import (
	"fmt"
	"syscall"
)

// replayMemoryDivisor limits the replayed records that wait in memory on a full disk to 1/replayMemoryDivisor of the
// buffer pool.
const replayMemoryDivisor = 2

// retainUnwritten keeps a reference to a round with messages until they have been written back.
func (o *recoverer) retainUnwritten(r *Round) {
	for i := range r.Entries {
		if r.Entries[i].Stream.Kind == Messages {
			r.Retain()
			o.unwrittenRounds = append(o.unwrittenRounds, r)
			return
		}
	}
}

// releaseWrittenRounds releases the retained rounds that have been written back.
func (o *recoverer) releaseWrittenRounds() {
	n := 0
	for n < len(o.unwrittenRounds) && o.unwrittenRounds[n].Number <= o.s.lastWritten.Round {
		o.unwrittenRounds[n].Release()
		o.unwrittenRounds[n] = nil
		n++
	}
	o.unwrittenRounds = append(o.unwrittenRounds[:0], o.unwrittenRounds[n:]...)
}

// writeBackReplayed writes all pending records to their files. On a full disk they stay in memory until there is space.
// They are safe in the journal, so the broker can start as long as it has enough memory.
func (o *recoverer) writeBackReplayed() error {
	s := o.s
	retried := false
	for s.Step(0); s.writer.pendingBytes > 0 || s.writer.pass.active; s.Step(0) {
		switch {
		case s.err != nil:
			return s.err
		case s.opsInFlight > 0 || !s.spaceWaiters.diskFull:
			if err := o.disk.WaitOne(); err != nil {
				return err
			}
		case !retried && len(s.spaceWaiters.retries) > 0:
			// Truncating other files may have freed space.
			retried = true
			s.spaceWaiters.retryAll()
		default:
			o.releaseWrittenRounds()
			return o.checkBacklogMemory()
		}
	}
	o.releaseWrittenRounds()
	return s.err
}

// checkBacklogMemory fails if the records that wait for disk space leave too little memory to serve clients.
func (o *recoverer) checkBacklogMemory() error {
	pool := o.s.o.Pool
	if used, limit := pool.InUse(), pool.Limit()/replayMemoryDivisor; used > limit {
		return fmt.Errorf("the disk is full, and the journal's unwritten records need more than %d bytes of memory: free some space in %s and restart: %w",
			limit, o.s.o.Dir, syscall.ENOSPC)
	}
	return nil
}

// measureFreeSpace measures the free space, so that it is known before the first publish.
func (o *recoverer) measureFreeSpace() error {
	s := o.s
	s.freeSpace.lookUp()
	return o.io.WaitFor(func() bool { return !s.freeSpace.busy })
}
