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
// After a crash the ledger says which steps remain. For an EXHAUSTED message, recovery searches the topic after that
// sequence before it writes, so there is exactly one dead letter. If the write fails, the message stays
// unacknowledged and is not redelivered; only the write is retried.

// Limits of one loop's dead letters.
const (
	// maxActiveLetters is how many messages may be between two steps. The others are queued.
	maxActiveLetters = 64
	// letterBudget bounds the bytes that are proposed and not committed. The last proposal may exceed it.
	letterBudget = 8 << 20
	// A group's back-off after a failed write doubles from minLetterBackoff to maxLetterBackoff.
	minLetterBackoff = time.Second
	maxLetterBackoff = 30 * time.Second
)

// Error texts for a NACK that ended a message. They reveal nothing that a client may not know.
const (
	textUnwritable = "the group's dead-letter topic is temporarily unwritable: " +
		"the message is kept and not redelivered, and the broker retries the write"
	textAlreadyDead = "the message is already in a dead-letter topic: it stays there and is counted as dropped"
)

type letterState uint8

const (
	letterQueued   letterState = iota // in its group's queue, or in deadLetters.unreadable
	letterParking                     // its EXHAUSTED is queued or proposed
	letterReading                     // the message is being read from disk
	letterProposed                    // the dead letter is proposed
	letterFinished
)

// deadLetter is a message on its way to the dead-letter topic.
type deadLetter struct {
	rd       *reader
	seq      ledger.Sequence
	failures int
	reason   ledger.Reason
	endedMs  uint64
	state    letterState
	after    wal.Sequence // the end of the dead-letter topic that the committed EXHAUSTED names
	search   bool         // it was recovered, so it may be in the topic already
	proposal uint64
	bytes    int64
	waiting  []answer // NACKs, which get their response when the write commits or fails
}

// logAttrs returns the log attributes that identify the message.
func (l *deadLetter) logAttrs() (topic, partition, sequence slog.Attr) {
	p := l.rd.part
	return slog.Int("topic", int(p.topic)), slog.Int("partition", int(p.id)), slog.Uint64("sequence", uint64(l.seq))
}

// letterKey identifies a dead letter by what is stored: its dead-letter topic and the original message.
type letterKey struct {
	target, topic, partition uint16
	seq                      uint64
}

// letterQueue holds one loop's dead letters for one group. The group's dead-letter topic may be in another journal.
type letterQueue struct {
	container.Deque[*deadLetter]
	target   *partition // nil until the topic is known to exist
	creating bool       // the topic is being created
	listed   bool       // in deadLetters.queued

	retryAt, backoff time.Duration
	failing          bool // the last write failed
	failures         uint64

	// recovered are the queued letters that must be searched for first, from next to last.
	recovered  []*deadLetter
	searching  bool // a read is in flight
	next, last wal.Sequence
}

// deadLetters moves the failed messages of one loop's partitions to their groups' dead-letter topics.
type deadLetters struct {
	journal, journals int
	log               *slog.Logger
	clock             *turnTime
	topics            topicSource
	partition         func(topic, id uint16) *partition // of any journal; needs a pause
	groups            groupTable
	ledger            *ledgerLog
	proposer          port.Log
	unflushed         *unflushed
	reads             *logread.Store
	replies           *responder
	pause             *pauseRequest
	expander          *logread.Expander
	builder           *batch.Builder

	open       int // the entries of all reader.letters
	active     int // letters between two steps, and searches in flight
	proposed   map[letterKey]*deadLetter
	bytes      int64               // of proposed
	proposal   uint64              // congruent to journal modulo journals, so no two loops use the same
	queued     []*groupDelivery    // the groups with queued letters
	unreadable agenda[*deadLetter] // letters that wait to read their messages again
	// started and repeated count dead letters, and dead letters that failed again, to rate-limit the log.
	started, repeated uint64

	// Scratch memory.
	served   []*groupDelivery
	record   wal.Record
	message  logread.Message
	envelope []byte
}

func (x *deadLetters) queueOf(g *groupDelivery) *letterQueue {
	if g.letterQueues[x.journal] == nil {
		g.letterQueues[x.journal] = new(letterQueue)
	}
	return g.letterQueues[x.journal]
}

// exhausted takes a message that is out of attempts or was rejected.
func (x *deadLetters) exhausted(e *ledger.Exhausted) {
	rd := x.groups.readerOf(e.Cursor.Key())
	if rd == nil {
		return
	}
	if rd.sample.seq == e.Sequence {
		rd.sample = sample{}
	}
	switch {
	case rd.group.broadcast: // the other members have the message, and a dead letter per member would help nobody
		e.Cursor.Drop(e.Sequence)
	case rd.part.letters: // a dead letter of a dead letter could cycle forever
		if !e.Cursor.Drop(e.Sequence) {
			return
		}
		if x.repeated++; x.repeated&(x.repeated-1) == 0 {
			x.log.Warn("a dead-letter message failed again; it stays in its topic",
				logevent.DeadLetterFailedAgain.Attr(), slog.Int("group", int(rd.group.id)),
				slog.Int("topic", int(rd.part.topic)), slog.Uint64("sequence", uint64(e.Sequence)),
				slog.Uint64("count", x.repeated))
		}
	case rd.letters[e.Sequence] != nil: // the cursor was rewound during the write, which finishes this message too
	default:
		x.start(&deadLetter{rd: rd, seq: e.Sequence, failures: e.Failures, reason: e.Reason})
	}
}

// parked takes a message whose EXHAUSTED is committed. The leader that proposed it writes the dead letter; a later
// one searches for it first.
func (x *deadLetters) parked(p *ledger.Parked) {
	rd := x.groups.readerOf(p.Cursor.Key())
	if rd == nil || !p.Cursor.Recorded() {
		return
	}
	after := wal.Sequence(p.Letters)
	if l := rd.letters[p.Sequence]; l != nil {
		if l.after = after; x.bytes < letterBudget {
			x.write(l)
			return
		}
		x.active-- // many large messages were parked together
		x.enqueue(l)
		return
	}
	l := &deadLetter{rd: rd, seq: p.Sequence, failures: p.Failures, reason: p.Reason, after: after, search: true}
	x.start(l)
	if q := x.queueOf(rd.group); !mutant.Is("letter-written-twice") {
		q.recovered = append(q.recovered, l)
	}
}

func (x *deadLetters) start(l *deadLetter) {
	if l.rd.letters == nil {
		l.rd.letters = make(map[ledger.Sequence]*deadLetter)
	}
	l.rd.letters[l.seq], l.endedMs = l, x.clock.wallMs
	x.open++
	level := slog.LevelDebug
	if x.started++; x.started&(x.started-1) == 0 {
		level = slog.LevelWarn
	}
	topic, partition, seq := l.logAttrs()
	x.log.LogAttrs(context.Background(), level, "moving a message to its dead-letter topic",
		logevent.DeadLetterStarted.Attr(), slog.String("letters", l.rd.group.letterTopic), topic, partition, seq,
		slog.Int("failures", l.failures), slog.Uint64("count", x.started))
	x.enqueue(l)
}

func (x *deadLetters) enqueue(l *deadLetter) {
	l.state = letterQueued
	q := x.queueOf(l.rd.group)
	if q.Push(l); !q.listed {
		q.listed, x.queued = true, append(x.queued, l.rd.group)
	}
}

// tick advances the queued letters and returns when to call it again, or 0 if only an event can unblock them.
func (x *deadLetters) tick(now time.Duration) time.Duration {
	for l, ok := x.unreadable.due(now); ok; l, ok = x.unreadable.due(now) {
		if l.state != letterFinished {
			x.enqueue(l)
		}
	}
	next, groups := x.unreadable.next(), x.queued[:0]
	// The first group may take all free slots, so the groups that got one move to the end.
	for _, g := range x.queued {
		q, active := x.queueOf(g), x.active
		next = earliest(next, x.serve(g, q, now))
		switch {
		case q.Len() == 0:
			q.listed = false
		case x.active > active:
			x.served = append(x.served, g)
		default:
			groups = append(groups, g)
		}
	}
	groups = append(groups, x.served...)
	clear(x.queued[len(groups):])
	clear(x.served)
	x.queued, x.served = groups, x.served[:0]
	return next
}

// serve is tick for one group.
func (x *deadLetters) serve(g *groupDelivery, q *letterQueue, now time.Duration) time.Duration {
	if x.groups[g.id] != g { // it was deleted
		for q.Len() > 0 {
			x.finish(q.Pop(), 0)
		}
		return 0
	}
	if q.target == nil && q.retryAt <= now {
		x.createTopic(g, q)
	}
	for q.target != nil && !q.searching && q.Len() > 0 && q.retryAt <= now && x.active < maxActiveLetters {
		switch {
		case len(q.recovered) == 0 && x.bytes < letterBudget:
			x.advance(q.Pop(), q)
		case len(q.recovered) > 0 && x.pause.Exclusive():
			x.search(g, q)
		default:
			return 0
		}
	}
	if q.retryAt > now {
		return q.retryAt
	}
	return 0
}

// advance takes the next step with a letter from q.
func (x *deadLetters) advance(l *deadLetter, q *letterQueue) {
	switch cur := l.rd.cur; {
	case l.state == letterFinished:
	case x.ledger.err != nil:
		x.finish(l, protocol.CodeInternal)
	case cur.Parked(l.seq):
		x.active++
		x.write(l)
	case cur.Park(l.seq, ledger.Sequence(q.target.lettersEnd.Load())):
		x.active++
		l.state = letterParking
	default:
		x.finish(l, 0) // the cursor was moved
	}
}

// backOff suspends a group's writes after a failure, and fails the NACKs that wait for them.
func (x *deadLetters) backOff(g *groupDelivery, reason string) {
	q := x.queueOf(g)
	if q.retryAt > x.clock.now {
		return // several writes were refused together, and each has failed its own NACKs
	}
	q.backoff = min(max(2*q.backoff, minLetterBackoff), maxLetterBackoff)
	q.retryAt, q.failing = x.clock.now+q.backoff, true
	for i := range q.Len() {
		x.respond(*q.At(i), protocol.CodeDLQUnavailable, textUnwritable)
	}
	if q.failures++; q.failures&(q.failures-1) == 0 {
		x.log.Error("dead-letter write failed; keeping the message and retrying", logevent.DeadLetterWriteFailed.Attr(),
			slog.String("topic", g.letterTopic), slog.String("reason", reason), slog.Duration("again_in", q.backoff),
			slog.Int("waiting", q.Len()), slog.Uint64("refusals", q.failures))
	}
}

// finish ends the work on a letter and responds to its NACKs with code, where 0 is OK.
func (x *deadLetters) finish(l *deadLetter, code protocol.ErrorCode) {
	switch l.state {
	case letterParking, letterReading:
		x.active--
	case letterProposed:
		x.endProposal(l)
	case letterQueued, letterFinished:
	}
	l.state = letterFinished
	if l.rd.letters[l.seq] == l {
		delete(l.rd.letters, l.seq)
		x.open--
		x.log.Debug("finished dead-lettering a message", logevent.DeadLetterFinished.Attr())
	}
	x.respond(l, code, "")
}

func (x *deadLetters) respond(l *deadLetter, code protocol.ErrorCode, text string) {
	for i := range l.waiting {
		x.replies.answerNow(&l.waiting[i], code, text)
	}
	l.waiting = nil
}

// abandon forgets the letters of a cursor that is moved or removed. Those that are proposed still commit.
func (x *deadLetters) abandon(rd *reader) {
	for _, l := range rd.letters {
		if l.state != letterProposed {
			x.finish(l, 0)
		}
	}
}

// nackCommitted responds to a NACK. If it ended its message, the response waits for the dead letter's write.
func (x *deadLetters) nackCommitted(a *answer) {
	rd, seq := a.nacked, ledger.Sequence(a.since)
	switch {
	case !rd.cur.Ended(seq):
		x.replies.answerNow(a, 0, "")
	case rd.part.letters:
		x.replies.answerNow(a, protocol.CodeDLQPathOverflow, textAlreadyDead)
	case rd.letters[seq] == nil:
		x.replies.answerNow(a, 0, "")
	case x.queueOf(rd.group).failing:
		x.replies.answerNow(a, protocol.CodeDLQUnavailable, textUnwritable)
	default:
		rd.letters[seq].waiting = append(rd.letters[seq].waiting, *a)
	}
}
