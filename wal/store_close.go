package wal

import (
	"time"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/ring"
)

// closeSideFilesTimeout limits how long a shutdown keeps writing side files, which recovery does not need.
const closeSideFilesTimeout = 10 * time.Second

// closeState is the progress of a clean shutdown.
type closeState struct {
	started bool
	// recordsDurable is set once all records are durable in their files and only side files remain to be written.
	recordsDurable bool
	closed         bool
	// startedAt is when the shutdown began.
	startedAt time.Duration
	// retriedSpaceWaiters is set once the operations that wait for space were retried during the shutdown.
	// gaveUpOnFullDisk is set if they failed again; the next start then replays their records from the journal.
	retriedSpaceWaiters, gaveUpOnFullDisk bool
}

// StartClose begins a clean shutdown. Committed records are written back, flushed and checkpointed, so that the next
// start has nothing to replay; on a full disk they are left in the journal. Save the last deduplication snapshot first,
// add no more rounds, and keep calling Step until Closed.
func (s *Store) StartClose() {
	c := &s.closing
	if c.started {
		return
	}
	c.started, c.startedAt = true, s.now
	s.pausesDisabled = true
	s.atomicWrites.growBuffers(maxShutdownFlushes)
	s.sweep.wanted, s.sweep.scheduled = s.sweep.hasUnsweptData() || s.files.dirtyBytes > 0, false
}

// Closed reports whether the shutdown has finished and no I/O is in flight. After a failure it waits only for the I/O,
// and the files are as a crash would have left them.
func (s *Store) Closed() bool { return s.closing.closed }

func (s *Store) stepClose() {
	c := &s.closing
	if c.recordsDurable && s.now >= c.startedAt+closeSideFilesTimeout {
		s.atomicWrites.cancel(func(*atomicWrite) bool { return true })
	}
	if !c.started || c.closed || s.opsInFlight > 0 || s.reads.activeCount > 0 || s.reads.head != nil {
		return
	}
	if s.err == nil && !s.giveUpIfDiskStaysFull() {
		if s.sweep.wanted || s.writer.pass.active || s.sweep.phase != sweepIdle || s.atomicWrites.busy() || len(s.spaceWaiters.retries) > 0 || len(s.files.fdWaiters.retries) > 0 {
			return
		}
		for _, d := range s.drops.list {
			if d.phase < dropSweeping {
				return
			}
		}
		if !c.recordsDurable {
			c.recordsDurable = true
			s.publishAllSideFiles()
			if s.atomicWrites.busy() || s.opsInFlight > 0 {
				return
			}
		}
	}
	s.scrub.closeFile()
	if s.opsInFlight > 0 {
		return
	}
	if s.files.openCount > 0 || s.table.fd >= 0 {
		s.closeAll()
		if s.opsInFlight > 0 {
			return
		}
	}
	c.closed = true
	s.discardAll()
	s.freeBuffers()
}

// discardAll drops the records that await writeback. The journal still has them.
func (s *Store) discardAll() {
	for _, st := range s.streamList {
		s.writer.discardPendingRuns(st)
	}
	for _, d := range s.drops.list {
		for _, st := range d.streams {
			s.writer.discardPendingRuns(st) // an unfinished pass may have left it with records
		}
	}
}

// giveUpIfDiskStaysFull retries the operations that wait for disk space once and then abandons them, so that a full
// disk cannot block the shutdown. It reports whether it has given up. No I/O is in flight.
func (s *Store) giveUpIfDiskStaysFull() bool {
	c := &s.closing
	switch {
	case c.gaveUpOnFullDisk || !s.spaceWaiters.diskFull || len(s.spaceWaiters.retries) == 0:
	case !c.retriedSpaceWaiters:
		c.retriedSpaceWaiters = true
		s.spaceWaiters.retryAll()
	default:
		c.gaveUpOnFullDisk = true
		s.spaceWaiters.retries, s.files.fdWaiters.retries = nil, nil
		s.log.Warn("disk full at shutdown; unwritten records remain in the journal", logevent.ShutdownDiskFull.Attr(),
			"dir", s.o.Dir)
	}
	return c.gaveUpOnFullDisk
}

// publishAllSideFiles saves the scrub's progress, and each partition's checkpoint file and the indexes of its newest
// segment.
func (s *Store) publishAllSideFiles() {
	s.scrub.progress.save()
	for _, st := range s.streamList {
		s.sideFiles.onShutdown(st)
	}
}

// closeAll closes every file. No I/O is in flight, and any remaining users wait for events that will not come.
func (s *Store) closeAll() {
	closeAll := func(streams []*stream) {
		for _, st := range streams {
			for _, seg := range st.segs {
				if seg.fd >= 0 {
					seg.users = 0
				}
			}
			st.pinnedSegment = nil
			s.files.closeStream(st)
		}
	}
	closeAll(s.streamList)
	for _, d := range s.drops.list {
		closeAll(d.streams)
	}
	s.files.closeIdle()
	if s.table.fd >= 0 {
		fd := s.table.fd
		s.table.fd = -1
		s.submit(ring.Op{Kind: ring.Close, FD: fd}, func(*ring.Op) {})
	}
}
