package delivery

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"time"

	"github.com/valyala/bytebufferpool"

	"github.com/mortarmq/mortarmq/engine/deadletter"
	"github.com/mortarmq/mortarmq/engine/internal/logread"
	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// A message that is out of attempts, or was rejected, moves to its group's dead-letter topic in three steps, each of which
// is on record before the next one begins:
//
//	EXHAUSTED   in the ledger, with the last sequence of the dead-letter topic
//	the letter  a record of the dead-letter topic, behind that sequence
//	DROP        in the ledger: the message is done
//
// Wherever the broker dies in between, the ledger tells the next start what is left to do, and for a message that is
// EXHAUSTED it looks for the letter behind that sequence before it writes one: so there is exactly one. What can't be
// written stays where it is, open and undelivered, and only the writing is tried again.

// Bounds of the work on dead letters, for each loop.
const (
	// maxActiveLetters is how many messages may be between two of the steps; the others wait for their turn.
	maxActiveLetters = 64
	// letterBudget is how many bytes of letters may be proposed and not committed; a letter beyond it waits, if it is not
	// the only one.
	letterBudget = 8 << 20
	// letterPause is how long a group's letters rest after one was refused. It doubles up to maxLetterPause.
	letterPause    = time.Second
	maxLetterPause = 30 * time.Second
)

// Texts of the answers to a NACK that ended a message. They keep to what a client may know.
const (
	textNoLetters = "the group's dead-letter topic is temporarily unwritable: the message is kept and not redelivered, and the broker retries the write"
	textLoop      = "the message is already in a dead-letter topic: it stays there and is counted as dropped"
)

type letterState uint8

const (
	letterQueued  letterState = iota // in its group's queue, or in stuckLetters
	letterParking                    // its EXHAUSTED is queued or proposed
	letterReading                    // the message is being read from disk
	letterWritten                    // the letter is proposed
	letterOver
)

// letter is a message on its way to the dead-letter topic.
type letter struct {
	rd       *reader
	seq      ledger.Sequence
	failures int
	reason   ledger.Reason
	endedMs  uint64
	state    letterState
	// after is the end of the dead-letter topic before the letter, once EXHAUSTED is on record. search says that it was
	// found by recovery: the letter may be there already.
	after    wal.Sequence
	search   bool
	proposal uint64
	bytes    int64
	// waiting are the NACKs that are answered when the message is in the dead-letter topic, or can't get there.
	waiting []answer
}

// letterPlace names a letter by what is stored: the dead-letter topic and the message.
type letterPlace struct {
	letters, topic, partition uint16
	seq                       uint64
}

func (l *letter) place() letterPlace {
	return letterPlace{l.rd.loop.box(l.rd.group).part.topic, l.rd.part.topic, l.rd.part.id, uint64(l.seq)}
}

// letterBox is one loop's way to a group's dead-letter topic, which may be in another loop's journal.
type letterBox struct {
	part    *partition // nil until the topic is known to exist
	opening bool       // its creation is under way
	queue   container.Deque[*letter]
	listed  bool // in letterOffice.lettering
	// pause is when the next letter may be tried, backoff how long the last rest was. down says that the last try failed.
	pause, backoff time.Duration
	down           bool
	refusals       uint64
	// searches are the letters in the queue that are to be looked for; next and last say where.
	searches   []*letter
	searching  bool
	next, last wal.Sequence
}

func (d *Loop) box(g *groupDelivery) *letterBox {
	if g.boxes[d.journal] == nil {
		g.boxes[d.journal] = new(letterBox)
	}
	return g.boxes[d.journal]
}

// letterOffice is a loop's state of the letters of its partitions.
type letterOffice struct {
	// open counts the letters from the moment their messages ended until they are stored: those in reader.letters.
	open      int
	total     uint64 // of them, since the start
	written   map[letterPlace]*letter
	active    int
	bytes     int64
	proposal  uint64
	lettering []*groupDelivery // groups with letters in their queues
	served    []*groupDelivery // scratch
	stuck     agenda[*letter]  // their messages can't be read at the moment
	loops     uint64
}

func newLetterOffice() letterOffice {
	return letterOffice{written: make(map[letterPlace]*letter)}
}

// isLetterTopic tells whether a topic of this name holds dead letters.
func isLetterTopic(name string) bool { return strings.HasPrefix(name, protocol.DLQPrefix) }

// exhausted takes a message that is out of attempts or was rejected.
func (d *Loop) exhausted(e *ledger.Exhausted) {
	rd := d.s.readerOf(e.Cursor.Key())
	if rd == nil {
		return
	}
	if rd.sample.seq == e.Sequence {
		rd.sample = sample{}
	}
	if rd.group.broadcast {
		// The other members have it, and there is no second attempt: nobody is served by a letter for each of them.
		e.Cursor.Drop(e.Sequence)
		return
	}
	if rd.part.letters {
		// A dead letter that nobody wants either: another letter of it would only go round in circles.
		if e.Cursor.Drop(e.Sequence) {
			if d.office.loops++; d.office.loops&(d.office.loops-1) == 0 {
				d.log.Warn("a dead-letter message failed again; it stays in its topic", logevent.DeadLetterFailedAgain.Attr(), slog.Int("group", int(rd.group.id)),
					slog.Int("topic", int(rd.part.topic)), slog.Uint64("sequence", uint64(e.Sequence)), slog.Uint64("count", d.office.loops))
			}
		}
		return
	}
	if rd.letters[e.Sequence] != nil {
		return // the cursor was set back while the letter was on its way, which ends this message as well
	}
	l := &letter{rd: rd, seq: e.Sequence, failures: e.Failures, reason: e.Reason, endedMs: d.wallMs}
	d.openLetter(l)
	d.queueLetter(l)
}

// parked takes a message whose EXHAUSTED is on record: on the leader that has proposed it the letter follows, a start
// looks for it first.
func (d *Loop) parked(p *ledger.Parked) {
	rd := d.s.readerOf(p.Cursor.Key())
	if rd == nil || !p.Cursor.Recorded() {
		return
	}
	if l := rd.letters[p.Sequence]; l != nil {
		l.after = wal.Sequence(p.Letters)
		if d.office.bytes >= letterBudget { // many were parked together, and are large
			d.office.active--
			d.queueLetter(l)
			return
		}
		d.writeLetter(l)
		return
	}
	l := &letter{
		rd: rd, seq: p.Sequence, failures: p.Failures, reason: p.Reason, endedMs: d.wallMs,
		after: wal.Sequence(p.Letters), search: true,
	}
	d.openLetter(l)
	if !mutant.Is("letter-written-twice") {
		d.box(rd.group).searches = append(d.box(rd.group).searches, l)
	}
	d.queueLetter(l)
}

func (d *Loop) openLetter(l *letter) {
	if l.rd.letters == nil {
		l.rd.letters = make(map[ledger.Sequence]*letter)
	}
	l.rd.letters[l.seq] = l
	d.office.open++
	level := slog.LevelDebug
	if d.office.total++; d.office.total&(d.office.total-1) == 0 { // the operator is to hear of them, not of each
		level = slog.LevelWarn
	}
	d.log.LogAttrs(context.Background(), level, "moving a message to its dead-letter topic", logevent.DeadLetterStarted.Attr(), slog.String("letters", l.rd.group.letterTopic),
		slog.Int("topic", int(l.rd.part.topic)), slog.Int("partition", int(l.rd.part.id)), slog.Uint64("sequence", uint64(l.seq)),
		slog.Int("failures", l.failures), slog.Uint64("count", d.office.total))
}

func (d *Loop) queueLetter(l *letter) {
	l.state = letterQueued
	g := l.rd.group
	d.box(g).queue.Push(l)
	if !d.box(g).listed {
		d.box(g).listed = true
		d.office.lettering = append(d.office.lettering, g)
	}
}

// serveLetters goes on with the letters that may, and returns when the next one may, 0 if that needs another event.
func (d *Loop) serveLetters(now time.Duration) (next time.Duration) {
	stuck := &d.office.stuck
	for l, ok := stuck.due(now); ok; l, ok = stuck.due(now) {
		if l.state != letterOver {
			d.queueLetter(l)
		}
	}
	return earliest(stuck.next(), d.serveBoxes(now))
}

// serveBoxes goes on with the letters of each group. The first group may take all the places that are free, so those that
// got one go behind those that got none.
func (d *Loop) serveBoxes(now time.Duration) (next time.Duration) {
	o := &d.office
	groups := o.lettering[:0]
	for _, g := range o.lettering {
		active := o.active
		next = earliest(next, d.serveBox(g, now))
		switch {
		case d.box(g).queue.Len() == 0:
			d.box(g).listed = false
		case o.active > active:
			o.served = append(o.served, g)
		default:
			groups = append(groups, g)
		}
	}
	groups = append(groups, o.served...)
	clear(o.lettering[len(groups):])
	o.lettering = groups
	clear(o.served)
	o.served = o.served[:0]
	return next
}

func (d *Loop) serveBox(g *groupDelivery, now time.Duration) (next time.Duration) {
	b := d.box(g)
	if d.s.groups[g.id] != g { // it was deleted
		for b.queue.Len() > 0 {
			d.closeLetter(b.queue.Pop(), 0)
		}
		return 0
	}
	if b.pause > now {
		return b.pause
	}
	if b.part == nil {
		d.openBox(g)
	}
	for b.part != nil && !b.searching && b.queue.Len() > 0 && b.pause <= now && d.office.active < maxActiveLetters {
		if len(b.searches) > 0 {
			if !d.exclusive() {
				return 0
			}
			d.search(g)
			continue
		}
		if d.office.bytes >= letterBudget {
			return 0
		}
		d.advance(b.queue.Pop())
	}
	if b.pause > now {
		return b.pause
	}
	return 0
}

// openBox makes sure that the dead-letter topic exists.
func (d *Loop) openBox(g *groupDelivery) {
	b := d.box(g)
	if b.opening || !d.exclusive() {
		return
	}
	b.opening = true
	d.host.EnsureTopic(g.letterTopic, 1, func(topic uint16, err error) {
		b.opening = false
		if err == nil {
			if b.part = d.s.partition(topic, 0); b.part == nil {
				err = errors.New("its topic was deleted")
			} else {
				b.part.lettersEnd.Store(uint64(b.part.Last))
			}
		}
		if err != nil {
			d.rest(g, err.Error())
		}
	})
}

// advance takes the next step with a letter from the queue.
func (d *Loop) advance(l *letter) {
	if l.state == letterOver {
		return
	}
	switch cur := l.rd.cur; {
	case l.rd.loop.ledger.err != nil:
		d.closeLetter(l, protocol.CodeInternal)
	case cur.Parked(l.seq):
		d.office.active++
		d.writeLetter(l)
	case cur.Park(l.seq, ledger.Sequence(d.box(l.rd.group).part.lettersEnd.Load())):
		d.office.active++
		l.state = letterParking
	default:
		d.closeLetter(l, 0) // the cursor was moved
	}
}

// writeLetter proposes the letter of a message whose EXHAUSTED is on record, once it has the message. The letter is active.
func (d *Loop) writeLetter(l *letter) {
	if l.rd.part.removed(wal.Sequence(l.seq)) {
		l.state = letterReading // so that closing it frees its place among the active ones
		d.letterRead(l, nil, nil)
		return
	}
	if p := l.rd.part; p.InTail(wal.Sequence(l.seq)) {
		p.Find(&l.rd.hot, wal.Sequence(l.seq), &d.hit)
		d.proposeLetter(l, &d.hit.Record)
		return
	}
	l.state = letterReading
	d.readLetters(l.rd.part, wal.Sequence(l.seq), retryReadBytes, &coldRead{letter: l})
}

// readLetters starts a read that is not for a consumer.
func (d *Loop) readLetters(p *partition, from wal.Sequence, size int, r *coldRead) {
	d.readTag++
	r.req = wal.ReadRequest{
		Stream: wal.StreamID{Kind: wal.Messages, Topic: p.topic, Partition: p.id},
		From:   from, MaxBytes: size, Done: d.postRead, Tag: d.readTag,
	}
	d.read(p, r)
}

// letterRead goes on with a letter whose message was read from disk, or could not be.
func (d *Loop) letterRead(l *letter, chunk *wal.Chunk, err error) {
	if chunk != nil {
		defer chunk.Release()
	}
	switch {
	case l.state == letterOver:
	case l.rd.part.removed(wal.Sequence(l.seq)), err == nil && (chunk == nil && wal.Sequence(l.seq) < l.rd.part.First || chunk != nil && chunk.First > wal.Sequence(l.seq)):
		d.log.Warn("retention removed a message before it could be dead-lettered",
			logevent.DeadLetterSourceRemoved.Attr(),
			slog.Int("topic", int(l.rd.part.topic)), slog.Int("partition", int(l.rd.part.id)), slog.Uint64("sequence", uint64(l.seq)))
		l.rd.cur.Drop(l.seq)
		d.closeLetter(l, 0)
	case err != nil || chunk == nil:
		d.office.active--
		l.state = letterQueued
		pause := readPause
		if err != nil && !errors.Is(err, wal.ErrNoMemory) {
			pause = maxLetterPause
			d.log.Error("cannot read a message to dead-letter it; keeping the message",
				logevent.DeadLetterReadFailed.Attr(),
				slog.Int("topic", int(l.rd.part.topic)), slog.Int("partition", int(l.rd.part.id)), slog.Uint64("sequence", uint64(l.seq)), slog.Any("err", err))
			d.answerLetter(l, protocol.CodeDLQUnavailable, textNoLetters)
		}
		d.office.stuck.add(d.now+pause, l)
	default:
		cold := logread.NewCold(chunk)
		cold.Find(wal.Sequence(l.seq), &d.hit)
		d.proposeLetter(l, &d.hit.Record)
	}
}

// proposeLetter puts the letter into the journal. rec is borrowed.
func (d *Loop) proposeLetter(l *letter, rec *wal.Record) {
	topic, ok := d.host.Topic(l.rd.part.topic)
	if !ok || !l.rd.cur.Parked(l.seq) {
		d.closeLetter(l, 0) // the topic was deleted, or the cursor moved
		return
	}
	m := &d.one
	if err := d.expander.Read(&l.rd.part.Partition, rec, wal.Sequence(l.seq), m); err != nil {
		d.letterRead(l, nil, err)
		return
	}
	e := deadletter.Envelope{
		TopicID: l.rd.part.topic, Partition: l.rd.part.id, Sequence: uint64(l.seq), Topic: []byte(topic.Name),
		ProducerID: rec.ProducerID, ProducerSeq: m.ProducerSeq,
		Attempts: uint16(min(l.failures, 1<<16-1)), Reason: deadletter.Reason(l.reason), Flags: rec.Flags & wal.FlagTombstone,
		PublishedMs: rec.TimestampMs, EndedMs: l.endedMs,
	}
	if rec.Flags&wal.FlagBatch != 0 && m.Value == nil {
		e.Flags |= deadletter.FlagTombstone
	}
	d.head = e.AppendHeader(d.head[:0])
	o := &d.office
	o.proposal += uint64(len(d.s.loops))
	l.state, l.proposal = letterWritten, o.proposal
	l.bytes = int64(wal.RecordSize(len(m.Key), len(d.head)+len(m.Value)+len(m.Headers)))
	o.bytes += l.bytes
	if old := o.written[l.place()]; old != nil && old != l {
		d.closeLetter(old, 0) // of a group of the same name that was deleted: which one of the two comes back doesn't matter
	}
	o.written[l.place()] = l
	d.unflushed.others = true
	if err := d.appendLetter(l, topic, m.Message, rec); err != nil {
		d.letterRefused(l, err.Error())
	}
}

// appendLetter proposes m behind the envelope in d.head. A message from a batch stays one, so that it keeps its properties.
// The letter is never older than the original record, whatever this node's clock says; TRACE relies on that.
func (d *Loop) appendLetter(l *letter, source Topic, m batch.Message, original *wal.Record) error {
	topic, flags := d.box(l.rd.group).part.topic, original.Flags&wal.FlagBatch
	log, ok := d.s.cfg.Log.(recordLog)
	if !ok {
		return d.s.cfg.Log.ProposeMessage(topic, 0, l.proposal, m.Key, d.head, m.Value)
	}
	buf := bytebufferpool.Get()
	defer bytebufferpool.Put(buf)
	buf.B = append(append(buf.B, d.head...), m.Value...)
	if flags != 0 {
		m.Value = buf.B
		if len(m.Key) > protocol.MaxKeyLen { // version 1 consumers must be able to read dead letters
			m.Key, m.Headers = nil, m.Headers.With(nil, batch.KeyHeader, m.Key)
		}
		d.builder.Reset()
		if !d.builder.Add(&m) {
			return wal.ErrRecordTooLarge
		}
		m.Key, buf.B = nil, d.builder.Finish(buf.B[:0], batch.None)
	}
	return log.ProposeRecord(topic, 0, l.proposal, &wal.Record{
		Flags: flags, ProducerSeq: source.Incarnation, TimestampMs: original.TimestampMs, Key: m.Key, Value: buf.B,
	})
}

// envelopeOf decodes the envelope in a record of the dead-letter topic p.
func (d *Loop) envelopeOf(p *partition, rec *wal.Record, e *deadletter.Envelope) error {
	if err := d.expander.Read(&p.Partition, rec, rec.Sequence, &d.one); err != nil {
		return err
	}
	_, err := e.Decode(d.one.Value)
	return err
}

// letterCommitted looks at a record of a dead-letter topic that is committed: the message is there, so it is done.
func (d *Loop) letterCommitted(p *partition, rec *wal.Record) {
	var e deadletter.Envelope
	if err := d.envelopeOf(p, rec, &e); err != nil {
		return
	}
	place := letterPlace{p.topic, e.TopicID, e.Partition, e.Sequence}
	if source := d.s.loopOf(e.TopicID, e.Partition); source != d {
		source.inbox.Push(event{kind: evLetterStored, letter: place})
		return
	}
	d.letterStored(place)
}

// letterStored ends a message of this loop whose letter is committed.
func (d *Loop) letterStored(place letterPlace) {
	l := d.office.written[place]
	if l == nil {
		return
	}
	b := d.box(l.rd.group)
	b.down, b.backoff = false, 0
	l.rd.cur.Drop(l.seq)
	d.closeLetter(l, 0)
}

// Refused reports that a proposed dead letter was not stored.
func (s *Service) Refused(proposal uint64, reason string) {
	d := s.loops[proposal%uint64(len(s.loops))]
	for _, l := range d.office.written {
		if l.proposal == proposal {
			d.letterRefused(l, reason)
			return
		}
	}
}

// letterRefused puts a letter back that the journal did not take.
func (d *Loop) letterRefused(l *letter, reason string) {
	d.unwrite(l)
	d.office.active--
	d.answerLetter(l, protocol.CodeDLQUnavailable, textNoLetters)
	d.queueLetter(l)
	d.rest(l.rd.group, reason)
}

func (d *Loop) unwrite(l *letter) {
	delete(d.office.written, l.place())
	d.office.bytes -= l.bytes
	l.bytes = 0
}

// rest leaves a group's dead-letter topic alone for a while. Who waits for a letter is told.
func (d *Loop) rest(g *groupDelivery, reason string) {
	b := d.box(g)
	if b.pause > d.now {
		return // several were refused together, each has told who waits for it
	}
	b.backoff = min(max(2*b.backoff, letterPause), maxLetterPause)
	b.pause, b.down = d.now+b.backoff, true
	for i := range b.queue.Len() {
		d.answerLetter(*b.queue.At(i), protocol.CodeDLQUnavailable, textNoLetters)
	}
	if b.refusals++; b.refusals&(b.refusals-1) == 0 {
		d.log.Error("dead-letter write failed; keeping the message and retrying", logevent.DeadLetterWriteFailed.Attr(), slog.String("topic", g.letterTopic),
			slog.String("reason", reason), slog.Duration("again_in", b.backoff), slog.Int("waiting", b.queue.Len()), slog.Uint64("refusals", b.refusals))
	}
}

// closeLetter ends the work on a letter and answers who waits for it: with OK, or with code.
func (d *Loop) closeLetter(l *letter, code protocol.ErrorCode) {
	switch l.state {
	case letterParking, letterReading:
		d.office.active--
	case letterWritten:
		d.unwrite(l)
		d.office.active--
	case letterQueued, letterOver:
	}
	l.state = letterOver
	if l.rd.letters[l.seq] == l {
		delete(l.rd.letters, l.seq)
		d.office.open--
		d.log.Debug("finished dead-lettering a message", logevent.DeadLetterFinished.Attr())
	}
	d.answerLetter(l, code, "")
}

func (d *Loop) answerLetter(l *letter, code protocol.ErrorCode, text string) {
	for i := range l.waiting {
		d.answerNow(&l.waiting[i], code, text)
	}
	l.waiting = nil
}

// abandon forgets the letters of a cursor that is moved or removed. What is proposed is committed nevertheless.
func (d *Loop) abandon(rd *reader) {
	for _, l := range rd.letters {
		if l.state != letterWritten {
			d.closeLetter(l, 0)
		}
	}
}

// endOfMessage tells what a NACK is answered with: code 0 is OK. hold says that the answer follows when the message's
// letter is stored or refused.
func (d *Loop) endOfMessage(a *answer) (code protocol.ErrorCode, text string, hold bool) {
	rd, seq := a.nacked, ledger.Sequence(a.since)
	if !rd.cur.Ended(seq) {
		return 0, "", false
	}
	if rd.part.letters {
		return protocol.CodeDLQPathOverflow, textLoop, false
	}
	l := rd.letters[seq]
	switch {
	case l == nil:
		return 0, "", false
	case d.box(rd.group).down:
		return protocol.CodeDLQUnavailable, textNoLetters, false
	default:
		l.waiting = append(l.waiting, *a)
		return 0, "", true
	}
}
