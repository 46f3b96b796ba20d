package delivery

import (
	"context"
	"log/slog"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/logread"
	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// A message that is out of attempts, or was rejected, moves to its group's dead-letter topic in three steps. Each is
// committed before the next begins:
//
//	EXHAUSTED    in the ledger, with the last sequence of the dead-letter topic
//	dead letter  a record of the dead-letter topic, after that sequence
//	DROP         in the ledger: the message is finished
//
// After a crash the ledger says which steps remain. Before recovery writes the dead letter of an EXHAUSTED message, it
// searches the dead-letter topic from the recorded sequence on. A dead letter is therefore written twice only if the
// first copy has been removed meanwhile. If the write fails, the message stays unacknowledged and is not redelivered;
// only the write is retried.

// Limits of one loop's dead letters.
const (
	// maxActiveDeadLetters is how many dead letters may wait for a commit or a disk read at once. Further dead letters
	// stay queued.
	maxActiveDeadLetters = 64
	// maxProposedDeadLetterBytes bounds the bytes that are proposed and not committed. The last proposal may exceed it.
	maxProposedDeadLetterBytes = 8 << 20
	// A group's back-off after a failed write doubles from minDeadLetterBackoff to maxDeadLetterBackoff.
	minDeadLetterBackoff = time.Second
	maxDeadLetterBackoff = 30 * time.Second
)

// Error texts for a NACK that leads to a dead letter. They do not say why a write failed, because the client may lack
// the permission to know that.
const (
	textDeadLetterUnwritable = "the group's dead-letter topic is temporarily unwritable: " +
		"the message is kept and not redelivered, and the broker retries the write"
	textAlreadyDeadLettered = "the message is already in a dead-letter topic: it stays there and is counted as dropped"
)

type deadLetterState uint8

const (
	deadLetterQueued             deadLetterState = iota // in its group's queue, or in deadLetterWriter.readRetryTimers
	deadLetterAwaitsLedgerCommit                        // its EXHAUSTED ledger entry is not committed yet
	deadLetterReading                                   // the message is being read from disk
	deadLetterProposed                                  // the dead letter is proposed
	deadLetterFinished
)

// deadLetter is a failed message that is being moved to the dead-letter topic.
type deadLetter struct {
	rd                *groupReader
	seq               ledger.Sequence
	failedAttempts    int
	reason            ledger.Reason
	exhaustedAtMs     uint64
	state             deadLetterState
	searchAfterSeq    wal.Sequence // the last sequence of the dead-letter topic, as recorded in the committed EXHAUSTED
	needsSearch       bool         // an earlier leader may have written this dead letter already
	proposalID        uint64
	proposedSizeBytes int64
	waitingNacks      []pendingResponse // NACKs, which get their response when the write commits or fails
}

// logAttrs returns the log attributes that identify the message.
func (l *deadLetter) logAttrs() (topic, partition, sequence slog.Attr) {
	p := l.rd.part
	return slog.Int("topic", int(p.topic)), slog.Int("partition", int(p.id)), slog.Uint64("sequence", uint64(l.seq))
}

// deadLetterKey identifies a stored dead letter by its dead-letter topic and its original message.
type deadLetterKey struct {
	deadLetterTopicID, topic, partition uint16
	seq                                 uint64
}

// deadLetterQueue holds one loop's dead letters for one group. The group's dead-letter topic may be in another journal.
type deadLetterQueue struct {
	container.Deque[*deadLetter]
	targetPartition *partition // nil until the topic is known to exist
	creatingTopic   bool       // the topic is being created
	inQueuedGroups  bool       // in deadLetterWriter.queuedGroups

	retryAt, backoff  time.Duration
	lastWriteFailed   bool // the latest attempt to write a dead letter failed
	writeFailureCount uint64

	// possiblyWrittenLetters are the queued dead letters that an earlier leader may have written already. The
	// dead-letter topic is searched for them first. The sequences from nextSearchSeq to lastSearchSeq remain to be
	// searched.
	possiblyWrittenLetters       []*deadLetter
	searchReadInFlight           bool // the search is waiting for a disk read
	nextSearchSeq, lastSearchSeq wal.Sequence
}

// deadLetterWriter moves the failed messages of one loop's partitions to their groups' dead-letter topics.
type deadLetterWriter struct {
	journal, journalCount int
	log                   *slog.Logger
	clock                 *turnTime
	topics                topicSource
	// ensurePartition looks up a partition of any journal. It may be called only during a pause.
	ensurePartition   func(topic, id uint16) *partition
	groups            groupTable
	ledger            *ledgerLog
	journals          port.Log
	unflushedJournals *unflushedJournals
	diskReads         *logread.Store
	responder         *responder
	pauseRequester    *pauseRequester
	expander          *logread.BatchExpander
	builder           *batch.Builder

	unfinishedLetterCount int // the total number of entries in all groupReader.deadLetters
	operationsInFlight    int // dead letters that wait for a commit or a read, plus searches in flight
	proposedLetters       map[deadLetterKey]*deadLetter
	proposedBytes         int64 // the total size of proposedLetters
	// lastProposalID modulo journalCount always equals journal, so no two loops use the same proposal id.
	lastProposalID  uint64
	queuedGroups    []*groupDelivery                 // the groups with queued dead letters
	readRetryTimers container.TimerHeap[*deadLetter] // dead letters that wait to retry the read of their message
	// startedLetterCount counts the dead letters started, and refailedLetterCount the messages of dead-letter topics
	// that failed again. To limit the log's size, a warning is written only when a count reaches a power of two.
	startedLetterCount, refailedLetterCount uint64

	// Scratch memory.
	scratchGroups   []*groupDelivery
	scratchRecord   wal.Record
	scratchMessage  logread.Message
	scratchEnvelope []byte
}

func (x *deadLetterWriter) queueOf(g *groupDelivery) *deadLetterQueue {
	if g.deadLetterQueues[x.journal] == nil {
		g.deadLetterQueues[x.journal] = new(deadLetterQueue)
	}
	return g.deadLetterQueues[x.journal]
}

// onExhausted handles a message that is out of attempts or was rejected. It starts to dead-letter the message. In a
// broadcast group or a dead-letter topic, it drops the message instead.
func (x *deadLetterWriter) onExhausted(e *ledger.Exhausted) {
	rd := x.groups.readerOf(e.Cursor.Key())
	if rd == nil {
		return
	}
	if rd.latencySample.seq == e.Sequence {
		rd.latencySample = latencySample{}
	}
	switch {
	case rd.group.isBroadcast:
		// Every member of a broadcast group gets the message, so a dead letter for each member would be useless.
		e.Cursor.Drop(e.Sequence)
	case rd.part.holdsDeadLetters:
		// Dead-lettering a message of a dead-letter topic could repeat forever.
		if !e.Cursor.Drop(e.Sequence) {
			return
		}
		x.refailedLetterCount++
		if x.refailedLetterCount&(x.refailedLetterCount-1) == 0 {
			x.log.Warn("a dead-letter message failed again; it stays in its topic",
				logevent.DeadLetterFailedAgain.Attr(), slog.Int("group", int(rd.group.id)),
				slog.Int("topic", int(rd.part.topic)), slog.Uint64("sequence", uint64(e.Sequence)),
				slog.Uint64("count", x.refailedLetterCount))
		}
	case rd.deadLetters[e.Sequence] != nil:
		// A dead letter for this message is already being written, from before the cursor was rewound. Its commit
		// finishes the message.
	default:
		x.startDeadLetter(&deadLetter{rd: rd, seq: e.Sequence, failedAttempts: e.Failures, reason: e.Reason})
	}
}

// onExhaustedCommitted continues dead-lettering a message once its EXHAUSTED ledger entry is committed. If this leader
// proposed the entry, it writes the dead letter. Otherwise it first searches the dead-letter topic, in case an earlier
// leader has written it.
func (x *deadLetterWriter) onExhaustedCommitted(p *ledger.Parked) {
	rd := x.groups.readerOf(p.Cursor.Key())
	if rd == nil || !p.Cursor.Recorded() {
		return
	}
	after := wal.Sequence(p.Letters)
	if l := rd.deadLetters[p.Sequence]; l != nil {
		l.searchAfterSeq = after
		if x.proposedBytes < maxProposedDeadLetterBytes {
			x.readAndPropose(l)
			return
		}
		// Too many bytes are proposed, so the dead letter goes back to the queue until earlier writes commit.
		x.operationsInFlight--
		x.enqueue(l)
		return
	}
	// Recovery found this EXHAUSTED entry in the ledger. Queue the dead letter for a search, because it may have been
	// written already.
	l := &deadLetter{rd: rd, seq: p.Sequence, failedAttempts: p.Failures, reason: p.Reason, searchAfterSeq: after,
		needsSearch: true}
	x.startDeadLetter(l)
	if q := x.queueOf(rd.group); !mutant.Is("letter-written-twice") {
		q.possiblyWrittenLetters = append(q.possiblyWrittenLetters, l)
	}
}

func (x *deadLetterWriter) startDeadLetter(l *deadLetter) {
	if l.rd.deadLetters == nil {
		l.rd.deadLetters = make(map[ledger.Sequence]*deadLetter)
	}
	l.rd.deadLetters[l.seq], l.exhaustedAtMs = l, x.clock.wallMs
	x.unfinishedLetterCount++
	level := slog.LevelDebug
	x.startedLetterCount++
	if x.startedLetterCount&(x.startedLetterCount-1) == 0 {
		level = slog.LevelWarn
	}
	topic, partition, seq := l.logAttrs()
	x.log.LogAttrs(context.Background(), level, "moving a message to its dead-letter topic",
		logevent.DeadLetterStarted.Attr(), slog.String("letters", l.rd.group.deadLetterTopic), topic, partition, seq,
		slog.Int("failures", l.failedAttempts), slog.Uint64("count", x.startedLetterCount))
	x.enqueue(l)
}

func (x *deadLetterWriter) enqueue(l *deadLetter) {
	l.state = deadLetterQueued
	q := x.queueOf(l.rd.group)
	q.Push(l)
	if !q.inQueuedGroups {
		q.inQueuedGroups, x.queuedGroups = true, append(x.queuedGroups, l.rd.group)
	}
}

// tick advances the queued dead letters and returns when to call it again, or 0 if only an event can unblock them.
func (x *deadLetterWriter) tick(now time.Duration) time.Duration {
	for l, ok := x.readRetryTimers.PopDue(now); ok; l, ok = x.readRetryTimers.PopDue(now) {
		if l.state != deadLetterFinished {
			x.enqueue(l)
		}
	}
	next, groups := x.readRetryTimers.NextDeadline(), x.queuedGroups[:0]
	// The first group in the list may use up all of maxActiveDeadLetters. For fairness, the groups that started an
	// operation move to the end of the list.
	for _, g := range x.queuedGroups {
		q, active := x.queueOf(g), x.operationsInFlight
		next = container.EarlierDeadline(next, x.tickGroup(g, q, now))
		switch {
		case q.Len() == 0:
			q.inQueuedGroups = false
		case x.operationsInFlight > active:
			x.scratchGroups = append(x.scratchGroups, g)
		default:
			groups = append(groups, g)
		}
	}
	groups = append(groups, x.scratchGroups...)
	clear(x.queuedGroups[len(groups):])
	clear(x.scratchGroups)
	x.queuedGroups, x.scratchGroups = groups, x.scratchGroups[:0]
	return next
}

// tickGroup advances the queued dead letters of one group, and returns when its back-off ends, or 0.
func (x *deadLetterWriter) tickGroup(g *groupDelivery, q *deadLetterQueue, now time.Duration) time.Duration {
	if x.groups[g.id] != g { // the group was deleted
		for q.Len() > 0 {
			x.finish(q.Pop(), 0)
		}
		return 0
	}
	if q.targetPartition == nil && q.retryAt <= now {
		x.ensureTopic(g, q)
	}
	for q.targetPartition != nil && !q.searchReadInFlight && q.Len() > 0 && q.retryAt <= now && x.operationsInFlight < maxActiveDeadLetters {
		switch {
		case len(q.possiblyWrittenLetters) == 0 && x.proposedBytes < maxProposedDeadLetterBytes:
			x.advanceLetter(q.Pop(), q)
		case len(q.possiblyWrittenLetters) > 0 && x.pauseRequester.IsPausedElseRequest():
			x.searchForWrittenLetters(g, q)
		default:
			return 0
		}
	}
	if q.retryAt > now {
		return q.retryAt
	}
	return 0
}

// advanceLetter starts the next step for a dead letter that was taken from q: proposing its EXHAUSTED ledger entry, or
// reading its original message.
func (x *deadLetterWriter) advanceLetter(l *deadLetter, q *deadLetterQueue) {
	switch cur := l.rd.cur; {
	case l.state == deadLetterFinished:
	case x.ledger.fatalErr != nil:
		x.finish(l, protocol.CodeInternal)
	case cur.Parked(l.seq):
		// The EXHAUSTED ledger entry was committed earlier, before a retry or a recovery, so go on to read the message.
		x.operationsInFlight++
		x.readAndPropose(l)
	case cur.Park(l.seq, ledger.Sequence(q.targetPartition.lastDeadLetterSeq.Load())):
		x.operationsInFlight++
		l.state = deadLetterAwaitsLedgerCommit
	default:
		x.finish(l, 0) // the cursor was reset, so the message no longer needs a dead letter
	}
}

// backOff suspends a group's writes after a failure, and fails the NACKs that wait for them.
func (x *deadLetterWriter) backOff(g *groupDelivery, reason string) {
	q := x.queueOf(g)
	if q.retryAt > x.clock.leaseNow {
		// The group is backing off already. Several writes were refused together, and each has failed its own NACKs.
		return
	}
	q.backoff = min(max(2*q.backoff, minDeadLetterBackoff), maxDeadLetterBackoff)
	q.retryAt, q.lastWriteFailed = x.clock.leaseNow+q.backoff, true
	for i := range q.Len() {
		x.respondToNacks(*q.At(i), protocol.CodeDLQUnavailable, textDeadLetterUnwritable)
	}
	q.writeFailureCount++
	if q.writeFailureCount&(q.writeFailureCount-1) == 0 {
		x.log.Error("dead-letter write failed; keeping the message and retrying", logevent.DeadLetterWriteFailed.Attr(),
			slog.String("topic", g.deadLetterTopic), slog.String("reason", reason),
			slog.Duration("again_in", q.backoff),
			slog.Int("waiting", q.Len()), slog.Uint64("refusals", q.writeFailureCount))
	}
}

// finish ends the work on a dead letter and responds to its NACKs with code, where 0 is OK.
func (x *deadLetterWriter) finish(l *deadLetter, code protocol.ErrorCode) {
	switch l.state {
	case deadLetterAwaitsLedgerCommit, deadLetterReading:
		x.operationsInFlight--
	case deadLetterProposed:
		x.endProposal(l)
	case deadLetterQueued, deadLetterFinished:
	}
	l.state = deadLetterFinished
	if l.rd.deadLetters[l.seq] == l {
		delete(l.rd.deadLetters, l.seq)
		x.unfinishedLetterCount--
		x.log.Debug("finished dead-lettering a message", logevent.DeadLetterFinished.Attr())
	}
	x.respondToNacks(l, code, "")
}

func (x *deadLetterWriter) respondToNacks(l *deadLetter, code protocol.ErrorCode, text string) {
	for i := range l.waitingNacks {
		x.responder.respondNow(&l.waitingNacks[i], code, text)
	}
	l.waitingNacks = nil
}

// abandonLettersOf forgets the dead letters of a cursor that is being reset or removed. Dead letters that are already
// proposed are not withdrawn, and still commit.
func (x *deadLetterWriter) abandonLettersOf(rd *groupReader) {
	for _, l := range rd.deadLetters {
		if l.state != deadLetterProposed {
			x.finish(l, 0)
		}
	}
}

// onNackCommitted responds to a committed NACK. If the NACK has caused its message to be dead-lettered, the response
// waits until the dead letter is written.
func (x *deadLetterWriter) onNackCommitted(a *pendingResponse) {
	rd, seq := a.nackedReader, a.nackedSeq
	switch {
	case !rd.cur.Ended(seq):
		x.responder.respondNow(a, 0, "")
	case rd.part.holdsDeadLetters:
		x.responder.respondNow(a, protocol.CodeDLQPathOverflow, textAlreadyDeadLettered)
	case rd.deadLetters[seq] == nil:
		x.responder.respondNow(a, 0, "")
	case x.queueOf(rd.group).lastWriteFailed:
		x.responder.respondNow(a, protocol.CodeDLQUnavailable, textDeadLetterUnwritable)
	default:
		rd.deadLetters[seq].waitingNacks = append(rd.deadLetters[seq].waitingNacks, *a)
	}
}
