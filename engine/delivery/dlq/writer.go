package dlq

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// Limits of one loop's dead letters.
const (
	// MaxActive is how many dead letters may wait for a commit or a disk read at once. Further dead letters
	// stay queued.
	MaxActive = 64
	// MaxProposedBytes bounds the bytes that are proposed and not committed. The last proposal may exceed it.
	MaxProposedBytes = 8 << 20
	// A group's back-off after a failed write doubles from minBackoff to MaxBackoff.
	minBackoff = time.Second
	MaxBackoff = 30 * time.Second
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
	deadLetterQueued             deadLetterState = iota // in its group's queue, or in Writer.readRetryTimers
	deadLetterAwaitsLedgerCommit                        // its EXHAUSTED ledger entry is not committed yet
	deadLetterReading                                   // the message is being read from disk
	deadLetterProposed                                  // the dead letter is proposed
	deadLetterFinished
)

// deadLetter is a failed message that is being moved to the dead-letter topic.
type deadLetter struct {
	source            *Source
	seq               ledger.Sequence
	failedAttempts    int
	reason            ledger.Reason
	exhaustedAtMs     uint64
	state             deadLetterState
	searchAfterSeq    wal.Sequence // the last sequence of the dead-letter topic, as recorded in the committed EXHAUSTED
	needsSearch       bool         // an earlier leader may have written this dead letter already
	proposalID        uint64
	proposedSizeBytes int64
	waitingNacks      []Respond // NACKs, which get their response when the write commits or fails
}

// logAttrs returns the log attributes that identify the message.
func (l *deadLetter) logAttrs() (topic, partition, sequence slog.Attr) {
	p := l.source.Partition
	return slog.Int("topic", int(p.Stream.Topic)), slog.Int("partition", int(p.Stream.Partition)),
		slog.Uint64("sequence", uint64(l.seq))
}

// Key identifies a stored dead letter by its dead-letter topic and its original message.
type Key struct {
	deadLetterTopicID uint16
	// Topic and Partition are those of the original message.
	Topic, Partition uint16
	seq              uint64
}

// deadLetterQueue holds one loop's dead letters for one group. The group's dead-letter topic may be in another journal.
type deadLetterQueue struct {
	container.Deque[*deadLetter]
	targetPartition *Target // nil until the topic is known to exist
	creatingTopic   bool    // the topic is being created
	inQueuedGroups  bool    // in Writer.queuedGroups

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

// Writer moves the failed messages of one loop's partitions to their groups' dead-letter topics.
type Writer struct {
	cfg Config

	unfinishedLetterCount int // the total number of entries in all Source.letters
	operationsInFlight    int // dead letters that wait for a commit or a read, plus searches in flight
	proposedLetters       map[Key]*deadLetter
	proposedBytes         int64 // the total size of proposedLetters
	// lastProposalID modulo journalCount always equals journal, so no two loops use the same proposal id.
	lastProposalID  uint64
	queuedGroups    []*Group                         // the groups with queued dead letters
	readRetryTimers container.TimerHeap[*deadLetter] // dead letters that wait to retry the read of their message
	// startedLetterCount counts the dead letters started, and refailedLetterCount the messages of dead-letter topics
	// that failed again. To limit the log's size, a warning is written only when a count reaches a power of two.
	startedLetterCount, refailedLetterCount uint64

	// Scratch memory.
	scratchGroups   []*Group
	scratchRecord   wal.Record
	scratchMessage  logread.Message
	scratchEnvelope []byte
}

// New returns the writer of a journal.
func New(cfg Config) *Writer {
	return &Writer{cfg: cfg, proposedLetters: make(map[Key]*deadLetter), lastProposalID: uint64(cfg.Journal)}
}

func (x *Writer) queueOf(g *Group) *deadLetterQueue {
	if g.queues[x.cfg.Journal] == nil {
		g.queues[x.cfg.Journal] = new(deadLetterQueue)
	}
	return g.queues[x.cfg.Journal]
}

// OnExhausted handles a message that is out of attempts or was rejected. It starts to dead-letter the message. In a
// broadcast group or a dead-letter topic, it drops the message instead.
func (x *Writer) OnExhausted(source *Source, e *ledger.Exhausted) {
	switch {
	case source.Group.isBroadcast:
		// Every member of a broadcast group gets the message, so a dead letter for each member would be useless.
		e.Cursor.Drop(e.Sequence)
	case source.HoldsDeadLetters:
		// Dead-lettering a message of a dead-letter topic could repeat forever.
		if !e.Cursor.Drop(e.Sequence) {
			return
		}
		x.refailedLetterCount++
		if x.refailedLetterCount&(x.refailedLetterCount-1) == 0 {
			x.cfg.Logger.Warn("a dead-letter message failed again; it stays in its topic",
				logevent.DeadLetterFailedAgain.Attr(), slog.Int("group", int(source.Cursor.Key().Group)),
				slog.Int("topic", int(source.Partition.Stream.Topic)), slog.Uint64("sequence", uint64(e.Sequence)),
				slog.Uint64("count", x.refailedLetterCount))
		}
	case source.letters[e.Sequence] != nil:
		// A dead letter for this message is already being written, from before the cursor was rewound. Its commit
		// finishes the message.
	default:
		x.startDeadLetter(&deadLetter{source: source, seq: e.Sequence, failedAttempts: e.Failures, reason: e.Reason})
	}
}

// OnExhaustedCommitted continues dead-lettering a message once its EXHAUSTED ledger entry is committed. If this leader
// proposed the entry, it writes the dead letter. Otherwise it first searches the dead-letter topic, in case an earlier
// leader has written it.
func (x *Writer) OnExhaustedCommitted(source *Source, p *ledger.Parked) {
	if !p.Cursor.Recorded() {
		return
	}
	after := wal.Sequence(p.Letters)
	if l := source.letters[p.Sequence]; l != nil {
		l.searchAfterSeq = after
		if x.proposedBytes < MaxProposedBytes {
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
	l := &deadLetter{source: source, seq: p.Sequence, failedAttempts: p.Failures, reason: p.Reason, searchAfterSeq: after,
		needsSearch: true}
	x.startDeadLetter(l)
	if q := x.queueOf(source.Group); !mutant.Is("letter-written-twice") {
		q.possiblyWrittenLetters = append(q.possiblyWrittenLetters, l)
	}
}

func (x *Writer) startDeadLetter(l *deadLetter) {
	if l.source.letters == nil {
		l.source.letters = make(map[ledger.Sequence]*deadLetter)
	}
	l.source.letters[l.seq], l.exhaustedAtMs = l, x.cfg.Clock.WallMs()
	x.unfinishedLetterCount++
	level := slog.LevelDebug
	x.startedLetterCount++
	if x.startedLetterCount&(x.startedLetterCount-1) == 0 {
		level = slog.LevelWarn
	}
	topic, partition, seq := l.logAttrs()
	x.cfg.Logger.LogAttrs(context.Background(), level, "moving a message to its dead-letter topic",
		logevent.DeadLetterStarted.Attr(), slog.String("letters", l.source.Group.topic), topic, partition, seq,
		slog.Int("failures", l.failedAttempts), slog.Uint64("count", x.startedLetterCount))
	x.enqueue(l)
}

func (x *Writer) enqueue(l *deadLetter) {
	l.state = deadLetterQueued
	q := x.queueOf(l.source.Group)
	q.Push(l)
	if !q.inQueuedGroups {
		q.inQueuedGroups, x.queuedGroups = true, append(x.queuedGroups, l.source.Group)
	}
}

// Tick advances the queued dead letters and returns when to call it again, or 0 if only an event can unblock them.
func (x *Writer) Tick(now time.Duration) time.Duration {
	for l, ok := x.readRetryTimers.PopDue(now); ok; l, ok = x.readRetryTimers.PopDue(now) {
		if l.state != deadLetterFinished {
			x.enqueue(l)
		}
	}
	next, groups := x.readRetryTimers.NextDeadline(), x.queuedGroups[:0]
	// The first group in the list may use up all of MaxActive. For fairness, the groups that started an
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
func (x *Writer) tickGroup(g *Group, q *deadLetterQueue, now time.Duration) time.Duration {
	if g.deleted {
		for q.Len() > 0 {
			x.finish(q.Pop(), 0)
		}
		return 0
	}
	if q.targetPartition == nil && q.retryAt <= now {
		x.ensureTopic(g, q)
	}
	for q.targetPartition != nil && !q.searchReadInFlight && q.Len() > 0 && q.retryAt <= now &&
		x.operationsInFlight < MaxActive {
		switch {
		case len(q.possiblyWrittenLetters) == 0 && x.proposedBytes < MaxProposedBytes:
			x.advanceLetter(q.Pop(), q)
		case len(q.possiblyWrittenLetters) > 0 && x.cfg.Loop.IsPausedElseRequest():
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
func (x *Writer) advanceLetter(l *deadLetter, q *deadLetterQueue) {
	switch cur := l.source.Cursor; {
	case l.state == deadLetterFinished:
	case x.cfg.Loop.LedgerHasFailed():
		x.finish(l, protocol.CodeInternal)
	case cur.Parked(l.seq):
		// The EXHAUSTED ledger entry was committed earlier, before a retry or a recovery, so go on to read the message.
		x.operationsInFlight++
		x.readAndPropose(l)
	case cur.Park(l.seq, ledger.Sequence(q.targetPartition.LastSeq.Load())):
		x.operationsInFlight++
		l.state = deadLetterAwaitsLedgerCommit
	default:
		x.finish(l, 0) // the cursor was reset, so the message no longer needs a dead letter
	}
}

// backOff suspends a group's writes after a failure, and fails the NACKs that wait for them.
func (x *Writer) backOff(g *Group, reason string) {
	q := x.queueOf(g)
	if q.retryAt > x.cfg.Clock.Now() {
		// The group is backing off already. Several writes were refused together, and each has failed its own NACKs.
		return
	}
	q.backoff = min(max(2*q.backoff, minBackoff), MaxBackoff)
	q.retryAt, q.lastWriteFailed = x.cfg.Clock.Now()+q.backoff, true
	for i := range q.Len() {
		x.respondToNacks(*q.At(i), protocol.CodeDLQUnavailable, textDeadLetterUnwritable)
	}
	q.writeFailureCount++
	if q.writeFailureCount&(q.writeFailureCount-1) == 0 {
		x.cfg.Logger.Error("dead-letter write failed; keeping the message and retrying",
			logevent.DeadLetterWriteFailed.Attr(), slog.String("topic", g.topic), slog.String("reason", reason),
			slog.Duration("again_in", q.backoff),
			slog.Int("waiting", q.Len()), slog.Uint64("refusals", q.writeFailureCount))
	}
}

// finish ends the work on a dead letter and responds to its NACKs with code, where 0 is OK.
func (x *Writer) finish(l *deadLetter, code protocol.ErrorCode) {
	switch l.state {
	case deadLetterAwaitsLedgerCommit, deadLetterReading:
		x.operationsInFlight--
	case deadLetterProposed:
		x.endProposal(l)
	case deadLetterQueued, deadLetterFinished:
	}
	l.state = deadLetterFinished
	if l.source.letters[l.seq] == l {
		delete(l.source.letters, l.seq)
		x.unfinishedLetterCount--
		x.cfg.Logger.Debug("finished dead-lettering a message", logevent.DeadLetterFinished.Attr())
	}
	x.respondToNacks(l, code, "")
}

func (x *Writer) respondToNacks(l *deadLetter, code protocol.ErrorCode, text string) {
	for _, respond := range l.waitingNacks {
		respond(code, text)
	}
	l.waitingNacks = nil
}

// Abandon forgets the dead letters of a cursor that is being reset or removed. Dead letters that are already
// proposed are not withdrawn, and still commit.
func (x *Writer) Abandon(source *Source) {
	for _, l := range source.letters {
		if l.state != deadLetterProposed {
			x.finish(l, 0)
		}
	}
}

// NackOutcome returns the response to a committed NACK of message seq, where code 0 is OK. If the NACK has caused the
// message to be dead-lettered, the result pending is true instead, and the response must wait; see Source.Await.
func (x *Writer) NackOutcome(source *Source, seq ledger.Sequence) (code protocol.ErrorCode, text string, pending bool) {
	switch {
	case !source.Cursor.Ended(seq):
		return 0, "", false
	case source.HoldsDeadLetters:
		return protocol.CodeDLQPathOverflow, textAlreadyDeadLettered, false
	case source.letters[seq] == nil:
		return 0, "", false
	case x.queueOf(source.Group).lastWriteFailed:
		return protocol.CodeDLQUnavailable, textDeadLetterUnwritable, false
	default:
		return 0, "", true
	}
}

// RefuseNacks responds with an error to the NACKs that wait for a source's dead letters.
func (x *Writer) RefuseNacks(source *Source, code protocol.ErrorCode, text string) {
	for _, seq := range slices.Sorted(maps.Keys(source.letters)) {
		x.respondToNacks(source.letters[seq], code, text)
	}
}

// Load is the work that a Writer has in progress. It is zero when the writer is idle.
type Load struct {
	// Unfinished counts all dead letters. Active counts those that wait for a commit or a read, and the searches.
	Unfinished, Active int
	// Proposed and ProposedBytes count the dead letters that are proposed and not committed.
	Proposed      int
	ProposedBytes int64
	// QueuedGroups counts the groups with queued dead letters, and ReadRetries the reads that wait for a retry.
	QueuedGroups, ReadRetries int
}

// Load returns the work in progress.
func (x *Writer) Load() Load {
	return Load{
		Unfinished: x.unfinishedLetterCount, Active: x.operationsInFlight,
		Proposed: len(x.proposedLetters), ProposedBytes: x.proposedBytes,
		QueuedGroups: len(x.queuedGroups), ReadRetries: len(x.readRetryTimers),
	}
}
