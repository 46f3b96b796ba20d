package delivery

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/logread"
	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/wal"
)

// Cursors hold no timestamps, so each loop regularly reads the oldest due job of its work queues' partitions, and
// statistics report that sample. Timestamps never decrease. A search therefore ends at the first job without a delay,
// which is usually the first that it reads.

const (
	dueSampleInterval = 5 * time.Second
	// One search makes at most maxDueSearchReads reads of dueSearchReadBytes each.
	maxDueSearchReads  = 16
	dueSearchReadBytes = 64 << 10
	// maxOpenJobsSearched bounds the open jobs whose records one search examines.
	maxOpenJobsSearched = 64
	// dueStepsPerTurn bounds the work of a turn. A step examines one record or openEntriesPerStep entries of a cursor.
	dueStepsPerTurn    = 256
	openEntriesPerStep = 64
)

// dueJob is a job with the time at which it became due, or will. The zero value is no job.
type dueJob struct {
	seq   ledger.Sequence
	dueMs uint64
}

func earlierJob(a, b dueJob) dueJob {
	if a.seq == 0 || (b.seq != 0 && b.dueMs < a.dueMs) {
		return b
	}
	return a
}

// dueSearch finds the job with the earliest due time among jobs that it sees in sequence order.
type dueSearch struct {
	first, next ledger.Sequence
	earliest    dueJob
	// complete is set once no later job can be due earlier.
	complete bool
}

// dueSample is what the dueSampler has found for one reader.
type dueSample struct {
	job       dueJob
	takenAtMs uint64
	// open covers the jobs in the cursor's window, and fresh those that it has not reached. The latter continues from
	// sample to sample, because a queue without workers can have any number of delayed jobs.
	open, fresh dueSearch
}

// dueSampler samples the readers of one loop, one at a time.
type dueSampler struct {
	loop   *Loop
	visits timerHeap[*groupReader] // by real time

	// reader is the one that is being sampled, or nil.
	reader                  *groupReader
	openJobsLeft, readsLeft int
	it                      logread.Iterator
	readsParcels            bool // it has Options.OnlyDelayed
	hit                     logread.Hit
}

// watch schedules the next sample of a work queue's reader. All are due together, so that they share a turn.
func (x *dueSampler) watch(rd *groupReader) {
	x.visits.add(x.loop.monotonicNow.Truncate(dueSampleInterval)+dueSampleInterval, rd)
}

// nextDeadline returns when tick has something to do, in real time, or 0.
func (x *dueSampler) nextDeadline() time.Duration {
	switch {
	case x.reader == nil:
		return x.visits.nextDeadline()
	case x.it.Loading():
		return 0
	default:
		return x.loop.monotonicNow
	}
}

func (x *dueSampler) tick() {
	for range dueStepsPerTurn {
		switch rd := x.reader; {
		case rd == nil:
			next, ok := x.visits.popDue(x.loop.monotonicNow)
			if !ok {
				return
			}
			x.begin(next)
		case x.loop.s.groups.readerOf(rd.cur.Key()) != rd: // its group was deleted
			x.it.Close()
			x.reader = nil
		case x.it.Loading():
			return
		case x.openJobsLeft > 0:
			x.searchOpenJobs()
		default:
			x.searchFreshJobs()
		}
	}
}

func (x *dueSampler) begin(rd *groupReader) {
	x.reader, x.openJobsLeft, x.readsLeft = rd, maxOpenJobsSearched, maxDueSearchReads
	x.it, x.readsParcels = x.loop.reads.Iterator(&rd.part.Partition, logread.Options{}), false
	s, next := rd.dueSample, rd.cur.Next()
	s.open = dueSearch{}
	if found := s.fresh.earliest.seq; next < s.fresh.first || (found != 0 && (found < next || !rd.holdsJob(found))) {
		s.fresh = dueSearch{}
	}
	s.fresh.first, s.fresh.next = next, max(s.fresh.next, next)
}

func (x *dueSampler) searchOpenJobs() {
	rd := x.reader
	search := &rd.dueSample.open
	seq, isDue := ledger.Inspect(rd.cur).NextDue(search.next, x.loop.leaseNow, openEntriesPerStep)
	search.next = seq
	if isDue {
		x.openJobsLeft--
		if !x.examine(search) {
			x.openJobsLeft = 0
		}
	}
	if search.complete || seq >= rd.dueSample.fresh.first {
		x.openJobsLeft = 0
	}
}

func (x *dueSampler) searchFreshJobs() {
	rd := x.reader
	s := rd.dueSample
	if !s.open.complete && !s.fresh.complete && s.fresh.next <= rd.cur.Last() && x.examine(&s.fresh) {
		return
	}
	s.job, s.takenAtMs = earlierJob(earlierJob(s.open.earliest, s.fresh.earliest), rd.earliestDelayedJob()), x.loop.wallMs
	x.it.Close()
	x.reader, x.hit = nil, logread.Hit{}
	x.watch(rd)
}

// examine adds the record at search.next to the search, or starts to read it. It returns false if it may not read.
func (x *dueSampler) examine(search *dueSearch) bool {
	rd, seq := x.reader, search.next
	if inParcel := wal.Sequence(seq) < rd.part.First && rd.part.Survivors == nil; inParcel != x.readsParcels {
		x.it.Close()
		x.it, x.readsParcels = x.loop.reads.Iterator(&rd.part.Partition, logread.Options{OnlyDelayed: inParcel}), inParcel
	}
	kind, next := x.it.Seek(wal.Sequence(seq), &x.hit)
	switch rec := &x.hit.Record; {
	case kind == logread.Pending:
		return x.read(search)
	case kind != logread.Record, rd.group.redrivenForOther(logread.OnlyGroup(rec)):
	case !rd.holdsJob(seq):
		next = wal.Sequence(seq + 1)
	default:
		search.earliest = earlierJob(search.earliest, dueJob{seq, dueMs(rec)})
		search.complete = rec.DelayMs == 0 || rec.TimestampMs >= search.earliest.dueMs
	}
	search.next = max(ledgerSeq(next), seq+1)
	return true
}

func (x *dueSampler) read(search *dueSearch) bool {
	if x.readsLeft == 0 || x.reader.part.damaged {
		return false
	}
	x.readsLeft--
	x.it.Load(wal.ReadRequest{From: wal.Sequence(search.next), MaxBytes: dueSearchReadBytes}, func(o logread.Outcome) {
		switch {
		case o.Overtaken: // the next step passes over what was removed
			x.it.Close()
		case o.Err != nil: // deliveries report it
			x.readsLeft = 0
		default:
			search.next = max(search.next, ledgerSeq(o.Next))
		}
	})
	return true
}

// holdsJob reports whether the partition still has seq for its groups.
func (rd *groupReader) holdsJob(seq ledger.Sequence) bool {
	kind, _ := rd.part.Gap(wal.Sequence(seq))
	return kind == logread.Record && rd.markOf(seq) != marked
}

// earliestDelayedJob returns the first of the delayed jobs whose due times the cursor knows.
func (rd *groupReader) earliestDelayedJob() (job dueJob) {
	d := rd.loop
	if seq, ok := ledger.WaitlistOf(rd.cur).NextDeferred(d.leaseNow); ok && rd.holdsJob(seq) {
		job = dueJob{seq, d.wallMs - uint64((d.leaseNow - rd.cur.Progress(seq).At).Milliseconds())}
	}
	if span, ok := rd.cur.DueSpan(0); ok && !span.Adopted && rd.holdsJob(span.Sequence(span.Next)) {
		job = earlierJob(job, dueJob{span.Sequence(span.Next), span.Next.DueMs()})
	}
	return job
}

// oldestDue reports the reader's sample, or nil if that job is not due. It needs a pause.
func (rd *groupReader) oldestDue() *stat.OldestDue {
	s := rd.dueSample
	if s.job.seq == 0 {
		return nil
	}
	stage, untilMs := rd.cur.Progress(s.job.seq).Stage, rd.loop.wallMs
	if stage != ledger.StagePending && stage != ledger.StageLeased {
		untilMs = s.takenAtMs // the queue has moved on, and the next job's age is not known yet
	}
	if untilMs < s.job.dueMs {
		return nil
	}
	return &stat.OldestDue{
		AgeMs: int64(untilMs - s.job.dueMs), Partition: int(rd.part.id), Sequence: uint64(s.job.seq),
		Running: stage == ledger.StageLeased,
	}
}
