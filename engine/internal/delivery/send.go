package delivery

import (
	"fmt"
	"log/slog"
	"math"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/logread"
	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// turnBytes is how much is sent to one consumer before it is the next one's turn.
	turnBytes = 512 << 10
	// loopBytes is how much is sent before the loop looks at its inbox again.
	loopBytes = 4 << 20
	// partitionBytes is how much one partition sends before the consumer's next one does.
	partitionBytes = 64 << 10
	// handoffBytes is the same where the next one is another loop's, which may have to be woken.
	handoffBytes = 256 << 10
	// deferCost is what a message that is looked at and has to wait takes of a turn, in bytes, so that a long run of them ends it.
	deferCost = 256
	// sendBufferBytes is the size of the buffers in which small messages leave together.
	sendBufferBytes = 64 << 10
	// pushBytes is the size up to which frames are left to the connection to copy: a buffer each would be wasted.
	pushBytes = 4 << 10
)

// sendBuffer is the memory of frames on their way out.
type sendBuffer struct{ b []byte }

var sendBuffers = sync.Pool{New: func() any { return &sendBuffer{make([]byte, 0, sendBufferBytes)} }}

// Release gives the buffer back to the pool.
func (s *sendBuffer) Release() {
	if cap(s.b) <= 2*frameBytes {
		s.b = s.b[:0]
		sendBuffers.Put(s)
	}
}

// stop is why no more messages are sent to a consumer.
type stop uint8

const (
	stopNone      stop = iota
	stopEmpty          // nothing is deliverable
	stopReading        // nothing but what is being read from disk
	stopCredit         // the available credit is used up, or too small for every next message
	stopShort          // it is too small for the next message of a partition
	stopOversize       // every next message is larger than the whole window
	stopLimit          // the PULL has all it asked for
	stopTurn           // others are next
	stopElsewhere      // the next partition is another loop's
	stopPaused         // the connection has enough to send
	stopBusy           // the next message is a suspect, and the consumer holds others
)

// serveTurn sends to every consumer in turn, each at most once.
func (d *Loop) serveTurn() {
	sent := 0
	for n := d.turn.Len(); n > 0 && sent < loopBytes; n-- {
		con := d.turn.Pop()
		con.mu.Lock()
		con.queued = false
		if con.wants() {
			sent += d.serve(con)
		}
		con.mu.Unlock()
		if con.pool != nil {
			d.rouse(con.pool)
		}
	}
	if sent >= streamBytes {
		d.s.streamingUntil.Store(int64(d.real + streamRest))
	}
}

// serve sends what a consumer may get now and answers the PULLs that are done. It returns what that took of a turn.
func (d *Loop) serve(con *consumer) int {
	budget := turnBytes
	for {
		p := con.pulls[0]
		if p == nil && !con.sub.Stream {
			break
		}
		why, big := d.fill(con, p, &budget)
		if p != nil && d.answerPull(p, why, big) {
			continue
		}
		switch why {
		case stopOversize:
			d.pushOversize(con, big)
		case stopPaused:
			con.paused = true
		case stopTurn, stopElsewhere:
			d.enqueue(con)
		case stopNone, stopEmpty, stopReading, stopCredit, stopShort, stopLimit, stopBusy:
		}
		break
	}
	d.flushOut(con)
	return turnBytes - budget
}

// answerPull answers a PULL if it is done, and reports whether it did.
func (d *Loop) answerPull(p *pull, why stop, big *reader) bool {
	some := p.msgs > 0
	enough := some && p.bytes >= p.minBytes
	late := p.expired || p.overdue && some
	if !some && p.expired && (why == stopEmpty || why == stopReading) {
		if fault := p.con.fault(); fault != "" {
			d.finish(p, protocol.CodeInternal, fault)
			return true
		}
	}
	switch why {
	case stopLimit:
	case stopCredit:
		if !some {
			d.finish(p, protocol.CodeNoCredit, "")
			return true
		}
	case stopOversize:
		if !some {
			d.finish(p, protocol.CodeMessageExceedsCredit, d.oversizeText(big))
			return true
		}
	case stopEmpty:
		if !enough && !late && !p.hurried {
			return false
		}
	case stopReading:
		if !enough && !p.hurried && !(late && some) {
			if !p.expired {
				return false
			}
			// It gets what the disk has, if that comes in time: without it a reader of old messages that does not wait
			// would never get any.
			if p.latest > d.real {
				p.expired, p.overdue, p.deadline = false, true, p.latest
				d.waiting.add(p)
				return false
			}
		}
	case stopTurn:
		if !p.hurried || !some {
			return false
		}
	case stopPaused:
		if !p.hurried && !late {
			return false
		}
	case stopNone, stopShort, stopElsewhere, stopBusy:
		return false
	}
	d.finish(p, 0, "")
	return true
}

// fill sends messages of the consumer's partitions, one after the other, until something stops it. With stopOversize it
// returns the partition whose next message is larger than the window.
func (d *Loop) fill(con *consumer, p *pull, budget *int) (why stop, big *reader) {
	if con.pool != nil {
		return d.fillShared(con, p, budget), nil
	}
	for {
		if con.alone || con.suspects.due.Load() {
			if why := d.fillSuspects(con, p, budget); why == stopBusy {
				return stopEmpty, nil
			} else if why != stopNone {
				return why, nil
			}
		}
		if con.ready.n == 0 {
			break
		}
		if d.full(con) {
			return stopPaused, nil
		}
		if d.saves(con) {
			return stopCredit, nil
		}
		if con.ready.head.loop != d {
			return stopElsewhere, nil
		}
		rd := con.ready.pop()
		why := d.sendFrom(con, rd, p, math.MaxUint32, budget)
		con.suspects.list(rd, rd.suspectDue())
		switch why {
		case stopEmpty:
			con.fed(rd, 0)
		case stopReading:
			if rd.fault != "" {
				con.fed(rd, 0) // nobody waits for it
			}
			con.await(rd, rd.fault == "")
		case stopShort:
			if con.tooShort(rd, uint64(d.one.Size)); *budget <= 0 {
				return stopTurn, nil
			}
		case stopCredit, stopLimit, stopTurn:
			con.list(rd)
			return why, nil
		case stopNone, stopOversize, stopPaused, stopElsewhere, stopBusy:
			con.list(rd)
		}
	}
	switch {
	case p != nil && con.awaited > 0:
		return stopReading, nil // it may have something smaller
	case len(con.short) > 0 && con.short[0].need > con.credit.windowBytes:
		if con.short[0].loop != d {
			return stopElsewhere, nil
		}
		return stopOversize, con.short[0]
	case len(con.short) > 0:
		return stopCredit, nil
	default:
		return stopEmpty, nil
	}
}

// sendFrom sends up to most messages of one partition, until something stops it or the next partition's turn has come
// (stopNone).
func (d *Loop) sendFrom(con *consumer, rd *reader, p *pull, most uint32, budget *int) stop {
	if rd.draining || rd.group.paused || rd.loop.ledger.err != nil {
		return stopEmpty
	}
	if rd.group.opts.ByKey && rd.awaitsHandover() {
		return stopEmpty
	}
	floor := *budget - partitionBytes
	if next := con.ready.head; next != nil && next.loop != d {
		floor = *budget - handoffBytes
	}
	if why := d.learnKeys(rd, budget); why != stopNone {
		return why
	}
	if rd.group.opts.Review {
		if why := d.reviewRetries(rd, budget); why != stopNone {
			return why
		}
	}
	d.delays.serve(rd)
	for share := min(most, rd.share()); ; {
		switch {
		case *budget <= 0:
			return stopTurn
		case *budget <= floor:
			return stopNone
		}
		seq, attempt, ok := rd.cur.Peek(d.now)
		if !ok {
			d.delays.serve(rd)
			d.drained(rd)
			return stopEmpty
		}
		if kind, end := rd.part.Gap(wal.Sequence(seq)); kind == logread.Removed {
			if !d.dropRemoved(rd, seq, end) {
				return stopEmpty
			}
			*budget -= deferCost
			continue
		} else if kind == logread.Compacted {
			*budget -= rd.passGap(seq, end)
			continue
		}
		if con.credit.count == 0 {
			return stopCredit
		}
		if share == 0 {
			return stopNone
		}
		suspect := attempt > 1 && rd.cur.Suspect(seq)
		if suspect && !con.idle() {
			return stopBusy
		}
		if sent, why, handled := d.sendUnread(con, rd, p, seq, attempt); handled {
			if why != stopNone {
				rd.shortSeq = seq
				return why
			}
			if con.charge(rd, p, sent, budget) {
				return stopLimit
			}
			continue
		}
		if kind, end := rd.seek(seq, &d.hit); kind == logread.Pending {
			return stopReading
		} else if kind != logread.Record {
			*budget -= rd.passGap(seq, end)
			continue
		}
		if d.hit.Record.DelayMs > 0 { // before the filter: a span must see every delayed message in its range
			if cost := d.delays.schedule(rd, seq, &d.hit); cost > 0 {
				*budget -= cost
				continue
			}
		}
		if rd.group.filter != nil {
			if n := d.skipUnmatched(rd, seq); n > 0 {
				*budget -= n * skipCost
				continue
			}
		}
		if n := d.skipUnwanted(rd, seq); n > 0 {
			*budget -= n * skipCost
			continue
		}
		if left := d.leftOfDelay(rd, seq); left > 0 {
			if !d.deferMessage(rd, seq, left) {
				return stopEmpty
			}
			*budget -= deferCost
			continue
		}
		if rd.group.opts.ByKey && seq == rd.cur.Next() {
			if !d.admitFresh(con, rd, budget) {
				return stopReading
			}
			continue
		}
		sent, why := d.sendNext(con, rd, p, seq, attempt, share)
		*budget -= d.expander.TakeWork()
		if why != stopNone {
			rd.shortSeq = seq
			return why
		}
		if share -= sent.count; suspect {
			con.alone = !con.proxy
		}
		if con.charge(rd, p, sent, budget) {
			return stopLimit
		}
	}
}

// sendUnread tries the ways of delivering message seq without its record in memory: by reference, and from its file.
func (d *Loop) sendUnread(con *consumer, rd *reader, p *pull, seq ledger.Sequence, attempt uint16) (
	sent amount, why stop, handled bool,
) {
	if con.sub.Refs {
		if sent, why, referred := d.refer(con, rd, p, seq); referred {
			return sent, why, true
		}
	}
	if rd.it.Files.Empty() {
		return amount{}, stopNone, false
	}
	return d.sendFile(con, rd, p, seq, attempt)
}

// charge accounts for messages that were sent, and reports whether the PULL has all that it asked for.
func (con *consumer) charge(rd *reader, p *pull, sent amount, budget *int) (complete bool) {
	con.credit.take(sent)
	con.hadSuspect = false
	con.held.Add(int32(sent.count))
	con.fed(rd, sent.bytes)
	*budget -= int(sent.bytes) + int(sent.count)*protocol.MsgFrameLen(0, 0)
	if p == nil {
		return false
	}
	p.msgs += sent.count
	p.bytes += sent.bytes
	return p.msgs == p.maxMsgs
}

// deferMessage has seq wait for left. It reports false if there is no room for that, which stops the partition for now.
func (d *Loop) deferMessage(rd *reader, seq ledger.Sequence, left time.Duration) bool {
	if rd.cur.MayDefer(seq) {
		rd.cur.Defer(seq, ledger.DeliveryID(d.ids.take(1)), d.delays.steady(left), d.now, d.wallMs)
		return true
	}
	d.warnOfDelays(rd)
	d.delays.wakeAfter(rd, min(left, maxTimerWait)) // its own time may come before there is room, or spans may be enabled
	d.drained(rd)
	return false
}

// drained gives back what a reader needs only while it has something to deliver.
func (d *Loop) drained(rd *reader) {
	if !rd.suspected {
		rd.it.ReleaseRetries()
	}
	finished := logread.All
	if rd.cur.Behind() > 0 {
		finished = wal.Sequence(rd.cur.Floor())
	}
	rd.it.ReleaseKept(finished)
	rd.it.ReleaseBefore(wal.Sequence(rd.cur.Next()))
}

func (d *Loop) warnOfDelays(rd *reader) {
	if rd.warned != 0 && d.real-rd.warned < delayedWarning {
		return
	}
	rd.warned = d.real
	d.log.Warn("delayed-message limit reached; the group gets no new messages from this partition until some are due",
		logevent.DelayLimitReached.Attr(),
		slog.Int("group", int(rd.cur.Key().Group)), slog.Int("topic", int(rd.part.topic)), slog.Int("partition", int(rd.part.id)), slog.Uint64("delayed", rd.cur.Stats().Deferred))
}

// delayedWarning is how long it takes until the log says again that a group has too many delayed messages.
const delayedWarning = time.Minute

// leftOfDelay returns for how long the message seq, which is d.hit.Record, is still to be kept from the group. The wall clock may have been changed
// since it was stored, so that it is at most the whole delay, and the millisecond that was cut off the time at which it was.
func (d *Loop) leftOfDelay(rd *reader, seq ledger.Sequence) time.Duration {
	if d.hit.Record.DelayMs == 0 || !rd.cur.Deferrable(seq) || mutant.Is("fired-early") && seq < rd.cur.Next() {
		return 0
	}
	delay := uint64(d.hit.Record.DelayMs) + 1
	due := d.hit.Record.TimestampMs + delay
	if due <= d.wallMs {
		return 0
	}
	return time.Duration(min(due-d.wallMs, delay)) * time.Millisecond
}

// sendNext sends one frame of at most most messages that begins with message seq, whose record is d.hit, or says why it cannot.
func (d *Loop) sendNext(con *consumer, rd *reader, p *pull, seq ledger.Sequence, attempt uint16, most uint32) (amount, stop) {
	var o offer
	if con.sub.Batches {
		o = newOffer(con, rd, p, seq, attempt)
		if o.most.count = min(o.most.count, most, rd.group.rowLimit(&d.hit.Record, seq)); rd.group.filter != nil {
			d.keepMatching(rd, &o)
		}
		if sent := d.sendStored(con, rd, &o); sent.count > 0 {
			return sent, stopNone
		}
		if o.overdraft > 0 && o.credit.bytes == 0 && d.hit.Record.Count() > 1 {
			d.one.Size = 1 // any credit will do, so there is no need to decompress the batch to find out
			return amount{}, stopShort
		}
	}
	if err := d.expander.Read(&rd.part.Partition, &d.hit.Record, wal.Sequence(seq), &d.one); err != nil {
		d.unreadable(rd, wal.Sequence(seq), err)
		return amount{}, stopReading
	}
	if !con.sub.Batches {
		d.one.Size = len(d.one.Key) + len(d.one.Value)
	}
	switch size := uint64(d.one.Size); {
	case size > con.credit.bytes && !con.takesAnySize():
		return amount{}, stopShort
	case p != nil && p.msgs > 0 && p.maxBytes > 0 && p.bytes+size > p.maxBytes:
		return amount{}, stopLimit
	case con.sub.Batches:
		return d.sendPart(con, rd, &o), stopNone
	default:
		d.sendMsg(con, rd, seq, attempt)
		return amount{1, size}, stopNone
	}
}

// lease puts count messages under a lease and returns the first one's delivery id. since is when that one became deliverable.
func (d *Loop) lease(rd *reader, first ledger.Sequence, count uint32, attempt uint16, since uint64) uint64 {
	d.timer.sent(rd.part.topic, rd.part.id, wal.Sequence(first), count)
	id := d.ids.take(count)
	rd.cur.TakeRun(first, int(count), ledger.DeliveryID(id), d.now)
	if rd.sample.seq == 0 && attempt == 1 {
		rd.sample = sample{seq: first, since: since}
	}
	return id
}

// sendMsg sends d.one as a version 1 MSG, which has no properties.
func (d *Loop) sendMsg(con *consumer, rd *reader, seq ledger.Sequence, attempt uint16) {
	m, rec, owner := &d.msg, &d.hit.Record, d.hit.Owner
	m.SubscriptionID, m.TopicID, m.Partition = con.sub.ID, rd.part.topic, rd.part.id
	m.Sequence, m.DeliveryID, m.Attempt, m.OwnershipEpoch = uint64(seq), d.lease(rd, seq, 1, attempt, dueMs(rec)), attempt, rd.epoch
	m.ProducerID, m.ProducerSeq, m.Key = rec.ProducerID, d.one.ProducerSeq, d.one.Key
	m.Flags = 0
	if rec.Flags&wal.FlagRedriven != 0 {
		m.Flags = protocol.MsgFlagRedriven
	}
	if !d.one.InRecord {
		owner = nil
	}
	d.head = m.AppendHeader(d.head[:0], len(d.one.Value))
	d.sendFrame(con, d.head, d.one.Value, owner)
}

// sendFrame queues a frame in two pieces. A large body with an owner is sent from where it lies; everything else is copied.
func (d *Loop) sendFrame(con *consumer, head, body []byte, owner logread.Owner) {
	if owner != nil && len(body) >= port.ZeroCopyMin {
		d.flushOut(con)
		owner.Retain()
		con.sub.Client.PushValue(head, body, owner)
		d.flushLater(con.sub.Client)
		return
	}
	if d.out != nil && len(d.out.b)+len(head)+len(body) > sendBufferBytes {
		d.flushOut(con)
	}
	if d.out == nil {
		d.out = sendBuffers.Get().(*sendBuffer)
	}
	d.out.b = append(append(d.out.b, head...), body...)
}

// full tells whether the consumer's connection has enough to send. What was gathered is pushed before the question is
// settled: Writable follows only if the connection itself has seen more than port.OutboundPause.
func (d *Loop) full(con *consumer) bool {
	client := con.sub.Client
	if d.out != nil && client.Outstanding()+len(d.out.b) > port.OutboundPause {
		d.flushOut(con)
	}
	return client.Outstanding() > port.OutboundPause
}

// flushOut pushes the frames that were gathered for a consumer.
func (d *Loop) flushOut(con *consumer) {
	if d.out == nil || len(d.out.b) == 0 {
		return
	}
	client := con.sub.Client
	if len(d.out.b) <= pushBytes {
		client.Push(d.out.b)
		d.out.b = d.out.b[:0]
	} else {
		client.PushOwned(d.out.b, d.out)
		d.out = nil
	}
	d.flushLater(client)
}

// tooLarge returns the message for which a reader is in con.short, unless it has nothing to deliver any more.
func (rd *reader) tooLarge() (ledger.Sequence, bool) {
	_, _, ok := rd.cur.Peek(rd.loop.now)
	return rd.shortSeq, ok || rd.suspectDue()
}

// pushOversize tells a streaming consumer, once per message and window, why it gets no more of the partition.
func (d *Loop) pushOversize(con *consumer, rd *reader) {
	seq, ok := rd.tooLarge()
	if !ok || !con.sub.Stream || rd.reported == wal.Sequence(seq) && rd.reportedAt == con.credit.epoch {
		return
	}
	rd.reported, rd.reportedAt = wal.Sequence(seq), con.credit.epoch
	d.pushErr(con, protocol.CodeMessageExceedsCredit, d.oversizeText(rd))
}

// pushErr tells a streaming consumer why messages don't come.
func (d *Loop) pushErr(con *consumer, code protocol.ErrorCode, text string) {
	d.flushOut(con)
	d.frame = protocol.AppendErr(d.frame[:0], code, protocol.OpMsg, text)
	con.sub.Client.Push(d.frame)
	d.flushLater(con.sub.Client)
}

// oversizeText names the next message of a partition, which is in con.short.
func (d *Loop) oversizeText(rd *reader) string {
	seq, ok := rd.tooLarge()
	if !ok {
		return ""
	}
	return fmt.Sprintf("topic %d partition %d sequence %d has %d bytes, more than the whole credit window: raise credit_bytes", rd.part.topic, rd.part.id, seq, rd.need)
}
