package delivery

import (
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/delivery/dlq"
	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// noMemoryRetryDelay is how long a reader waits after a read that failed for lack of memory, and
	// readErrorRetryDelay after any other failure.
	noMemoryRetryDelay  = logread.NoMemoryRetryDelay
	readErrorRetryDelay = time.Second
	// unreadableRetryDelay is how long a redelivery is postponed if its message cannot be read.
	unreadableRetryDelay = 30 * time.Second
)

// groupReader delivers one partition to one consumer group, or to one member of a broadcast group. It holds the
// ledger's cursor, the state of reading records, and the consumer that owns the partition.
//
// A broker can have millions, so state that an idle reader does not need is allocated on first use.
type groupReader struct {
	cur         *ledger.Cursor
	loop        *Loop
	part        *partition
	group       *groupDelivery
	deadLetters dlq.Source

	// owner is the consumer that owns the partition, or nil if none is connected. It is always nil in a work queue.
	owner          *consumer
	ownershipEpoch uint64

	lastUnsentSeq ledger.Sequence // the latest message that could not be sent, usually for lack of credit

	// prev and next are its links while inReadyList is set.
	prev, next      *groupReader
	neededBytes     uint64 // the bytes of credit that its next message needs
	creditWaitOrder uint64 // its position in the order of waiting for credit, or 0 if it does not wait

	reads *readState // nil until ensureReads, and after releaseColdReads
	// referral is nil until the reader first asks its consumer to fetch a backlog from a follower; see refer.go.
	referral *referral
	// wakeAt is the monotonic time of the wake-up that wakeAfter has scheduled, for example for a delayed message. If
	// it is 0 or in the past, no such wake-up is pending.
	wakeAt            time.Duration
	oldestDelayedScan *logread.DelayedScan // the scan that fireOldestMessages is running, or nil
	// lastReportedNeededSeq is the sequence that oldestNeededSeq last reported to retention. Any unfinished message
	// before it is a delayed one, even if it has become due since.
	lastReportedNeededSeq wal.Sequence
	// readFaultText is the error text for consumers if the last read failed, and otherwise empty.
	readFaultText string

	latencySample latencySample
	warnings      *readerWarnings // nil until ensureWarnings
	stallWatch    *stallWatch     // nil until observeProgress has seen a message
	lagSample     *lagSample      // nil if the reader had caught up at the last sweep of the lagSampler
	// lastSeqOfEarlierLeader is the partition's last sequence when this node became the leader or started. No later
	// message can have been delivered before then.
	lastSeqOfEarlierLeader ledger.Sequence

	// The small fields are together, which avoids padding.
	indexInPartitionReaders int32 // its index in part.readers
	indexInConsumerReaders  int32 // its index in owner.readers
	creditWaitIndex         int32 // its index in owner.creditWaiters plus 1, or 0 if it is not there
	// suspectIsOversize is set if the reader's next suspect is a message that was set aside only because it is too
	// large for any member's credit window; see setAsideOversize.
	suspectIsOversize     atomic.Bool
	inReadersWithSuspects bool // the reader is in suspectScheduler.readersWithSuspects
	beingRevoked          bool // the partition is being revoked, so nothing new is delivered
	awaitsDiskRead        bool // it waits for a disk read of its next message
	backingOff            bool // it starts no read until Loop.readerWakeups wakes it
	hasDropRetryTimer     bool // in delayScheduler.dropRetryTimers
	hasAgeSweep           bool // the ageSweeper has a visit to this reader scheduled
	inReadyList           bool // the reader is in owner.readyReaders or workQueue.readyByJournal
	faultReported         bool // a streaming consumer has been sent readFaultText
}

// readState is what a reader needs only while it reads records.
type readState struct {
	prefetcher    logread.Prefetcher
	chunkUsedAt   time.Duration // when it last looked up or received a record; see chunkReclaimer
	fileSendState fileSendState
}

// readerWarnings keeps a reader from repeating its warnings.
type readerWarnings struct {
	// oversizeSeq is the last message for which the consumer was sent CodeMessageExceedsCredit, and
	// windowResetsAtOversize is credit.windowResetCount at that time. Together they limit the error to once per
	// message and credit window.
	oversizeSeq            wal.Sequence
	windowResetsAtOversize uint64
	// delayWarnedAt is the monotonic time of the last warning about too many delayed messages, or 0.
	delayWarnedAt time.Duration
}

// latencySample is a delivery whose time from publish to ACK is being measured. A reader has one at a time.
type latencySample struct {
	seq             ledger.Sequence
	deliverableAtMs uint64 // when the message became deliverable, in Unix milliseconds
}

func ledgerSeq(s wal.Sequence) ledger.Sequence { return ledger.Sequence(s) }

func (rd *groupReader) ensureReads() *readState {
	if rd.reads == nil {
		rd.reads = newReadState(rd)
	}
	return rd.reads
}

func newReadState(rd *groupReader) *readState {
	return &readState{prefetcher: rd.loop.diskReads.Prefetcher(&rd.part.Partition, rd)}
}

func (rd *groupReader) ensureWarnings() *readerWarnings {
	if rd.warnings == nil {
		rd.warnings = new(readerWarnings)
	}
	return rd.warnings
}

// forgetOversizeError lets the reader report the same oversize message again.
func (rd *groupReader) forgetOversizeError() {
	if rd.warnings != nil {
		rd.warnings.oversizeSeq = 0
	}
}

// seek sets hit to the record of seq, or starts to read it; see logread.Prefetcher.Seek.
func (rd *groupReader) seek(seq ledger.Sequence, hit *logread.Hit) (logread.SeekResult, wal.Sequence) {
	reads := rd.ensureReads()
	reads.chunkUsedAt = rd.loop.monotonicNow
	kind, next := reads.prefetcher.Seek(wal.Sequence(seq), hit)
	if kind == logread.NeedsLoad && !rd.backingOff {
		reads.prefetcher.Load(wal.Sequence(seq), seq != rd.cur.Next())
	}
	return kind, next
}

// releaseColdReads releases the data that the reader has read from disk, and cancels any read in progress.
func (rd *groupReader) releaseColdReads() {
	if rd.reads != nil {
		rd.reads.prefetcher.Close()
		rd.reads = nil
	}
}

// OnLoaded implements logread.PrefetchReceiver.
func (rd *groupReader) OnLoaded(o logread.Outcome, retry bool) {
	d := rd.loop
	if o.Err != nil {
		rd.readFailed(o.From, retry, o.Err)
		return
	}
	if len(o.Records) > 0 {
		rd.reads.chunkUsedAt = d.monotonicNow
		d.loadMeter.attributeToBacklog(rd, len(o.Records))
	}
	if o.Chunk != nil || o.File != nil || o.LoadedAbortedRanges {
		rd.clearReadFault()
		rd.faultReported = false
	}
	switch {
	case o.File != nil:
		rd.startFileIdleTimer()
	case o.Next > o.From && retry:
		// The message was removed, so it cannot be redelivered.
		rd.cur.Discard(ledgerSeq(o.From))
	case o.Next > o.From:
		// The next messages were removed. Keep the delayed ones that parcels still hold, and skip the rest.
		rd.adoptParcels()
		rd.cur.Skip(ledgerSeq(o.Next))
	}
	d.wakeReader(rd)
}

// readFailed schedules another attempt after a failed read. The parameter retry is true if the read was for a
// redelivery.
func (rd *groupReader) readFailed(from wal.Sequence, retry bool, err error) {
	switch d := rd.loop; {
	case errors.Is(err, wal.ErrNoMemory), retry && rd.abandonRetryReview(from):
		d.backOffReader(rd, noMemoryRetryDelay)
	case retry && !errors.Is(err, wal.ErrCorrupt) &&
		rd.cur.Postpone(ledgerSeq(from), d.leaseNow+unreadableRetryDelay, d.leaseNow):
		// A disk sector may be permanently bad. Only this redelivery is postponed, so that the other messages continue.
		d.log.Error("cannot read a message for redelivery; retrying later", logevent.RedeliveryReadFailed.Attr(),
			slog.Int("topic", int(rd.part.topic)), slog.Int("partition", int(rd.part.id)),
			slog.Uint64("sequence", uint64(from)), slog.Duration("in", unreadableRetryDelay), slog.Any("err", err))
		d.backOffReader(rd, noMemoryRetryDelay)
	default:
		rd.withOwnerLocked(func() { d.reportUnreadable(rd, from, err) })
	}
}

func (rd *groupReader) clearReadFault() {
	if rd.readFaultText != "" {
		rd.withOwnerLocked(func() { rd.setReadFault("") })
	}
}

// onSpanRead resumes a reader that has waited for a range of delayed messages to be read.
func (rd *groupReader) onSpanRead(at wal.Sequence, err error) {
	switch d := rd.loop; {
	case d.service.groups.readerOf(rd.cur.Key()) != rd:
	case err == nil:
		rd.clearReadFault()
		d.wakeReader(rd)
	default:
		rd.readFailed(at, false, err)
	}
}

// withOwnerLocked calls do with the reader's consumer locked, if it has one.
func (rd *groupReader) withOwnerLocked(do func()) {
	if rd.owner != nil {
		rd.owner.mu.Lock()
		defer rd.owner.mu.Unlock()
	}
	do()
}

// reportUnreadable logs that a partition cannot be read from a sequence on, notifies a streaming owner, and schedules
// another attempt.
func (d *Loop) reportUnreadable(rd *groupReader, from wal.Sequence, err error) {
	if rd.readFaultText == "" {
		d.log.Error("cannot read a partition; its consumers are waiting", logevent.PartitionReadFailed.Attr(),
			slog.Int("topic", int(rd.part.topic)), slog.Int("partition", int(rd.part.id)),
			slog.Uint64("sequence", uint64(from)), slog.Any("err", err))
	}
	rd.setReadFault(unreadablePartitionText(rd.part, from, err))
	// a streaming consumer is notified once per fault
	if rd.owner != nil && !rd.faultReported && rd.owner.sub.PushesWithoutPull {
		rd.faultReported = true
		d.pushErr(rd.owner, protocol.CodeInternal, rd.readFaultText)
	}
	d.backOffReader(rd, readErrorRetryDelay)
}

// unreadablePartitionText returns the error text that consumers get for an unreadable partition.
func unreadablePartitionText(p *partition, from wal.Sequence, err error) string {
	why := "disk read failed; the broker is retrying"
	if errors.Is(err, wal.ErrCorrupt) {
		why = "its files are damaged and are not served until repaired; the broker's log names them"
	}
	return fmt.Sprintf("topic %d partition %d can't be read from sequence %d on: %s", p.topic, p.id, from, why)
}

// setReadFault records why the partition cannot be read. An empty text clears the fault.
func (rd *groupReader) setReadFault(text string) {
	if con := rd.owner; con != nil && rd.readFaultText == "" && text != "" {
		con.faultyReaderCount++
		con.setAwaitsDiskRead(rd, false)
	} else if con != nil && rd.readFaultText != "" && text == "" {
		con.faultyReaderCount--
	}
	rd.readFaultText = text
}

// firstReadFaultText returns the error text of one of the consumer's unreadable partitions, or "" if there is none.
func (con *consumer) firstReadFaultText() string {
	if con.faultyReaderCount == 0 {
		return ""
	}
	for _, rd := range con.readers {
		if rd.readFaultText != "" && !rd.beingRevoked {
			return rd.readFaultText
		}
	}
	return ""
}

// backOffReader keeps a reader from starting reads for the given time, and wakes it afterwards. It does nothing if the
// reader is already backing off. Any other wake-up of the reader through Loop.readerWakeups also ends the back-off.
func (d *Loop) backOffReader(rd *groupReader, pause time.Duration) {
	if !rd.backingOff {
		rd.backingOff = true
		d.readerWakeups.Add(d.monotonicNow+pause, rd)
	}
}

// wakeDueReaders wakes the readers whose timers are due, and ends their back-off.
func (d *Loop) wakeDueReaders() {
	for rd, ok := d.readerWakeups.PopDue(d.monotonicNow); ok; rd, ok = d.readerWakeups.PopDue(d.monotonicNow) {
		rd.backingOff = false
		d.wakeReader(rd)
	}
}
