package client

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// maxRenewals is how many times in a row a partition's producer id is replaced because the broker sees a gap, before the
// publish fails: a broker that sees a gap before sequence 1 is not going to change its mind.
const maxRenewals = 3

// The offset of producer_id, which producer_seq follows, in a PUB and in a PUB_BATCH frame.
const (
	pubProducerID      = protocol.HeaderSize + 2 + 2
	pubBatchProducerID = protocol.HeaderSize + 4 + 8 + 2
)

// partition is a producer's side of a partition.
//
// It is open as long as all goes well: messages wait in fresh only for the writer. When one is refused in a way that asks
// for a retry, or fails for good and so leaves a hole in the sequence, the partition is holding: the messages behind
// the refused one, which the broker refuses as well, gather in held, and new ones behind them in fresh. When nothing of
// the partition is in flight any more and the pause is over, both are sent in order and the partition is open.
type partition struct {
	id         uint16
	producerID uint64
	next       uint64 // the next message's sequence
	unanswered int    // in flight, held and fresh
	inflight   int    // messages
	frames     int    // that carry them
	held       ring[entry]
	fresh      ring[*draft]
	scheduled  bool // in batcher.ready
	holding    bool
	renew      bool // number what is held anew, under a new producer id
	pause      bool // wait before it is sent again
	probing    bool // only the first of what is held was sent again: the rest follows when that is taken
	resending  bool // the timer for it runs
	renewals   int
	failures   int
	since      time.Time // of the first failure without a final answer behind it
	shunned    time.Time // when the broker has said that it can't take anything
	last       error
}

// entry is an unanswered PUB or PUB_BATCH.
type entry struct {
	part   *partition
	chunk  *chunk // holds its frame at off
	off    int
	size   int
	seq    uint64    // of its first message
	single sender    // of a PUB
	batch  *[]sender // of a PUB_BATCH; nil for a PUB
	again  bool      // it was sent before: the broker may have it
}

// delayed is a message that was accepted while a failure was being told. It has no sequence yet.
type delayed struct {
	outgoing
	part *partition
	ctx  context.Context
}

func (e *entry) frame() []byte { return e.chunk.buf[e.off : e.off+e.size] }

func (e *entry) count() int {
	if e.batch == nil {
		return 1
	}
	return len(*e.batch)
}

func (p *Producer) pushInflight(e entry) {
	p.inflight.push(e)
	e.part.inflight += e.count()
	e.part.frames++
}

func (p *Producer) popInflight() entry {
	e := p.inflight.pop()
	e.part.inflight -= e.count()
	e.part.frames--
	return e
}

// hold puts e into its partition's queue, with its frame in memory of its own: a chunk is shared with messages that are
// answered long before.
func (p *Producer) hold(e entry) {
	own := &chunk{buf: append(make([]byte, 0, e.size), e.frame()...), refs: 1}
	p.out.release(e.chunk)
	e.chunk, e.off = own, 0
	e.again = true
	if held := &e.part.held; held.len() > 0 && e.seq < held.at(0).seq {
		held.pushFront(e) // it was sent alone
	} else {
		held.push(e)
	}
}

// transmit appends e's frame to the stream.
func (p *Producer) transmit(e entry) {
	old, frame := e.chunk, e.frame()
	e.chunk, e.off = p.out.reserve(e.size)
	e.chunk.buf = append(e.chunk.buf, frame...)
	p.out.release(old)
	p.pushInflight(e)
}

// resend sends what a partition holds. A broker that has refused it twice is asked with the first message alone: it may take none for hours.
func (p *Producer) resend(part *partition) {
	if part.probing = part.failures > 1 && part.held.len() > 1 && !part.renew; part.probing {
		part.pause = false
		p.transmit(part.held.pop())
		p.out.wake()
		return
	}
	if part.renew {
		part.producerID = p.newProducerID()
		part.next = 1
		p.renumber(&part.held)
	}
	part.renew, part.pause, part.holding = false, false, false
	for part.held.len() > 0 {
		p.transmit(part.held.pop())
	}
	p.schedule(part)
	p.out.wake()
}

// renumber gives what is in queue new sequences.
func (p *Producer) renumber(queue *ring[entry]) {
	for i := range queue.len() {
		e := queue.at(i)
		e.again = false
		e.number()
	}
}

// number writes the partition's producer id and the next sequence into e's frame.
func (e *entry) number() {
	part := e.part
	e.seq = part.next
	part.next += uint64(e.count())
	if part.producerID == 0 {
		return
	}
	at := pubProducerID
	if e.batch != nil {
		at = pubBatchProducerID
	}
	binary.BigEndian.PutUint64(e.frame()[at:], part.producerID)
	binary.BigEndian.PutUint64(e.frame()[at+8:], e.seq)
}

// sendDelayed sends what was accepted while failures were told, in order, but for that whose context has ended since: those are failures as
// well. Nothing waits until they are told, or a steady stream of them would keep everything else from being sent.
func (p *Producer) sendDelayed() {
	for n := p.delayed.len(); n > 0; n-- {
		d := p.delayed.pop()
		if err := d.ctx.Err(); err != nil {
			p.complete(d.part, &d.sender, Result{}, fmt.Errorf("publish to %q: %w before it was sent", p.topic.Name, err))
			continue
		}
		p.delayed.push(d)
	}
	p.failing = false
	for p.delayed.len() > 0 {
		d := p.delayed.pop()
		p.accept(d.part, &d.outgoing)
	}
}

// settle sends a holding partition's messages again as soon as that is possible: when all that is in flight is answered
// and, if the broker asked for patience, after a pause.
func (p *Producer) settle(part *partition) {
	p.failUnsendable(part)
	p.schedule(part)
	if !part.holding || part.inflight > 0 || part.resending {
		return
	}
	if !part.pause {
		p.resend(part)
		return
	}
	if time.Since(part.since) > p.opts.DeliveryTimeout {
		p.giveUp(part, part.last)
		return
	}
	part.resending = true
	code, _ := protocol.CodeOf(part.last)
	pause := p.client.cfg.refusalBackoff(code, part.failures)
	part.failures++
	time.AfterFunc(pause, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		part.resending = false
		if part.holding && part.inflight == 0 {
			p.resend(part)
		}
	})
}

// giveUp fails all that a partition holds. The broker may have some of it, so the rest starts under a new producer id.
func (p *Producer) giveUp(part *partition, cause error) {
	p.failAll(part, fmt.Errorf("publish to %q, partition %d: %w: %w", p.topic.Name, part.id, ErrDeliveryTimeout, cause))
	part.renew = !p.opts.Plain
	part.failures, part.since, part.last = 0, time.Time{}, nil
	p.stuck = false // whoever has sent them knows
	p.resend(part)
}

// failAll fails what a partition holds.
func (p *Producer) failAll(part *partition, err error) {
	for part.held.len() > 0 {
		e := part.held.pop()
		p.finish(&e, Result{}, err)
	}
	for part.fresh.len() > 0 {
		p.failDraft(part, err)
	}
}

// finish ends the messages of e. r is the result of the first.
func (p *Producer) finish(e *entry, r Result, err error) {
	p.out.release(e.chunk)
	if e.batch == nil {
		p.complete(e.part, &e.single, r, err)
		return
	}
	for i := range *e.batch {
		p.complete(e.part, &(*e.batch)[i], r, err)
		if r.Sequence != 0 {
			r.Sequence++
		}
	}
	recycleSenders(e.batch)
}

// complete ends one message; the completion is delivered by whoever unlocks.
func (p *Producer) complete(part *partition, s *sender, r Result, err error) {
	r.Partition, r.Tag = part.id, s.tag
	part.unanswered--
	p.count--
	p.bytes -= s.size
	p.failing = p.failing || err != nil
	if err != nil && s.future != nil {
		p.unheard.fails(s.future, err)
	}
	p.finished = append(p.finished, completion{future: s.future, f: s.f, result: r, err: err})
}

// serve is one connection's life: everything unanswered is sent again, then answers are read.
func (p *Producer) serve(_ context.Context, l *link) (progress bool, err error) {
	// Quarantined metadata may be restored: until then each publish is refused.
	if err := p.client.bindTopic(l, &p.topic, &p.binding, !p.served); err != nil && !errors.Is(err, protocol.CodeMetadataQuarantined) {
		return false, err
	}
	if p.served {
		l.ready()
	}
	p.served = true
	p.mu.Lock()
	for i := range p.inflight.len() {
		if e := p.inflight.at(i); e.chunk.written > e.off { // what was accepted since has not been sent
			e.again = true
		}
	}
	p.out.reset()
	p.adopt(l)
	p.repeat()
	p.broadcast()
	p.unlock(nil)

	p.link = l // only read by this goroutine
	written := p.out.start(l)
	var before uint64
	keepalive := newTicker(p.client.cfg.keepalive/2, func() { // a PING keeps the next time from sending one
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.out.sent == before {
			p.ping()
		}
		before = p.out.sent
	})
	var oldest patience
	watch := newTicker(p.client.cfg.tick, func() {
		if p.waits() {
			p.client.owes(l)
		}
		if err := p.outwaited(&oldest, l.addr); err != nil {
			l.leave(err)
		}
	})
	progress, err = p.read(l)
	watch.stop()
	keepalive.stop()
	l.close()
	p.mu.Lock()
	p.out.halt()
	p.batcher.framing = disconnected
	p.mu.Unlock()
	<-written
	return progress, err
}

// waits reports whether the broker owes an answer.
func (p *Producer) waits() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.inflight.len() > 0
}

// patience is since when a message has been the oldest one without an answer.
type patience struct {
	part  *partition
	seq   uint64
	since time.Time
}

// outwaited is called every second of a connection. It returns an error when the oldest message has waited for its answer for
// longer than DeliveryTimeout; that counts as a failure of all that wait with it, which are given up when the connection is left.
func (p *Producer) outwaited(oldest *patience, addr string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.inflight.len() == 0 {
		*oldest = patience{}
		return nil
	}
	if e := p.inflight.at(0); e.part != oldest.part || e.seq != oldest.seq {
		*oldest = patience{part: e.part, seq: e.seq, since: time.Now()}
		return nil
	}
	waited := time.Since(oldest.since)
	if waited <= p.opts.DeliveryTimeout {
		return nil
	}
	err := fmt.Errorf("%s has not answered a publish for %v", addr, waited.Round(time.Millisecond))
	for i := range p.inflight.len() {
		if part := p.inflight.at(i).part; part.since.IsZero() || part.since.After(oldest.since) {
			part.since, part.last = oldest.since, err
		}
	}
	return err
}

// repeat puts everything unanswered into the new stream: first what was in flight, then what was held, which for each
// partition is the order of its sequences.
func (p *Producer) repeat() {
	for n := p.inflight.len(); n > 0; n-- {
		e := p.popInflight()
		e.part.probing = false
		if e.part.holding { // behind a refused one: it must not overtake
			p.hold(e)
			continue
		}
		p.transmit(e)
	}
	for _, part := range p.parts {
		p.settle(part)
	}
}

func (p *Producer) ping() {
	c, _ := p.out.reserve(protocol.HeaderSize)
	c.buf = protocol.AppendPing(c.buf)
	c.refs--
	p.out.wake()
}

// read takes answers until the connection breaks. The lock is taken per batch of received frames.
func (p *Producer) read(l *link) (progress bool, err error) {
	var done []completion
	for {
		op, payload, err := l.next()
		if err != nil {
			return progress, err
		}
		p.mu.Lock()
		for {
			var ok bool
			if ok, err = p.answer(op, payload); ok {
				progress = true
			}
			if err != nil || !l.buffered() {
				break
			}
			if op, payload, err = l.next(); err != nil {
				break
			}
		}
		p.broadcast()
		done = p.unlock(done)
		if progress {
			l.ready()
		}
		if err != nil {
			return progress, err
		}
	}
}

// warn has unlock log something, like a completion: the logger may publish with this Producer.
func (p *Producer) warn(text string, args ...any) {
	p.finished = append(p.finished, completion{f: func(Result, error) { p.client.cfg.logger.Warn(text, args...) }})
}

// unlock unlocks and delivers what finished, and what fails because of that. spare is memory to use for the next completions; it
// returns the present one for the same purpose.
func (p *Producer) unlock(spare []completion) []completion {
	for {
		done := p.finished
		p.finished = spare[:0]
		if len(done) == 0 {
			p.mu.Unlock()
			return done
		}
		p.calling, p.places = len(done), len(done)
		p.calls++
		p.mu.Unlock()
		for i := range done {
			done[i].deliver()
		}
		clear(done)
		spare = done
		p.mu.Lock()
		p.told()
		failed := p.failing
		if failed {
			p.failing = false
			p.sendDelayed()
		}
		if p.count == 0 || failed { // for Flush, or for all; those who wait for room only were woken before
			p.broadcast()
		}
	}
}

// answer handles one frame from the broker. stored says that a message was stored. An error means that the connection
// is of no further use.
func (p *Producer) answer(op protocol.Op, payload []byte) (stored bool, err error) {
	switch op {
	case protocol.OpOK:
		var ok protocol.OKFrame
		if err := ok.Decode(payload); err != nil {
			return false, err
		}
		if !publishes(ok.RequestOp) {
			return false, nil // PING's
		}
		return true, p.stored(ok.Result)
	case protocol.OpErr:
		var refusal protocol.ErrFrame
		if err := refusal.Decode(payload); err != nil {
			return false, err
		}
		return false, p.refused(refusal.Err())
	default:
		return false, nil // not for a producer
	}
}

func publishes(op protocol.Op) bool { return op == protocol.OpPub || op == protocol.OpPubBatch }

func (p *Producer) unexpected(op protocol.Op) error {
	return fmt.Errorf("client: unexpected %v for a PUB: none is in flight", op)
}

func (p *Producer) stored(result []byte) error {
	if p.inflight.len() == 0 {
		return p.unexpected(protocol.OpOK)
	}
	var r protocol.PubResult
	if err := r.Decode(result); err != nil {
		return err
	}
	e := p.popInflight()
	part := e.part
	if part.failures != 0 || part.renewals != 0 || part.last != nil {
		p.calm(part)
		part.renewals = 0
	}
	p.finish(&e, Result{
		Sequence: r.Sequence, Durability: r.Durability, LeaderEpoch: r.LeaderEpoch, CommitSeq: r.CommitSeq,
		Deduplicated: r.Flags&protocol.ResultFlagDeduplicated != 0,
	}, nil)
	p.settle(part)
	return nil
}

// refused handles an ERR.
func (p *Producer) refused(refusal *protocol.Error) error {
	code := refusal.Code
	if elsewhere(refusal) {
		return refusal // everything unanswered goes to the leader
	}
	p.client.refused(p.link, code)
	if !publishes(refusal.RequestOp) {
		if code.Closes() {
			return refusal
		}
		return nil
	}
	if p.inflight.len() == 0 {
		return p.unexpected(protocol.OpErr)
	}
	if code.Closes() && code != protocol.CodeMalformedPayload {
		return refusal
	}
	e := p.popInflight()
	part := e.part
	behind := part.holding && !part.probing // another one was refused before it
	part.probing = false
	switch {
	case code.Retriable():
		p.fail(part, refusal)
		part.holding, part.pause = true, true
		p.hold(e)
	case code == protocol.CodeSeqGap && behind:
		p.hold(e) // because of the refused one before it
	case code == protocol.CodeSeqExpired && e.again:
		p.calm(part)
		p.finish(&e, Result{Deduplicated: true}, nil) // stored by the earlier attempt
	case code == protocol.CodeBatchOverlap: // renumbering could store messages twice
		p.calm(part)
		p.finish(&e, Result{}, fmt.Errorf("publish to %q: %w; the message may be stored", p.topic.Name, refusal))
	case (code == protocol.CodeSeqGap || code == protocol.CodeSeqExpired) && part.renewals < maxRenewals && !p.opts.Plain:
		// All earlier ones are answered, so the broker has forgotten this producer.
		p.warn("the broker has no deduplication state for this producer; switching to a new producer id", "topic", p.topic.Name, "partition", part.id, "cause", refusal)
		part.renewals++
		part.holding, part.renew = true, true
		p.hold(e)
	default:
		// It will not be stored under this sequence, or perhaps it will: the ones behind it start anew.
		p.calm(part)
		if code == protocol.CodeInternal {
			part.shunned = time.Now()
		}
		err := fmt.Errorf("publish to %q: %w", p.topic.Name, refusal)
		if e.again {
			err = fmt.Errorf("%w; it was sent before over a connection that broke, and may be stored", err)
		}
		p.finish(&e, Result{}, err)
		if !p.opts.Plain {
			part.holding, part.renew = true, true
		}
	}
	p.settle(part)
	if code.Closes() {
		return refusal
	}
	return nil
}

func (p *Producer) fail(part *partition, cause error) {
	if part.since.IsZero() {
		part.since = time.Now()
	}
	part.last = cause
	if !p.stuck && time.Since(part.since) > tellAfter {
		p.stuck = true
		p.warn("publishes are failing, retrying", "topic", p.topic.Name, "for", time.Since(part.since).Round(time.Second), "cause", cause)
	}
}

// calm ends a partition's failures with a final answer: for the next one DeliveryTimeout begins anew. It goes on for what is held
// until the broker has more patience.
func (p *Producer) calm(part *partition) {
	if part.holding && part.pause {
		return
	}
	if p.stuck && part.last != nil {
		p.stuck = false
		p.warn("publishes are succeeding again", "topic", p.topic.Name)
	}
	part.failures, part.since, part.last = 0, time.Time{}, nil
}

// down is called while there is no connection. Partitions that fail for too long give up.
func (p *Producer) down(cause error) error {
	if cause == nil {
		cause = ErrConnectionLost
	}
	if errors.Is(cause, errOtherTopic) {
		return cause
	}
	p.mu.Lock()
	if p.count > 0 {
		stuck := false
		for _, part := range p.parts {
			if part.unanswered == 0 {
				continue
			}
			p.fail(part, cause)
			stuck = stuck || time.Since(part.since) > p.opts.DeliveryTimeout
		}
		if stuck {
			p.abandon(cause)
		}
	}
	p.unlock(nil)
	return nil
}

// abandon gives up the unanswered messages of the partitions whose time is over; there is no connection.
func (p *Producer) abandon(cause error) {
	p.out.reset() // there is no writer, and the next connection begins with a new stream
	now := time.Now()
	for n := p.inflight.len(); n > 0; n-- {
		e := p.popInflight()
		if now.Sub(e.part.since) <= p.opts.DeliveryTimeout {
			p.pushInflight(e)
			continue
		}
		p.hold(e)
	}
	for _, part := range p.parts {
		if part.unanswered > 0 && now.Sub(part.since) > p.opts.DeliveryTimeout {
			p.giveUp(part, cause)
		}
	}
	p.broadcast()
}

// ended fails all that is unanswered.
func (p *Producer) ended(err error) {
	p.mu.Lock()
	p.closed = true
	if !errors.Is(err, ErrClosed) {
		p.err = err
	}
	err = fmt.Errorf("publish to %q: %w; the message may be stored", p.topic.Name, err)
	for p.inflight.len() > 0 {
		e := p.popInflight()
		p.hold(e) // behind what is held of its partition: they are told in order
	}
	for _, part := range p.parts {
		p.failAll(part, err)
	}
	p.broadcast()
	p.unlock(nil)
}
