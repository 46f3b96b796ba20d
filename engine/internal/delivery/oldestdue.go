package delivery

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/jobs"
	"github.com/mortarmq/mortarmq/engine/internal/logread"
	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/wal"
)

// Statistics report the age of a work queue's oldest due job. Cursors hold no timestamps, so each loop regularly reads
// that job's record in each of its partitions, and statistics use the latest sample. Timestamps never decrease within a
// partition. A search can therefore end at the first job without a delay, which is usually the first job that it reads.

const (
	dueSampleInterval = 5 * time.Second
	// One search makes at most maxDueSearchReads reads of dueSearchReadBytes each.
	maxDueSearchReads  = 16
	dueSearchReadBytes = 64 << 10
	// maxReachedJobsSearched is how many jobs one search may read among those that the cursor has reached but not
	// finished.
	maxReachedJobsSearched = 64
	// dueSearchStepsPerTurn bounds the work of a turn. A step examines one record or cursorEntriesPerStep entries of a
	// cursor.
	dueSearchStepsPerTurn = 256
	cursorEntriesPerStep  = 64
)

// dueJob is a job's sequence and its due time, which may be in the future. The zero value means that there is no job.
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

// oldestDueSearch finds the job with the earliest due time among jobs that it sees in sequence order.
type oldestDueSearch struct {
	firstSeq, nextSeq ledger.Sequence
	earliestJob       dueJob
	// complete is set once no later job can be due earlier.
	complete bool
}

// oldestDueSample is what the oldestDueSampler has found for one reader.
type oldestDueSample struct {
	oldestJob dueJob
	takenAtMs uint64
	// reachedSearch covers the unfinished jobs that the cursor has reached, and unreachedSearch the jobs that the
	// cursor has not reached. unreachedSearch continues where the previous sample stopped, because a queue without
	// workers can have any number of delayed jobs.
	reachedSearch, unreachedSearch oldestDueSearch
}

// oldestDueSampler finds the oldest due job for each work-queue reader of one loop. It samples one reader at a time.
type oldestDueSampler struct {
	loop         *Loop
	sampleTimers container.TimerHeap[*groupReader] // when to sample each reader next, in monotonic time

	// reader is the reader that is being sampled, or nil.
	reader                     *groupReader
	reachedJobsLeft, readsLeft int
	iterator                   logread.Iterator
	iteratorReadsParcels       bool // iterator was opened with Options.OnlyDelayed
	hit                        logread.Hit
}

// scheduleSample schedules the next sample of a work queue's reader. All readers get the same time, so that they share
// a turn of the loop.
func (x *oldestDueSampler) scheduleSample(rd *groupReader) {
	x.sampleTimers.Add(x.loop.monotonicNow.Truncate(dueSampleInterval)+dueSampleInterval, rd)
}

// nextDeadline returns the monotonic time at which tick next has work, or 0 if it needs no timer.
func (x *oldestDueSampler) nextDeadline() time.Duration {
	switch {
	case x.reader == nil:
		return x.sampleTimers.NextDeadline()
	case x.iterator.IsLoading():
		return 0
	default:
		return x.loop.monotonicNow
	}
}

func (x *oldestDueSampler) tick() {
	for range dueSearchStepsPerTurn {
		switch rd := x.reader; {
		case rd == nil:
			next, ok := x.sampleTimers.PopDue(x.loop.monotonicNow)
			if !ok {
				return
			}
			x.beginSample(next)
		case x.loop.service.groups.readerOf(rd.cur.Key()) != rd: // the reader's group was deleted
			x.iterator.Close()
			x.reader = nil
		case x.iterator.IsLoading():
			return
		case x.reachedJobsLeft > 0:
			x.searchReachedJobs()
		default:
			x.searchUnreachedJobs()
		}
	}
}

func (x *oldestDueSampler) beginSample(rd *groupReader) {
	x.reader, x.reachedJobsLeft, x.readsLeft = rd, maxReachedJobsSearched, maxDueSearchReads
	x.iterator, x.iteratorReadsParcels = x.loop.diskReads.Iterator(&rd.part.Partition, logread.Options{}), false
	s, next := rd.oldestDueSample, rd.cur.Next()
	s.reachedSearch = oldestDueSearch{}
	if found := s.unreachedSearch.earliestJob.seq; next < s.unreachedSearch.firstSeq ||
		(found != 0 && (found < next || !rd.hasDeliverableJob(found))) {
		s.unreachedSearch = oldestDueSearch{}
	}
	s.unreachedSearch.firstSeq, s.unreachedSearch.nextSeq = next, max(s.unreachedSearch.nextSeq, next)
}

func (x *oldestDueSampler) searchReachedJobs() {
	rd := x.reader
	search := &rd.oldestDueSample.reachedSearch
	seq, isDue := ledger.Inspect(rd.cur).NextDue(search.nextSeq, x.loop.leaseNow, cursorEntriesPerStep)
	search.nextSeq = seq
	if isDue {
		x.reachedJobsLeft--
		if !x.examineNextRecord(search) {
			x.reachedJobsLeft = 0
		}
	}
	if search.complete || seq >= rd.oldestDueSample.unreachedSearch.firstSeq {
		x.reachedJobsLeft = 0
	}
}

func (x *oldestDueSampler) searchUnreachedJobs() {
	rd := x.reader
	s := rd.oldestDueSample
	if !s.reachedSearch.complete && !s.unreachedSearch.complete && s.unreachedSearch.nextSeq <= rd.cur.Last() &&
		x.examineNextRecord(&s.unreachedSearch) {
		return
	}
	s.oldestJob, s.takenAtMs = earlierJob(earlierJob(s.reachedSearch.earliestJob, s.unreachedSearch.earliestJob),
		rd.earliestDelayedJob()), x.loop.wallMs
	x.iterator.Close()
	x.reader, x.hit = nil, logread.Hit{}
	x.scheduleSample(rd)
}

// examineNextRecord adds the record at search.nextSeq to the search, or starts to read that record from disk. It
// returns false if a needed read cannot start. That happens when the sample has used up its reads, and when the
// partition is quarantined.
func (x *oldestDueSampler) examineNextRecord(search *oldestDueSearch) bool {
	rd, seq := x.reader, search.nextSeq
	if inParcel := wal.Sequence(seq) < rd.part.First && rd.part.Survivors == nil; inParcel != x.iteratorReadsParcels {
		x.iterator.Close()
		x.iterator, x.iteratorReadsParcels = x.loop.diskReads.Iterator(&rd.part.Partition,
			logread.Options{OnlyDelayed: inParcel}), inParcel
	}
	kind, next := x.iterator.Seek(wal.Sequence(seq), &x.hit)
	switch rec := &x.hit.Record; {
	case kind == logread.NeedsLoad:
		return x.startDiskRead(search)
	case kind != logread.RecordFound, rd.group.isRedrivenForOther(logread.RedriveTargetGroup(rec)):
	case !rd.hasDeliverableJob(seq):
		next = wal.Sequence(seq + 1)
	default:
		search.earliestJob = earlierJob(search.earliestJob, dueJob{seq, dueMs(rec)})
		search.complete = rec.DelayMs == 0 || rec.TimestampMs >= search.earliestJob.dueMs
	}
	search.nextSeq = max(ledgerSeq(next), seq+1)
	return true
}

func (x *oldestDueSampler) startDiskRead(search *oldestDueSearch) bool {
	if x.readsLeft == 0 || x.reader.part.quarantined {
		return false
	}
	x.readsLeft--
	x.iterator.Load(wal.ReadRequest{From: wal.Sequence(search.nextSeq),
		MaxBytes: dueSearchReadBytes}, func(o logread.Outcome) {
		switch {
		case o.TrimmedDuringRead: // a trim overtook the read; the next step skips the removed messages
			x.iterator.Close()
		case o.Err != nil: // give up; the reads for deliveries report such errors
			x.readsLeft = 0
		default:
			search.nextSeq = max(search.nextSeq, ledgerSeq(o.Next))
		}
	})
	return true
}

// hasDeliverableJob reports whether message seq is neither cancelled nor known to be removed or compacted.
func (rd *groupReader) hasDeliverableJob(seq ledger.Sequence) bool {
	kind, _ := rd.part.KnownGapAt(wal.Sequence(seq))
	return kind == logread.RecordFound && rd.cancelStateOf(seq) != jobs.Cancelled
}

// earliestDelayedJob returns the delayed job that is due first among those whose due times the cursor knows.
func (rd *groupReader) earliestDelayedJob() (job dueJob) {
	d := rd.loop
	if seq, ok := ledger.WaitlistOf(rd.cur).NextDeferred(d.leaseNow); ok && rd.hasDeliverableJob(seq) {
		job = dueJob{seq, d.wallMs - uint64((d.leaseNow - rd.cur.Progress(seq).At).Milliseconds())}
	}
	if span, ok := rd.cur.DueSpan(0); ok && !span.Adopted && rd.hasDeliverableJob(span.Sequence(span.Next)) {
		job = earlierJob(job, dueJob{span.Sequence(span.Next), span.Next.DueMs()})
	}
	return job
}

// oldestDueStats returns the statistics of the reader's oldest due job from the latest sample, or nil if the sample has
// no job that is due, or its job has been cancelled since. The loops must be paused.
func (rd *groupReader) oldestDueStats() *stat.OldestDue {
	s := rd.oldestDueSample
	if s.oldestJob.seq == 0 || rd.cancelStateOf(s.oldestJob.seq) == jobs.Cancelled {
		return nil
	}
	stage, untilMs := rd.cur.Progress(s.oldestJob.seq).Stage, rd.loop.wallMs
	if stage != ledger.StagePending && stage != ledger.StageLeased {
		// The sampled job no longer waits or runs, and its successor is not known yet. Report the age as of the sample.
		untilMs = s.takenAtMs
	}
	if untilMs < s.oldestJob.dueMs {
		return nil
	}
	return &stat.OldestDue{
		AgeMs: int64(untilMs - s.oldestJob.dueMs), Partition: int(rd.part.id), Sequence: uint64(s.oldestJob.seq),
		Running: stage == ledger.StageLeased,
	}
}
