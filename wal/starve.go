package wal

import (
	"time"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/internal/diskio"
)

const (
	// retryEvery is how long what failed for lack of space, memory or descriptors waits before it is tried again.
	retryEvery = time.Second
	// A shortage is logged when it begins, after warnAfter, then each time it has lasted twice as long, and when nothing
	// has run short for calmAfter.
	warnAfter = time.Minute
	calmAfter = 5 * time.Second
	// roomAfter is how long nothing must have failed for want of space for there to be some: everything is tried again
	// meanwhile.
	roomAfter = 2 * retryEvery
	// earlyFlushes bounds the files that are flushed at once to get their descriptors back.
	earlyFlushes = 64
)

// shortage is what waits because something has run short, and how long that has been so.
type shortage struct {
	// what says in the log what is missing, over that there is enough again.
	what, over           string
	whatEvent, overEvent logevent.ID
	list                 []func()
	retryAt              time.Duration

	active      bool
	full        bool          // it is the disk's space, and nothing says that there is some again
	since, last time.Duration // when it began, when something last ran short
	warnAt      time.Duration
}

// wait adds something to try again.
func (w *shortage) wait(s *Store, op string, err error, retry func()) {
	if !w.active {
		w.active, w.since, w.warnAt = true, s.now, s.now+warnAfter
		s.log.Warn(w.what, w.whatEvent.Attr(), "op", op, "err", err)
	} else if s.now >= w.warnAt {
		w.warnAt = s.now + (s.now - w.since)
		s.log.Warn(w.what, w.whatEvent.Attr(), "op", op, "err", err, "since", s.now-w.since)
	}
	w.full = w.full || NoSpace(err)
	w.last = s.now
	w.enqueue(s, retry)
}

// enqueue adds something to try again without logging a shortage.
func (w *shortage) enqueue(s *Store, retry func()) {
	if len(w.list) == 0 {
		w.retryAt = s.now + retryEvery
	}
	w.list = append(w.list, retry)
}

// step tries again when it is time to, and ends a shortage that is over.
func (w *shortage) step(s *Store) {
	if len(w.list) > 0 && s.now >= w.retryAt {
		w.last = max(w.last, s.now-retryEvery) // a late retry needs time to fail before the shortage can end
		w.run()
	}
	if w.full && len(w.list) == 0 && s.now >= w.last+roomAfter {
		w.full = false
	}
	if w.active && len(w.list) == 0 && s.now >= w.last+calmAfter {
		w.active = false
		s.log.Info(w.over, w.overEvent.Attr(), "lasted", w.last-w.since)
	}
}

// run tries everything again.
func (w *shortage) run() {
	list := w.list
	w.list = nil
	for _, retry := range list {
		retry()
	}
}

// next returns when step has something to do.
func (w *shortage) next() time.Duration {
	switch {
	case len(w.list) > 0:
		return w.retryAt
	case w.full:
		return w.last + roomAfter
	case w.active:
		return w.last + calmAfter
	default:
		return Never
	}
}

// starve lets retry run when there may be space again.
func (s *Store) starve(what string, err error, retry func()) {
	s.space.wait(s, what, err, retry)
}

// lacks tells whether an operation has failed for lack of space or of descriptors; then retry runs when there may be some again.
func (s *Store) lacks(what string, err error, retry func()) bool {
	if NoSpace(err) {
		s.starve(what, err, retry)
		return true
	}
	return diskio.NoFiles(err) && s.files.starve(what, err, retry)
}

// syncDir flushes a directory. It takes a descriptor: where there is none, nothing was flushed, and it is done when there is.
func (s *Store) syncDir(dir string, then func(*ring.Op)) {
	s.do(ring.Op{Kind: ring.SyncDir, Path: dir}, func(op *ring.Op) {
		if !diskio.NoFiles(op.Err) || !s.files.starve("flush directory", op.Err, func() {
			if s.err == nil { // as in chain
				s.syncDir(dir, then)
			}
		}) {
			then(op)
		}
	})
}

// freeSpace tracks the space left on the file system.
type freeSpace struct {
	s     *Store
	bytes int64         // -1 until it is known
	spent int64         // written since the last lookup, and already subtracted
	at    time.Duration // of the next lookup
	busy  bool
}

// spend counts bytes that are about to be written to files.
func (f *freeSpace) spend(n int) {
	f.spent += int64(n)
	if f.bytes > 0 {
		f.bytes = max(f.bytes-int64(n), 0)
	}
}

// step looks the free space up. A shutdown doesn't want to know, and would wait for it.
func (f *freeSpace) step() {
	s := f.s
	if s.closing.started || f.busy || s.now < f.at && f.spent < statBytes {
		return
	}
	f.busy = true
	s.do(ring.Op{Kind: ring.StatFS, Path: s.o.Dir}, f.found)
}

func (f *freeSpace) found(op *ring.Op) {
	f.busy = false
	f.at, f.spent = f.s.now+statEvery, 0
	if op.Err == nil {
		f.bytes = op.Size
	}
}
