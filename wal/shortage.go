package wal

import (
	"time"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
)

const (
	// shortageRetryInterval is the delay before retrying an operation that lacked space, memory or descriptors.
	shortageRetryInterval = time.Second
	// A shortage is logged when it begins, after shortageWarnAfter, and whenever its duration has doubled. It is logged
	// as over after shortageOverAfter without a failure.
	shortageWarnAfter = time.Minute
	shortageOverAfter = 5 * time.Second
	// diskFullOverAfter is how long after the last failure the disk stops counting as full. Every waiting operation is
	// retried within that time.
	diskFullOverAfter = 2 * shortageRetryInterval
	// maxEarlyFlushes bounds the files that are flushed at once to get their descriptors back.
	maxEarlyFlushes = 64
)

// retryQueue holds the operations that wait for a scarce resource, and logs when the shortage begins and ends.
type retryQueue struct {
	// beginMessage and endMessage are logged when the shortage begins and ends.
	beginMessage, endMessage string
	beginEvent, endEvent     logevent.ID
	retries                  []func()
	retryAt                  time.Duration

	inShortage                    bool
	diskFull                      bool          // an operation lacked disk space, and may still lack it
	firstFailureAt, lastFailureAt time.Duration // the first and the latest failure
	warnAt                        time.Duration
}

// wait queues retry for an operation that failed with err, and logs the shortage.
func (w *retryQueue) wait(s *Store, op string, err error, retry func()) {
	if !w.inShortage {
		w.inShortage, w.firstFailureAt, w.warnAt = true, s.now, s.now+shortageWarnAfter
		s.log.Warn(w.beginMessage, w.beginEvent.Attr(), "dir", s.o.Dir, "op", op, "err", err)
	} else if s.now >= w.warnAt {
		w.warnAt = s.now + (s.now - w.firstFailureAt)
		s.log.Warn(w.beginMessage, w.beginEvent.Attr(), "dir", s.o.Dir, "op", op, "err", err,
			"since", s.now-w.firstFailureAt)
	}
	w.diskFull = w.diskFull || NoSpace(err)
	w.lastFailureAt = s.now
	w.enqueue(s, retry)
}

// enqueue queues retry without logging a shortage.
func (w *retryQueue) enqueue(s *Store, retry func()) {
	if len(w.retries) == 0 {
		w.retryAt = s.now + shortageRetryInterval
	}
	w.retries = append(w.retries, retry)
}

// step runs the retries when they are due, and ends a shortage that is over.
func (w *retryQueue) step(s *Store) {
	if len(w.retries) > 0 && s.now >= w.retryAt {
		w.lastFailureAt = max(w.lastFailureAt, s.now-shortageRetryInterval) // a late retry needs time to fail before the shortage can end
		w.retryAll()
	}
	if w.diskFull && len(w.retries) == 0 && s.now >= w.lastFailureAt+diskFullOverAfter {
		w.diskFull = false
	}
	if w.inShortage && len(w.retries) == 0 && s.now >= w.lastFailureAt+shortageOverAfter {
		w.inShortage = false
		s.log.Info(w.endMessage, w.endEvent.Attr(), "lasted", w.lastFailureAt-w.firstFailureAt)
	}
}

// retryAll runs all queued retries now.
func (w *retryQueue) retryAll() {
	list := w.retries
	w.retries = nil
	for _, retry := range list {
		retry()
	}
}

// nextStepAt returns when step has something to do.
func (w *retryQueue) nextStepAt() time.Duration {
	switch {
	case len(w.retries) > 0:
		return w.retryAt
	case w.diskFull:
		return w.lastFailureAt + diskFullOverAfter
	case w.inShortage:
		return w.lastFailureAt + shortageOverAfter
	default:
		return Never
	}
}

// waitForSpace queues retry until there may be disk space again.
func (s *Store) waitForSpace(what string, err error, retry func()) {
	if NoSpace(err) {
		s.trash.shared.Hurry(s.now)
		// The disk is not full while emptying the trash may help, or may just have helped.
		if s.trash.shared.Bytes()+s.freeSpace.trashBytes > 0 && !s.recovering && !s.closing.started {
			s.spaceWaiters.enqueue(s, retry)
			return
		}
	}
	s.spaceWaiters.wait(s, what, err, retry)
}

// retryOnShortage queues retry if err is a lack of space or descriptors, and reports whether it did.
func (s *Store) retryOnShortage(what string, err error, retry func()) bool {
	if NoSpace(err) {
		s.waitForSpace(what, err, retry)
		return true
	}
	return diskio.NoFiles(err) && s.files.waitForDescriptor(what, err, retry)
}

// syncDir flushes a directory. If it cannot get a descriptor, no flush was attempted, so it is safe to retry.
func (s *Store) syncDir(work stat.Work, dir string, then func(*ring.Op)) {
	s.submitAs(work, ring.Op{Kind: ring.SyncDir, Path: dir}, func(op *ring.Op) {
		if !diskio.NoFiles(op.Err) || !s.files.waitForDescriptor("flush directory", op.Err, func() {
			if s.err == nil { // as in runFileOp
				s.syncDir(work, dir, then)
			}
		}) {
			then(op)
		}
	})
}

// freeSpace tracks the space left on the file system.
type freeSpace struct {
	s                       *Store
	bytes                   int64         // -1 until it is known
	bytesWrittenSinceLookup int64         // written since the last lookup, and already subtracted
	nextLookupAt            time.Duration // of the next lookup
	busy                    bool
	// trashBytes were in the device's trash when the last lookup began.
	trashBytes int64
}

// spend counts bytes that are about to be written to files.
func (f *freeSpace) spend(n int) {
	f.bytesWrittenSinceLookup += int64(n)
	if f.bytes > 0 {
		f.bytes = max(f.bytes-int64(n), 0)
	}
}

// step refreshes the free space when due, except during a shutdown, which it would only delay.
func (f *freeSpace) step() {
	s := f.s
	if s.closing.started || f.busy || (s.now < f.nextLookupAt && f.bytesWrittenSinceLookup < freeSpaceCheckBytes) {
		return
	}
	f.lookUp()
}

func (f *freeSpace) lookUp() {
	f.busy = true
	trashBytes := f.s.trash.shared.Bytes() // first, so that bytes freed meanwhile are not missed
	f.s.submit(ring.Op{Kind: ring.StatFS, Path: f.s.o.Dir}, func(op *ring.Op) {
		f.busy = false
		f.nextLookupAt, f.bytesWrittenSinceLookup, f.trashBytes = f.s.now+freeSpaceCheckInterval, 0, 0
		if op.Err == nil {
			f.bytes, f.trashBytes = op.Size, trashBytes
		}
	})
}
