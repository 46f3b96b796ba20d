package client

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/container"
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

// producerSession is a Producer's connection to one replica group, and the partitions that it publishes to there. A plain topic has one session,
// a spread topic one per share. A message never leaves the session that accepted it, because deduplication is local to a group.
type producerSession struct {
	*Producer
	client *Client
	share  *producerShare // nil on a plain topic

	cancel  context.CancelFunc
	done    chan struct{} // the session has ended
	conn    *link.Conn    // belongs to the session's goroutine, like served: there was a connection before
	served  bool
	local   Topic        // as the group knows it; changes only while there is no writer
	binding topicBinding // likewise

	// Guarded by the Producer's lock.
	owned    []*partition
	turn     int // the index in owned that the next message without key goes to
	inflight container.Deque[entry]
	backlog  int  // unanswered messages
	bytes    int  // of those
	stuck    bool // it was logged that messages are not taken
	out      link.Outbox
	batcher  batcher
	endErr   error // why the session ended

	compressor  compressor
	sticky      *partition // see stickyPartition
	stickyBytes int        // what it has had in this turn
}

// addSession starts a session for the next local.Partitions partitions of the topic. The caller holds the lock.
func (p *Producer) addSession(c *Client, local Topic, share *producerShare) (err error) {
	s := &producerSession{Producer: p, client: c, share: share, local: local, owned: make([]*partition, local.Partitions)}
	s.out.Init(&p.mu, s.sendDrafts)
	s.batcher.window = p.opts.MaxInFlight
	s.compressor = compressor{mu: &p.mu, codec: batch.Codec(p.opts.Compression), finished: s.schedule}
	s.turn = rand.IntN(len(s.owned)) // many short-lived producers spread as well as one that lives long
	id := p.newProducerID()
	for i := range s.owned {
		s.owned[i] = &partition{session: s, id: uint16(i), global: uint16(len(p.parts) + i), producerID: id, next: 1}
	}
	s.cancel, s.done, err = c.link.Start(s)
	if err == nil {
		p.sessions, p.parts = append(p.sessions, s), append(p.parts, s.owned...)
	}
	return err
}

// LogAttrs implements link.Session.
func (s *producerSession) LogAttrs() []any { return []any{"producer", s.topic.Name} }

// Urgent implements link.Session.
func (s *producerSession) Urgent() bool { return false }

// avoidPartitionFor is how long messages without a key avoid a partition after it reported an internal error.
const avoidPartitionFor = 10 * time.Second

// nextPartition picks the partition of a message without key. They go round by turns, past those that take none for the moment.
func (s *producerSession) nextPartition() *partition {
	first := s.takeTurn()
	var full *partition // the first that takes messages, though not now
	for part, n := first, 1; n <= len(s.owned); part, n = s.takeTurn(), n+1 {
		switch {
		case part.avoided():
		case !s.batcher.full(part, 1):
			return part
		case full == nil:
			full = part
		}
	}
	return cmp.Or(full, first)
}

// avoided reports whether messages without a key should go to another partition.
func (part *partition) avoided() bool {
	return part.holding || !part.internalAt.IsZero() && time.Since(part.internalAt) <= avoidPartitionFor
}

// takeTurn returns the partition whose turn it is.
func (s *producerSession) takeTurn() *partition {
	part := s.owned[s.turn]
	s.turn++
	if s.turn == len(s.owned) {
		s.turn = 0
	}
	return part
}

// partition is a producer's side of a partition.
//
// Normally it is open, and messages wait in fresh only for the writer. When a message is refused with a retriable
// error, or fails permanently and leaves a gap in the sequence, the partition is holding. The later messages in flight,
// which the broker refuses too, then collect in held, and new ones in fresh. Once nothing is in flight and the pause is
// over, both queues are sent in order and the partition is open again.
type partition struct {
	session    *producerSession
	id         uint16 // in its replica group
	global     uint16 // in the topic
	producerID uint64
	next       uint64 // the next message's sequence
	unanswered int    // in flight, held and fresh
	bytes      int    // of those
	inflight   int    // messages
	frames     int    // that carry them
	singles    int    // those of the frames that are PUBs
	routed     uint64 // the last SendBatch that has routed a record here
	nextPlace  place  // of the SendBatch that is being accepted
	held       container.Deque[entry]
	fresh      container.Deque[*draft]
	scheduled  bool // in batcher.ready
	holding    bool
	renew      bool // renumber the held messages under a new producer id
	pause      bool // wait before it is sent again
	probing    bool // only the first of what is held was sent again: the rest follows when that is taken
	resending  bool // the timer for it runs
	renewals   int
	failures   int
	since      time.Time // of the first failure since the last final response
	internalAt time.Time // when the broker last refused a message with CodeInternal
	last       error
	refusal    error // with FailFast: why what is held fails once nothing is in flight
}

// entry is an unanswered PUB or PUB_BATCH.
type entry struct {
	part   *partition
	chunk  *link.Chunk // holds its frame at off
	off    int
	size   int
	seq    uint64    // of its first message
	count  int       // messages
	single sender    // of a PUB
	batch  *[]sender // of a PUB_BATCH; nil for a PUB
	again  bool      // it was sent before: the broker may have it
}

// delayed is a message that was accepted while a failure was being reported. It has no sequence yet.
type delayed struct {
	outgoing
	part *partition
	ctx  context.Context
}

func (e *entry) frame() []byte { return e.chunk.Buf[e.off : e.off+e.size] }

func (s *producerSession) pushInflight(e entry) {
	s.inflight.Push(e)
	e.part.inflight += e.count
	e.part.frames++
	if e.batch == nil {
		e.part.singles++
	}
}

func (s *producerSession) popInflight() entry {
	e := s.inflight.Take()
	e.part.inflight -= e.count
	e.part.frames--
	if e.batch == nil {
		e.part.singles--
	}
	return e
}

// hold puts e into its partition's queue. It copies the frame, because its chunk is shared with messages that will
// complete much sooner.
func (s *producerSession) hold(e entry) {
	own := link.NewChunk(e.frame())
	s.out.Release(e.chunk)
	e.chunk, e.off = own, 0
	e.again = true
	if held := &e.part.held; held.Len() > 0 && e.seq < held.Front().seq {
		held.PushFront(e) // it was sent alone
	} else {
		held.Push(e)
	}
}

// transmit appends e's frame to the stream.
func (s *producerSession) transmit(e entry) {
	old, frame := e.chunk, e.frame()
	e.chunk, e.off = s.out.Reserve(e.size)
	e.chunk.Buf = append(e.chunk.Buf, frame...)
	s.out.Release(old)
	s.pushInflight(e)
}

// resend sends what a partition holds. A broker that has refused it twice is asked with the first message alone: it may take none for hours.
func (s *producerSession) resend(part *partition) {
	part.probing = part.failures > 1 && part.held.Len() > 1 && !part.renew
	if part.probing {
		part.pause = false
		s.transmit(part.held.Take())
		s.out.Wake()
		return
	}
	if part.renew {
		part.producerID = s.newProducerID()
		part.next = 1
		s.renumber(&part.held)
	}
	part.renew, part.pause, part.holding = false, false, false
	for part.held.Len() > 0 {
		s.transmit(part.held.Take())
	}
	s.schedule(part)
	s.out.Wake()
}

// renumber gives what is in queue new sequences.
func (s *producerSession) renumber(queue *container.Deque[entry]) {
	for i := range queue.Len() {
		e := queue.At(i)
		e.again = false
		e.number()
	}
}

// number writes the partition's producer id and the next sequence into e's frame.
func (e *entry) number() {
	part := e.part
	e.seq = part.next
	part.next += uint64(e.count)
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

// settle resends a holding partition's messages once nothing is in flight, after a pause if the broker's error called
// for one.
func (s *producerSession) settle(part *partition) {
	s.failUnsendable(part)
	s.schedule(part)
	if !part.holding || part.inflight > 0 || part.resending {
		return
	}
	if part.refusal != nil {
		s.failRefused(part)
		return
	}
	if !part.pause {
		s.resend(part)
		return
	}
	if time.Since(part.since) > s.opts.DeliveryTimeout {
		s.giveUp(part, part.last)
		return
	}
	part.resending = true
	code, _ := protocol.CodeOf(part.last)
	pause := s.client.cfg.RefusalBackoff(code, part.failures)
	part.failures++
	time.AfterFunc(pause, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		part.resending = false
		if part.holding && part.inflight == 0 {
			s.resend(part)
		}
	})
}

// giveUp fails all that a partition holds. The broker may have some of it, so the rest starts under a new producer id.
func (s *producerSession) giveUp(part *partition, cause error) {
	s.failAll(part, fmt.Errorf("publish to %q, partition %d: %w: %w", s.topic.Name, part.global, ErrDeliveryTimeout, cause))
	part.renew = !s.opts.Plain
	part.failures, part.since, part.last, part.refusal = 0, time.Time{}, nil, nil
	s.stuck = false // whoever has sent them knows
	s.resend(part)
}

// failAll fails what a partition holds.
func (s *producerSession) failAll(part *partition, err error) {
	for part.held.Len() > 0 {
		e := part.held.Take()
		s.finish(&e, Result{}, err)
	}
	for part.fresh.Len() > 0 {
		s.failDraft(part, err)
	}
}

// finish ends the messages of e. r is the result of the first.
func (s *producerSession) finish(e *entry, r Result, err error) {
	s.out.Release(e.chunk)
	if e.batch == nil {
		s.complete(e.part, &e.single, r, err)
		return
	}
	if err == nil && s.completeTogether(e, r) {
		return
	}
	for i := range *e.batch {
		from := &(*e.batch)[i]
		s.complete(e.part, from, r, err)
		if r.Sequence != 0 {
			r.Sequence += uint64(from.count)
		}
	}
	recycleSenders(e.batch)
}

// completeTogether ends the stored messages of a batch with one completion, unless any is from a SendBatch.
func (s *producerSession) completeTogether(e *entry, r Result) bool {
	size := 0
	for i := range *e.batch {
		from := &(*e.batch)[i]
		if from.call != nil {
			return false
		}
		size += int(from.size)
	}
	s.discharge(e.part, e.count, size)
	r.Partition = e.part.global
	s.finished = append(s.finished, completion{senders: e.batch, result: r})
	return true
}

// charge counts an accepted message of size bytes toward the limits.
func (s *producerSession) charge(part *partition, size int) {
	part.unanswered++
	part.bytes += size
	s.count++
	s.backlog++
	s.bytes += size
	if s.share != nil {
		s.share.health.accepted(s.backlog)
	}
}

// discharge undoes charge for count messages of size bytes in all.
func (s *producerSession) discharge(part *partition, count, size int) {
	part.unanswered -= count
	part.bytes -= size
	s.count -= count
	s.backlog -= count
	s.bytes -= size
	if s.share != nil {
		s.share.health.completed(count)
	}
}

// complete ends a sender's messages; the completion is delivered by whoever unlocks.
func (s *producerSession) complete(part *partition, from *sender, r Result, err error) {
	r.Partition, r.Tag = part.global, from.tag
	s.discharge(part, int(from.count), int(from.size))
	f, failed := from.f, err != nil
	if failed {
		err = s.share.name(err)
	}
	if call := from.call; call != nil {
		if !call.add(place(from.tag), int(from.count), r, err) {
			return
		}
		f, failed = call.finish, call.failed > 0
	}
	if failed {
		s.failing, s.untold = true, true
		if from.future != nil {
			s.unheard.fails(from.future, err)
		}
	}
	s.finished = append(s.finished, completion{future: from.future, f: f, result: r, err: err})
}

// Serve runs one connection: it resends every message that has no response, and then reads responses.
func (s *producerSession) Serve(_ context.Context, l *link.Conn) (progress bool, err error) {
	if err := s.bind(l); err != nil {
		return false, err
	}
	if s.served || s.share != nil {
		l.Ready()
	}
	s.served = true
	s.mu.Lock()
	for i := range s.inflight.Len() {
		if e := s.inflight.At(i); e.chunk.Written(e.off) { // what was accepted since has not been sent
			e.again = true
		}
	}
	s.out.Reset()
	s.addPartitions()
	s.adopt(l)
	if s.share != nil {
		s.share.health.connect()
	}
	s.repeat()
	s.resumeDrafts()
	s.broadcast()
	s.unlock(nil)

	s.conn = l // only read by this goroutine
	written := s.out.Start(l)
	var before uint64
	keepalive := newTicker(s.client.cfg.Keepalive/2, func() { // a PING keeps the next time from sending one
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.out.Stats().Writes == before {
			s.ping()
		}
		before = s.out.Stats().Writes
	})
	var oldest oldestInFlight
	watch := newTicker(s.client.cfg.Tick, func() {
		if s.waits() {
			s.client.link.Waiting(l)
		}
		if s.share != nil {
			s.wakeSenders()
		} else if query := s.grown.query(l, s.local.ID, &s.binding); query != nil {
			s.mu.Lock()
			s.out.Send(query)
			s.mu.Unlock()
		}
		if err := s.outwaited(&oldest, l.Addr); err != nil {
			l.Abort(err)
		}
	})
	progress, err = s.read(l)
	watch.stop()
	keepalive.stop()
	l.Close()
	s.mu.Lock()
	s.out.Halt()
	s.batcher.framing = disconnected
	if s.share != nil {
		s.share.health.disconnect()
		s.broadcast()
	}
	s.mu.Unlock()
	<-written
	return progress, err
}

// bind checks that l reaches the session's topic.
func (s *producerSession) bind(l *link.Conn) error {
	if s.share != nil {
		return s.bindShare(l)
	}
	// Quarantined metadata may be restored: until then each publish is refused.
	if err := s.grown.bind(s.client, l, s.local, &s.binding, !s.served); !errors.Is(err, protocol.CodeMetadataQuarantined) {
		return err
	}
	return nil
}

// waits reports whether a response is outstanding.
func (s *producerSession) waits() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.inflight.Len() > 0
}

// oldestInFlight identifies the oldest message without a response, and when it became the oldest.
type oldestInFlight struct {
	part  *partition
	seq   uint64
	since time.Time
}

// outwaited is called once a second during a connection. It returns an error if the oldest message has had no response
// for longer than DeliveryTimeout. That counts as a failure of all waiting messages, which are given up when the
// connection is closed.
func (s *producerSession) outwaited(oldest *oldestInFlight, addr string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.inflight.Len() == 0 {
		*oldest = oldestInFlight{}
		return nil
	}
	if e := s.inflight.Front(); e.part != oldest.part || e.seq != oldest.seq {
		*oldest = oldestInFlight{part: e.part, seq: e.seq, since: time.Now()}
		return nil
	}
	waited := time.Since(oldest.since)
	if waited <= s.opts.DeliveryTimeout {
		return nil
	}
	err := fmt.Errorf("%s has not answered a publish for %v", addr, waited.Round(time.Millisecond))
	for i := range s.inflight.Len() {
		if part := s.inflight.At(i).part; part.since.IsZero() || part.since.After(oldest.since) {
			part.since, part.last = oldest.since, err
		}
	}
	return err
}

// repeat puts everything unanswered into the new stream: first what was in flight, then what was held, which for each
// partition is the order of its sequences.
func (s *producerSession) repeat() {
	for n := s.inflight.Len(); n > 0; n-- {
		e := s.popInflight()
		e.part.probing = false
		if e.part.holding { // it must not overtake an earlier, refused message
			s.hold(e)
			continue
		}
		s.transmit(e)
	}
	for _, part := range s.owned {
		s.settle(part)
	}
}

func (s *producerSession) ping() {
	c, _ := s.out.Reserve(protocol.HeaderSize)
	c.Buf = protocol.AppendPing(c.Buf)
	s.out.Commit(c)
}

// read handles responses until the connection breaks. The lock is taken per batch of received frames.
func (s *producerSession) read(l *link.Conn) (progress bool, err error) {
	var done []completion
	for {
		op, payload, err := l.Next()
		if err != nil {
			return progress, err
		}
		s.mu.Lock()
		for {
			var ok bool
			if ok, err = s.answer(op, payload); ok {
				progress = true
			}
			if err != nil || !l.Buffered() {
				break
			}
			if op, payload, err = l.Next(); err != nil {
				break
			}
		}
		s.resumeDrafts()
		s.broadcast()
		done = s.unlock(done)
		if progress {
			l.Ready()
		}
		if err != nil {
			return progress, err
		}
	}
}

// warn has unlock log something, like a completion: the logger may publish with this Producer.
func (s *producerSession) warn(text string, args ...any) {
	s.finished = append(s.finished, completion{f: func(Result, error) { s.client.cfg.Logger.Warn(text, args...) }})
}

// answer handles one frame from the broker. stored says that a message was stored. An error means that the connection
// is of no further use.
func (s *producerSession) answer(op protocol.Op, payload []byte) (stored bool, err error) {
	switch op {
	case protocol.OpOK:
		var ok protocol.OKFrame
		if err := ok.Decode(payload); err != nil {
			return false, err
		}
		if !publishes(ok.RequestOp) {
			if s.share == nil && s.grown.takes(op, payload) {
				s.addPartitions()
			}
			return false, nil
		}
		return true, s.stored(ok.Result)
	case protocol.OpErr:
		var refusal protocol.ErrFrame
		if err := refusal.Decode(payload); err != nil {
			return false, err
		}
		return false, s.refused(refusal.Err())
	default:
		return false, nil // not for a producer
	}
}

func publishes(op protocol.Op) bool { return op == protocol.OpPub || op == protocol.OpPubBatch }

func (s *producerSession) unexpected(op protocol.Op) error {
	return fmt.Errorf("client: unexpected %v for a PUB: none is in flight", op)
}

func (s *producerSession) stored(result []byte) error {
	if s.inflight.Len() == 0 {
		return s.unexpected(protocol.OpOK)
	}
	var r protocol.PubResult
	if err := r.Decode(result); err != nil {
		return err
	}
	e := s.popInflight()
	part := e.part
	if s.share != nil {
		s.share.health.stored()
	}
	if part.failures != 0 || part.renewals != 0 || part.last != nil {
		s.clearFailures(part)
		part.renewals = 0
	}
	s.finish(&e, Result{
		Sequence: r.Sequence, Durability: r.Durability, LeaderEpoch: r.LeaderEpoch, CommitSeq: r.CommitSeq,
		Deduplicated: r.Flags&protocol.ResultFlagDeduplicated != 0,
	}, nil)
	s.settle(part)
	return nil
}

// refused handles an ERR.
func (s *producerSession) refused(refusal *protocol.Error) error {
	code := refusal.Code
	if link.IsRedirect(refusal) {
		return refusal // everything unanswered goes to the leader
	}
	s.client.link.Refused(s.conn, code)
	if !publishes(refusal.RequestOp) {
		if code.Closes() {
			return refusal
		}
		return nil
	}
	if s.inflight.Len() == 0 {
		return s.unexpected(protocol.OpErr)
	}
	if s.client.reportsAdoption(refusal) {
		return refusal // everything in flight is resent after Relocate
	}
	if code.Closes() && code != protocol.CodeMalformedPayload {
		return refusal
	}
	e := s.popInflight()
	part := e.part
	behind := part.holding && !part.probing // another one was refused before it
	part.probing = false
	if s.share != nil && s.share.health.refused() {
		s.spread.client.refreshRoute(s.topic.Name)
	}
	switch {
	case code.Retriable():
		if s.opts.FailFast && !s.opts.Plain && refusesAdmission(code) && !e.again && part.held.Len() == 0 {
			part.refusal = refusal
		}
		s.fail(part, refusal)
		part.holding, part.pause = true, true
		s.hold(e)
	case code == protocol.CodeSeqGap && behind:
		s.hold(e) // because of the refused one before it
	case code == protocol.CodeSeqExpired && e.again:
		s.clearFailures(part)
		s.finish(&e, Result{Deduplicated: true}, nil) // stored by the earlier attempt
	case code == protocol.CodeBatchOverlap: // renumbering could store messages twice
		s.clearFailures(part)
		s.finish(&e, Result{}, fmt.Errorf("publish to %q: %w; the message may be stored", s.topic.Name, refusal))
	case (code == protocol.CodeSeqGap || code == protocol.CodeSeqExpired) && part.renewals < maxRenewals && !s.opts.Plain:
		// All earlier messages have their responses, so the broker has forgotten this producer.
		s.warn("the broker has no deduplication state for this producer; switching to a new producer id", "topic", s.topic.Name, "partition", part.global, "cause", refusal)
		part.renewals++
		part.holding, part.renew = true, true
		s.hold(e)
	default:
		// It is unknown whether this sequence was used, so the later messages are renumbered.
		s.clearFailures(part)
		if code == protocol.CodeInternal {
			part.internalAt = time.Now()
		}
		err := fmt.Errorf("publish to %q: %w", s.topic.Name, refusal)
		if e.again {
			err = fmt.Errorf("%w; it was sent before over a connection that broke, and may be stored", err)
		}
		s.finish(&e, Result{}, err)
		if !s.opts.Plain {
			part.holding, part.renew = true, true
		}
	}
	s.settle(part)
	if code.Closes() {
		return refusal
	}
	return nil
}

func (s *producerSession) fail(part *partition, cause error) {
	if part.since.IsZero() {
		part.since = time.Now()
	}
	part.last = cause
	if !s.stuck && time.Since(part.since) > link.LogAfter {
		s.stuck = true
		s.warn("publishes are failing, retrying", "topic", s.topic.Name, "for", time.Since(part.since).Round(time.Second), "cause", cause)
	}
}

// clearFailures resets a partition's failure state after a final response, so that DeliveryTimeout restarts with the
// next failure. While held messages wait for a retry, their timeout keeps running.
func (s *producerSession) clearFailures(part *partition) {
	if part.holding && part.pause {
		return
	}
	if s.stuck && part.last != nil {
		s.stuck = false
		s.warn("publishes are succeeding again", "topic", s.topic.Name)
	}
	part.failures, part.since, part.last = 0, time.Time{}, nil
}

// Down is called while there is no connection. Partitions that fail for too long give up.
func (s *producerSession) Down(cause error) error {
	if cause == nil {
		cause = ErrConnectionLost
	}
	if errors.Is(cause, errOtherTopic) {
		return cause
	}
	s.mu.Lock()
	if s.share != nil {
		s.shareDown(cause)
	}
	if s.backlog > 0 {
		stuck := false
		for _, part := range s.owned {
			if part.unanswered == 0 {
				continue
			}
			s.fail(part, cause)
			stuck = stuck || time.Since(part.since) > s.opts.DeliveryTimeout
		}
		if stuck {
			s.abandon(cause)
		}
	}
	s.unlock(nil)
	return nil
}

// abandon gives up the unanswered messages of the partitions whose time is over; there is no connection.
func (s *producerSession) abandon(cause error) {
	s.out.Reset() // there is no writer, and the next connection begins with a new stream
	now := time.Now()
	for n := s.inflight.Len(); n > 0; n-- {
		e := s.popInflight()
		if now.Sub(e.part.since) <= s.opts.DeliveryTimeout {
			s.pushInflight(e)
			continue
		}
		s.hold(e)
	}
	for _, part := range s.owned {
		if part.unanswered > 0 && now.Sub(part.since) > s.opts.DeliveryTimeout {
			s.giveUp(part, cause)
		}
	}
	s.broadcast()
}

// Ended fails all that is unanswered. The Producer ends with its last session.
func (s *producerSession) Ended(err error) {
	s.mu.Lock()
	err = cmp.Or(s.err, err)
	s.endErr = err
	switch last := !slices.ContainsFunc(s.sessions, func(o *producerSession) bool { return o.endErr == nil }); {
	case last && !errors.Is(err, ErrClosed):
		s.stop(cmp.Or(s.err, s.share.name(err)))
	case last:
		s.stop(nil)
	case s.err == nil && !errors.Is(err, ErrClosed):
		s.warn("publishing to this replica group has ended; the others continue", "topic", s.topic.Name, "cause", err)
	}
	err = fmt.Errorf("publish to %q: %w; the message may be stored", s.topic.Name, err)
	for s.inflight.Len() > 0 {
		e := s.popInflight()
		s.hold(e) // after its partition's held messages, so that failures are reported in order
	}
	for _, part := range s.owned {
		s.failAll(part, err)
	}
	s.broadcast()
	s.unlock(nil)
}
