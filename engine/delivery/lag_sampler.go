package delivery

import (
	"time"

	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/wal"
)

// A group's lag in time is the age of the oldest due message that it has not finished. Cursors hold no timestamps, and
// statistics cannot wait for a disk. Each loop therefore sweeps over its readers, and keeps a sample for each one that
// has unfinished messages. A reader that has not moved usually needs no further read.

const (
	lagSweepInterval = 5 * time.Second
	// urgentLagSweepDelay is how soon a sweep begins when the lag of a reader is unknown.
	urgentLagSweepDelay = 250 * time.Millisecond
)

// lagSampler takes the samples of one loop's readers, one at a time.
type lagSampler struct {
	clock   *turnTime
	state   *State
	groups  groupTable
	parts   *partitionTable
	records pacedReader

	nextSweepAt time.Duration // in monotonic time, or 0
	sweeping    bool
	walk        readerWalk
	search      lagSearch // its reader is nil between searches
	quick       quickLagSearcher
}

func newLagSampler(d *Loop) lagSampler {
	records := pacedReader{clock: &d.turnTime, store: d.diskReads}
	return lagSampler{
		clock: &d.turnTime, state: &d.service.state, groups: d.service.groups, parts: &d.parts, records: records,
		quick: quickLagSearcher{records: records},
	}
}

// ensureSweep schedules a sweep, because a reader may have unfinished messages.
func (x *lagSampler) ensureSweep() {
	if x.nextSweepAt == 0 {
		x.nextSweepAt = x.clock.monotonicNow.Truncate(lagSweepInterval) + lagSweepInterval
	}
}

// ensureSweepOfQueue keeps the sweeps going for a work queue that has caught up. Its oldest job comes only from samples,
// and a new message does not wake a loop without consumers.
func (x *lagSampler) ensureSweepOfQueue(rd *groupReader) {
	if rd.group.workQueue != nil {
		x.ensureSweep()
	}
}

// invalidate discards what is known of a reader that is new, was reset, or has other tags now.
func (x *lagSampler) invalidate(rd *groupReader) {
	if x.search.reader == rd {
		x.search = lagSearch{}
	}
	x.ensureSweepOfQueue(rd)
	if rd.part.Last > 0 {
		rd.lagSample = notSampled
		x.nextSweepAt = container.EarlierDeadline(x.nextSweepAt, x.clock.monotonicNow+urgentLagSweepDelay)
	}
}

// nextDeadline returns the monotonic time at which tick next has work, or 0 if it needs no timer.
func (x *lagSampler) nextDeadline() time.Duration {
	switch {
	case x.sweeping:
		return x.records.nextStepAt()
	case x.state.FrozenReason != "": // nothing is published or finished, so a sweep can wait for another reason to wake
		return 0
	}
	return x.nextSweepAt
}

func (x *lagSampler) tick() {
	if !x.sweeping && x.nextSweepAt != 0 && x.nextSweepAt <= x.clock.monotonicNow {
		x.sweeping, x.nextSweepAt = true, 0
	}
	for x.sweeping && x.records.takeStep() {
		switch rd := x.search.reader; {
		case rd == nil:
			x.visitNextReader()
		case x.groups.readerOf(rd.cur.Key()) != rd: // the group or member is gone
			x.search = lagSearch{}
		default:
			x.continueSearch()
		}
	}
}

func (x *lagSampler) visitNextReader() {
	switch rd, more := x.walk.next(*x.parts); {
	case !more:
		x.sweeping, x.walk = false, readerWalk{}
		x.records.close()
	case rd == nil:
	case !rd.cur.Recorded(): // its position is about to change
		x.ensureSweep()
	case rd.cur.Floor() >= rd.cur.Last() || rd.group.tracksRedrive:
		rd.lagSample = nil
		x.ensureSweepOfQueue(rd)
	default:
		x.ensureSweep()
		x.records.beginSearch()
		x.search = newLagSearch(rd, &x.records)
	}
}

func (x *lagSampler) continueSearch() {
	s := &x.search
	s.step()
	switch finished := s.phase == searchFinished; {
	case finished || x.records.searchIsExhausted():
		rd := s.reader
		if rd.lagSample == nil || rd.lagSample == notSampled {
			rd.lagSample = new(lagSample)
		}
		*rd.lagSample = s.result()
		rd.lagSample.inconclusive = !finished && !rd.lagSample.oldest.isDueBy(x.clock.wallMs)
		x.search = lagSearch{}
	case s.missingSeq != 0:
		x.records.load(wal.Sequence(s.missingSeq))
	}
}

// readerWalk is a position among a loop's readers. It stays valid while partitions and readers come and go.
type readerWalk struct {
	nextTopic, nextPartition int
	part                     *partition
	// readersLeft counts down, because removing a reader moves the partition's last one into its place.
	readersLeft int
}

// next returns the next reader, or nil if it has only moved to another partition. more is false at the end.
func (w *readerWalk) next(parts partitionTable) (_ *groupReader, more bool) {
	if w.part != nil {
		w.readersLeft = min(w.readersLeft, len(w.part.readers))
	}
	switch {
	case w.readersLeft > 0:
		w.readersLeft--
		return w.part.readers[w.readersLeft], true
	case w.nextTopic >= len(parts):
		return nil, false
	case w.nextPartition >= len(parts[w.nextTopic]):
		w.nextTopic, w.nextPartition = w.nextTopic+1, 0
	default:
		w.part = parts[w.nextTopic][w.nextPartition]
		w.nextPartition++
		if w.part != nil {
			w.readersLeft = len(w.part.readers)
		}
	}
	return nil, true
}
