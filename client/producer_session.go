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

// maxProducerIDResets is how many times in a row a partition's producer id is replaced after a sequence gap, before the
// publish fails. A new id starts at sequence 1, so further attempts would not help.
const maxProducerIDResets = 3

// These are the offsets of the producer_id field in a PUB frame and in a PUB_BATCH frame. producer_seq follows it
// directly.
const (
	pubProducerIDOffset   = protocol.HeaderSize + 2 + 2
	batchProducerIDOffset = protocol.HeaderSize + 4 + 8 + 2
)

// producerSession is a Producer's connection to one replica group, and the partitions that it publishes to there. A
// plain topic has one session, a spread topic one per share. A message never leaves the session that accepted it,
// because deduplication is local to a group.
type producerSession struct {
	*Producer
	client    *Client
	placement *producerPlacement // nil on a plain topic

	cancel        context.CancelFunc
	done          chan struct{} // closed when the session has ended
	conn          *link.Conn    // owned by the session's goroutine, like everConnected
	everConnected bool
	localTopic    Topic        // the topic in this replica group; changes only while no writer runs
	binding       topicBinding // changes only while no writer runs

	// Guarded by the Producer's lock.
	ownPartitions      []*producerPartition
	nextPartitionIndex int // the index in ownPartitions for the next message without a key
	inflight           container.Deque[pendingFrame]
	backlogCount       int  // accepted messages without a result
	backlogBytes       int  // the total size of those messages
	failureLogged      bool // the warning that publishes are failing has been logged
	outbox             link.Outbox
	batcher            batcher
	endErr             error // why the session ended

	compressor  compressor
	stickyPart  *producerPartition // see stickyPartition
	stickyBytes int                // bytes routed to stickyPart since it was chosen
}

// addSession starts a session for the next local.Partitions partitions of the topic. The caller holds the lock.
func (p *Producer) addSession(c *Client, local Topic, share *producerPlacement) (err error) {
	s := &producerSession{Producer: p, client: c, placement: share, localTopic: local,
		ownPartitions: make([]*producerPartition, local.Partitions)}
	s.outbox.Init(&p.mu, s.sendDrafts)
	s.batcher = newBatcher(&p.opts, cmp.Or(c.options.maxDraftMessages, maxDraftMessages))
	s.compressor = compressor{mu: &p.mu, codec: batch.Codec(p.opts.Compression), onFinished: s.scheduleDrafts}
	s.nextPartitionIndex = rand.IntN(len(s.ownPartitions)) // a random start balances short-lived producers
	id := p.newProducerID()
	for i := range s.ownPartitions {
		s.ownPartitions[i] = &producerPartition{session: s, id: uint16(i), globalID: uint16(len(p.allPartitions) + i),
			producerID: id,
			nextSeq:    1}
	}
	s.cancel, s.done, err = c.link.StartSession(s)
	if err == nil {
		p.sessions, p.allPartitions = append(p.sessions, s), append(p.allPartitions, s.ownPartitions...)
	}
	return err
}

// LogAttrs implements link.Session.
func (s *producerSession) LogAttrs() []any { return []any{"producer", s.topic.Name} }

// IsReconnectUrgent implements link.Session.
func (s *producerSession) IsReconnectUrgent() bool { return false }

// avoidPartitionFor is how long messages without a key avoid a partition after it reported an internal error.
const avoidPartitionFor = 10 * time.Second

// nextPartition picks the partition for a message without a key, by round robin. It skips failing and full partitions
// if it can.
func (s *producerSession) nextPartition() *producerPartition {
	first := s.advanceRoundRobin()
	var full *producerPartition // the first healthy partition whose window is full
	for part, n := first, 1; n <= len(s.ownPartitions); part, n = s.advanceRoundRobin(), n+1 {
		switch {
		case part.shouldAvoid():
		case !s.batcher.windowFull(part, 1):
			return part
		case full == nil:
			full = part
		}
	}
	return cmp.Or(full, first)
}

// shouldAvoid reports whether messages without a key should go to another partition.
func (part *producerPartition) shouldAvoid() bool {
	return part.retrying || (!part.internalErrorAt.IsZero() && time.Since(part.internalErrorAt) <= avoidPartitionFor)
}

// advanceRoundRobin returns the partition whose turn it is.
func (s *producerSession) advanceRoundRobin() *producerPartition {
	part := s.ownPartitions[s.nextPartitionIndex]
	s.nextPartitionIndex++
	if s.nextPartitionIndex == len(s.ownPartitions) {
		s.nextPartitionIndex = 0
	}
	return part
}

// producerPartition is a producer's state for one partition.
//
// Normally, messages wait in drafts only until the connection's writer is free. The field retrying is set in two cases:
// a message is refused with a retriable error, or a message fails permanently and leaves a gap in the producer
// sequence. The broker then refuses the later messages in flight too. Those collect in retryQueue, and new messages
// collect in drafts. Once nothing is in flight and the backoff is over, both queues are sent in order and retrying is
// cleared.
type producerPartition struct {
	session              *producerSession
	id                   uint16 // its number in its replica group
	globalID             uint16 // its number in the topic
	producerID           uint64
	nextSeq              uint64         // the next message's sequence
	hasSent              bool           // a message has had a sequence
	unusedSeq            uint64         // unless 0, where the sequence can restart without a new id
	pendingCount         int            // messages in flight, in retryQueue and in drafts
	pendingBytes         int            // the size of those messages
	inflightMessageCount int            // messages in flight
	inflightFrameCount   int            // PUB and PUB_BATCH frames in flight
	inflightPubCount     int            // PUB frames in flight
	lastSendBatchNumber  uint64         // the number of the last SendBatch call that routed a record here
	nextPosition         recordPosition // for the next record of the SendBatch that is being accepted
	retryQueue           container.Deque[pendingFrame]
	drafts               container.Deque[*draftBatch]
	inReadyQueue         bool // in batcher.readyPartitions
	retrying             bool
	needsNewProducerID   bool // renumber retryQueue under a new producer id
	needsBackoff         bool // wait before resending
	resentFirstFrameOnly bool // only the first frame of retryQueue was resent; the rest await its result
	retryTimerSet        bool // the backoff timer is running
	producerIDResetCount int
	backoffCount         int
	failingSince         time.Time // the time of the first failure since the last final response
	internalErrorAt      time.Time // when the broker last refused a message with CodeInternal
	lastErr              error
	failFastErr          error // with FailFast: the refusal that fails the queued messages once nothing is in flight
}

// pendingFrame is a PUB or PUB_BATCH that has no final response yet.
type pendingFrame struct {
	part         *producerPartition
	chunk        *link.Chunk // the chunk that holds the encoded frame
	chunkOffset  int
	size         int
	seq          uint64          // the producer sequence of its first message
	count        int             // messages
	singleTarget resultTarget    // of a PUB
	batchTargets *[]resultTarget // of a PUB_BATCH; nil for a PUB
	sentBefore   bool            // the broker may have stored an earlier attempt
}

// deferredMessage is a message that was accepted while a failure was being reported. It has no sequence yet.
type deferredMessage struct {
	outgoingMessage
	part *producerPartition
	ctx  context.Context
}

func (e *pendingFrame) frame() []byte { return e.chunk.Buf[e.chunkOffset : e.chunkOffset+e.size] }

func (s *producerSession) pushInflight(e pendingFrame) {
	s.inflight.Push(e)
	e.part.inflightMessageCount += e.count
	e.part.inflightFrameCount++
	if e.batchTargets == nil {
		e.part.inflightPubCount++
	}
}

func (s *producerSession) popInflight() pendingFrame {
	e := s.inflight.Take()
	e.part.inflightMessageCount -= e.count
	e.part.inflightFrameCount--
	if e.batchTargets == nil {
		e.part.inflightPubCount--
	}
	return e
}

// holdForRetry puts e in its partition's retry queue. It copies the frame out of its chunk, so that a long retry does
// not keep alive a chunk whose other messages have completed.
func (s *producerSession) holdForRetry(e pendingFrame) {
	own := link.NewChunk(e.frame())
	s.outbox.Release(e.chunk)
	e.chunk, e.chunkOffset = own, 0
	e.sentBefore = true
	if held := &e.part.retryQueue; held.Len() > 0 && e.seq < held.Front().seq {
		held.PushFront(e) // e was taken from the front of the queue and sent as a probe
	} else {
		held.Push(e)
	}
}

// retransmit copies e's frame to the outbox and records it as in flight.
func (s *producerSession) retransmit(e pendingFrame) {
	old, frame := e.chunk, e.frame()
	e.chunk, e.chunkOffset = s.outbox.Reserve(e.size)
	e.chunk.Buf = append(e.chunk.Buf, frame...)
	s.outbox.Release(old)
	s.pushInflight(e)
}

// resend sends a partition's retry queue. After two failures it sends only the first frame, as a probe, because the
// broker may keep refusing for hours. A queue that needs a new producer id is always sent whole.
func (s *producerSession) resend(part *producerPartition) {
	part.resentFirstFrameOnly = part.backoffCount > 1 && part.retryQueue.Len() > 1 && !part.needsNewProducerID
	if part.resentFirstFrameOnly {
		part.needsBackoff = false
		s.retransmit(part.retryQueue.Take())
		s.outbox.Wake()
		return
	}
	if part.needsNewProducerID {
		s.restartSequence(part)
		s.renumber(&part.retryQueue)
	}
	part.needsNewProducerID, part.needsBackoff, part.retrying = false, false, false
	for part.retryQueue.Len() > 0 {
		s.retransmit(part.retryQueue.Take())
	}
	s.scheduleDrafts(part)
	s.outbox.Wake()
}

// renumber gives the frames in queue the current producer id and new sequences.
func (s *producerSession) renumber(queue *container.Deque[pendingFrame]) {
	for i := range queue.Len() {
		e := queue.At(i)
		e.sentBefore = false
		e.assignSequence()
	}
}

// assignSequence writes the partition's producer id and the next sequence into e's frame.
func (e *pendingFrame) assignSequence() {
	part := e.part
	if !part.hasSent {
		part.hasSent = true
		part.session.spareIDs.take(part)
	}
	e.seq = part.nextSeq
	part.nextSeq += uint64(e.count)
	if part.producerID == 0 {
		return
	}
	at := pubProducerIDOffset
	if e.batchTargets != nil {
		at = batchProducerIDOffset
	}
	binary.BigEndian.PutUint64(e.frame()[at:], part.producerID)
	binary.BigEndian.PutUint64(e.frame()[at+8:], e.seq)
}

// resumeSendingOrRetry schedules a partition's drafts. If the partition is retrying and has nothing in flight, it
// resends the retry queue, starts the backoff for that, or fails the messages.
func (s *producerSession) resumeSendingOrRetry(part *producerPartition) {
	s.scheduleDrafts(part)
	if !part.retrying || part.inflightMessageCount > 0 || part.retryTimerSet {
		return
	}
	if part.failFastErr != nil {
		s.failAllAsNotStored(part)
		return
	}
	if !part.needsBackoff {
		s.resend(part)
		return
	}
	if time.Since(part.failingSince) > s.opts.DeliveryTimeout {
		s.timeOutPartition(part, part.lastErr)
		return
	}
	part.retryTimerSet = true
	code, _ := protocol.CodeOf(part.lastErr)
	pause := s.client.cfg.RefusalBackoff(code, part.backoffCount)
	part.backoffCount++
	time.AfterFunc(pause, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		part.retryTimerSet = false
		if part.retrying && part.inflightMessageCount == 0 {
			s.resend(part)
		}
	})
}

// timeOutPartition fails a partition's queued messages with ErrDeliveryTimeout. The broker may have stored some, so
// later messages get a new producer id.
func (s *producerSession) timeOutPartition(part *producerPartition, cause error) {
	s.failAll(part, fmt.Errorf("publish to %q, partition %d: %w: %w", s.topic.Name, part.globalID, ErrDeliveryTimeout,
		cause))
	part.needsNewProducerID, part.unusedSeq = !s.opts.Plain, 0
	part.backoffCount, part.failingSince, part.lastErr, part.failFastErr = 0, time.Time{}, nil, nil
	s.failureLogged = false // no recovery needs to be logged, because the senders get the errors
	s.resend(part)
}

// failAll fails the messages in a partition's retry queue and drafts.
func (s *producerSession) failAll(part *producerPartition, err error) {
	for part.retryQueue.Len() > 0 {
		e := part.retryQueue.Take()
		s.finishFrame(&e, Result{}, err)
	}
	for part.drafts.Len() > 0 {
		s.failDraft(part, err)
	}
}

// finishFrame ends the messages of e. r is the result of the first.
func (s *producerSession) finishFrame(e *pendingFrame, r Result, err error) {
	s.outbox.Release(e.chunk)
	if e.batchTargets == nil {
		s.queueCompletion(e.part, &e.singleTarget, r, err)
		return
	}
	if err == nil && s.tryCompleteAsBatch(e, r) {
		return
	}
	for i := range *e.batchTargets {
		from := &(*e.batchTargets)[i]
		s.queueCompletion(e.part, from, r, err)
		if r.Sequence != 0 {
			r.Sequence += uint64(from.count)
		}
	}
	recycleTargets(e.batchTargets)
}

// tryCompleteAsBatch queues one completion for all messages of a stored batch, and reports whether it did. It does
// nothing if any of the messages comes from a SendBatch.
func (s *producerSession) tryCompleteAsBatch(e *pendingFrame, r Result) bool {
	size := 0
	for i := range *e.batchTargets {
		from := &(*e.batchTargets)[i]
		if from.batchCall != nil {
			return false
		}
		size += int(from.size)
	}
	s.removePending(e.part, e.count, size)
	r.Partition = e.part.globalID
	s.completions = append(s.completions, completion{targets: e.batchTargets, result: r})
	return true
}

// addPending counts an accepted message of size bytes toward the limits.
func (s *producerSession) addPending(part *producerPartition, size int) {
	part.pendingCount++
	part.pendingBytes += size
	s.pendingCount++
	s.backlogCount++
	s.backlogBytes += size
	if s.placement != nil {
		s.placement.health.onAccepted(s.backlogCount)
	}
}

// removePending undoes addPending for count messages with a total of size bytes.
func (s *producerSession) removePending(part *producerPartition, count, size int) {
	part.pendingCount -= count
	part.pendingBytes -= size
	s.pendingCount -= count
	s.backlogCount -= count
	s.backlogBytes -= size
	if s.placement != nil {
		s.placement.health.onCompleted(count)
	}
}

// queueCompletion records the result of the messages that the target from covers. The next unlockAndDeliver delivers
// it.
func (s *producerSession) queueCompletion(part *producerPartition, from *resultTarget, r Result, err error) {
	r.Partition, r.Tag = part.globalID, from.tag
	s.removePending(part, int(from.count), int(from.size))
	f, failed := from.callback, err != nil
	if failed {
		err = s.placement.wrapError(err)
	}
	if call := from.batchCall; call != nil {
		if !call.addResults(recordPosition(from.tag), int(from.count), r, err) {
			return
		}
		f, failed = call.finish, call.failedRecordCount > 0
	}
	if failed {
		s.reportingFailure, s.failureQueued = true, true
		if from.future != nil {
			s.unreportedFailures.add(from.future, err)
		}
	}
	s.completions = append(s.completions, completion{future: from.future, callback: f, result: r, err: err})
}

// Serve runs one connection: it resends every message that has no response, and then reads responses.
func (s *producerSession) Serve(_ context.Context, l *link.Conn) (progress bool, err error) {
	if err := s.bindTopic(l); err != nil {
		return false, err
	}
	if s.everConnected || s.placement != nil {
		l.MarkReady()
	}
	s.everConnected = true
	s.mu.Lock()
	for i := range s.inflight.Len() {
		if e := s.inflight.At(i); e.chunk.TakenByWriter(e.chunkOffset) { // otherwise it was never sent
			e.sentBefore, e.part.unusedSeq = true, 0 // it may yet reach the broker over the old connection
		}
	}
	s.outbox.Reset()
	s.addPartitions()
	s.batcher.connected = true
	if s.placement != nil {
		s.placement.health.onConnect()
	}
	s.resendPending()
	s.resumeDrafts()
	s.wakeWaiters()
	s.unlockAndDeliver(nil)

	s.conn = l // only read by this goroutine
	written := s.outbox.StartWriter(l)
	var before uint64
	// Send a PING if nothing was written since the previous check. The check runs twice per Keepalive, and a PING
	// itself counts as a write, so the PINGs of an idle connection are Keepalive apart.
	keepalive := newTicker(s.client.cfg.Keepalive/2, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.outbox.Stats().WriteCount == before {
			s.ping()
		}
		before = s.outbox.Stats().WriteCount
	})
	if query := watchRequest(l, s.localTopic.ID, &s.binding); query != nil && s.placement == nil {
		s.mu.Lock()
		s.outbox.Send(query)
		s.mu.Unlock()
	}
	var oldest oldestInFlight
	watch := newTicker(s.client.cfg.TickInterval, func() {
		if s.awaitsResponse() {
			s.client.link.ScanIfOverdue(l)
		}
		if s.placement != nil {
			s.wakeSenders()
		} else if query := s.partitionCount.pollRequestIfDue(s.localTopic.ID, &s.binding); query != nil {
			s.mu.Lock()
			s.outbox.Send(query)
			s.mu.Unlock()
		}
		if err := s.checkResponseTimeout(&oldest, l.Addr); err != nil {
			l.Abort(err)
		}
	})
	progress, err = s.readResponses(l)
	watch.stop()
	keepalive.stop()
	l.Close()
	s.mu.Lock()
	s.outbox.StopWriter()
	s.batcher.connected = false
	if s.placement != nil {
		s.placement.health.onDisconnect()
		s.wakeWaiters()
	}
	s.mu.Unlock()
	<-written
	return progress, err
}

// bindTopic checks that l reaches the session's topic.
func (s *producerSession) bindTopic(l *link.Conn) error {
	if s.placement != nil {
		return s.bindPlacement(l)
	}
	// Quarantined metadata is no reason to end the session, because it may be restored. Until then the broker refuses
	// each publish.
	if err := s.partitionCount.bindTopic(s.client, l, s.localTopic, &s.binding); !errors.Is(err, protocol.CodeMetadataQuarantined) {
		return err
	}
	return nil
}

// awaitsResponse reports whether a response is outstanding.
func (s *producerSession) awaitsResponse() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.inflight.Len() > 0
}

// oldestInFlight identifies the oldest message without a response, and when it became the oldest.
type oldestInFlight struct {
	part  *producerPartition
	seq   uint64
	since time.Time
}

// checkResponseTimeout is called once per tick of a connection. It returns an error if the oldest message has had no
// response for longer than DeliveryTimeout. In that case it marks each partition with messages in flight as failing
// since oldest.since. OnDown fails those messages once the caller has closed the connection.
func (s *producerSession) checkResponseTimeout(oldest *oldestInFlight, addr string) error {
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
		if part := s.inflight.At(i).part; part.failingSince.IsZero() || part.failingSince.After(oldest.since) {
			part.failingSince, part.lastErr = oldest.since, err
		}
	}
	return err
}

// resendPending writes the frames without a response to a new connection. Those of a retrying partition go through its
// retry queue, to keep their order.
func (s *producerSession) resendPending() {
	for n := s.inflight.Len(); n > 0; n-- {
		e := s.popInflight()
		e.part.resentFirstFrameOnly = false
		if e.part.retrying { // it must not overtake an earlier, refused message
			s.holdForRetry(e)
			continue
		}
		s.retransmit(e)
	}
	for _, part := range s.ownPartitions {
		s.resumeSendingOrRetry(part)
	}
}

func (s *producerSession) ping() {
	c, _ := s.outbox.Reserve(protocol.HeaderSize)
	c.Buf = protocol.AppendPing(c.Buf)
	s.outbox.FinishFrame(c)
}

// readResponses handles responses until the connection breaks. The lock is taken per batch of received frames.
func (s *producerSession) readResponses(l *link.Conn) (progress bool, err error) {
	var done []completion
	for {
		op, payload, err := l.NextFrame()
		if err != nil {
			return progress, err
		}
		s.mu.Lock()
		for {
			var ok bool
			if ok, err = s.onFrame(op, payload); ok {
				progress = true
			}
			if err != nil || !l.HasBufferedFrame() {
				break
			}
			if op, payload, err = l.NextFrame(); err != nil {
				break
			}
		}
		s.resumeDrafts()
		s.wakeWaiters()
		done = s.unlockAndDeliver(done)
		if progress {
			l.MarkReady()
		}
		if err != nil {
			return progress, err
		}
	}
}

// queueWarning queues a log line as a completion. It must be written without the lock, because the logger may publish
// with this Producer.
func (s *producerSession) queueWarning(text string, args ...any) {
	s.completions = append(s.completions,
		completion{callback: func(Result, error) { s.client.cfg.Logger.Warn(text, args...) }})
}

// onFrame handles one frame from the broker. The result stored says that a message was stored. An error means that the
// connection is of no further use.
func (s *producerSession) onFrame(op protocol.Op, payload []byte) (stored bool, err error) {
	switch op {
	case protocol.OpOK:
		var ok protocol.OKFrame
		if err := ok.Decode(payload); err != nil {
			return false, err
		}
		if !isPublishOp(ok.RequestOp) {
			if s.placement == nil && s.partitionCount.tryHandlePollResponse(op, payload) {
				s.addPartitions()
			}
			return false, nil
		}
		return true, s.onStored(ok.Result)
	case protocol.OpErr:
		var refusal protocol.ErrFrame
		if err := refusal.Decode(payload); err != nil {
			return false, err
		}
		return false, s.onRefused(refusal.Err())
	default:
		return false, nil // not for a producer
	}
}

func isPublishOp(op protocol.Op) bool { return op == protocol.OpPub || op == protocol.OpPubBatch }

func (s *producerSession) unexpectedResponse(op protocol.Op) error {
	return fmt.Errorf("client: unexpected %v for a PUB: none is in flight", op)
}

func (s *producerSession) onStored(result []byte) error {
	if s.inflight.Len() == 0 {
		return s.unexpectedResponse(protocol.OpOK)
	}
	var r protocol.PubResult
	if err := r.Decode(result); err != nil {
		return err
	}
	e := s.popInflight()
	part := e.part
	if s.placement != nil {
		s.placement.health.onStored()
	}
	if part.backoffCount != 0 || part.producerIDResetCount != 0 || part.lastErr != nil {
		s.clearFailures(part)
		part.producerIDResetCount = 0
	}
	s.finishFrame(&e, Result{
		Sequence: r.Sequence, Durability: r.Durability, LeaderEpoch: r.LeaderEpoch, CommitSeq: r.CommitSeq,
		Deduplicated: r.Flags&protocol.ResultFlagDeduplicated != 0,
	}, nil)
	s.resumeSendingOrRetry(part)
	return nil
}

// onRefused handles an ERR.
func (s *producerSession) onRefused(refusal *protocol.Error) error {
	code := refusal.Code
	if link.IsRedirect(refusal) {
		return refusal // all pending messages are resent to the leader
	}
	s.client.link.OnRefused(s.conn, code)
	if !isPublishOp(refusal.RequestOp) {
		if code.Closes() {
			return refusal
		}
		return nil
	}
	if s.inflight.Len() == 0 {
		return s.unexpectedResponse(protocol.OpErr)
	}
	if s.client.isAdoptionError(refusal) {
		return refusal // everything in flight is resent after Relocate
	}
	if code.Closes() && code != protocol.CodeMalformedPayload {
		return refusal
	}
	e := s.popInflight()
	part := e.part
	behind := part.retrying && !part.resentFirstFrameOnly // an earlier frame was refused
	part.resentFirstFrameOnly = false
	if s.placement != nil && s.placement.health.onRefused() {
		s.spread.client.refreshRoute(s.topic.Name)
	}
	switch {
	case code.Retriable():
		if s.opts.FailFast && !s.opts.Plain && isAdmissionRefusal(code) && !e.sentBefore && part.retryQueue.Len() == 0 {
			part.failFastErr = refusal
			s.noteRefusal(&e, true)
		}
		s.recordFailure(part, refusal)
		part.retrying, part.needsBackoff = true, true
		s.holdForRetry(e)
	case code == protocol.CodeSeqGap && behind:
		s.holdForRetry(e) // the gap comes from an earlier frame that was refused
	case code == protocol.CodeSeqExpired && e.sentBefore:
		s.clearFailures(part)
		s.finishFrame(&e, Result{Deduplicated: true}, nil) // stored by the earlier attempt
	case code == protocol.CodeBatchOverlap: // renumbering could store messages twice
		s.clearFailures(part)
		s.finishFrame(&e, Result{}, fmt.Errorf("publish to %q: %w; the message may be stored", s.topic.Name, refusal))
	case (code == protocol.CodeSeqGap || code == protocol.CodeSeqExpired) &&
		part.producerIDResetCount < maxProducerIDResets && !s.opts.Plain:
		// No earlier message is pending, so the gap means that the broker has forgotten this producer.
		s.queueWarning("the broker has no deduplication state for this producer; switching to a new producer id",
			"topic", s.topic.Name, "partition", part.globalID, "cause", refusal)
		part.producerIDResetCount++
		s.noteRefusal(&e, false)
		part.retrying, part.needsNewProducerID = true, true
		s.holdForRetry(e)
	default:
		// The broker may have used this sequence or not, so the later messages are renumbered.
		s.noteRefusal(&e, code == protocol.CodeInvalidTopic)
		s.clearFailures(part)
		if code == protocol.CodeInternal {
			part.internalErrorAt = time.Now()
		}
		err := fmt.Errorf("publish to %q: %w", s.topic.Name, refusal)
		if e.sentBefore {
			err = fmt.Errorf("%w; it was sent before over a connection that broke, and may be stored", err)
		}
		s.finishFrame(&e, Result{}, err)
		if !s.opts.Plain {
			part.retrying, part.needsNewProducerID = true, true
		}
	}
	s.resumeSendingOrRetry(part)
	if code.Closes() {
		return refusal
	}
	return nil
}

func (s *producerSession) recordFailure(part *producerPartition, cause error) {
	if part.failingSince.IsZero() {
		part.failingSince = time.Now()
	}
	part.lastErr = cause
	if !s.failureLogged && time.Since(part.failingSince) > link.FailureLogDelay {
		s.failureLogged = true
		s.queueWarning("publishes are failing, retrying", "topic", s.topic.Name, "for",
			time.Since(part.failingSince).Round(time.Second), "cause", cause)
	}
}

// clearFailures resets a partition's failure state after a final response, so that DeliveryTimeout starts again at the
// next failure. It does nothing while other messages of the partition wait for a backoff, because their timeout must
// keep running.
func (s *producerSession) clearFailures(part *producerPartition) {
	if part.retrying && part.needsBackoff {
		return
	}
	if s.failureLogged && part.lastErr != nil {
		s.failureLogged = false
		s.queueWarning("publishes are succeeding again", "topic", s.topic.Name)
	}
	part.backoffCount, part.failingSince, part.lastErr = 0, time.Time{}, nil
}

// OnDown implements link.Session. It fails the messages of partitions that have exceeded DeliveryTimeout.
func (s *producerSession) OnDown(cause error) error {
	if cause == nil {
		cause = ErrConnectionLost
	}
	if errors.Is(cause, errTopicReplaced) {
		return cause
	}
	s.mu.Lock()
	if s.placement != nil {
		s.onPlacementDown(cause)
	}
	if s.backlogCount > 0 {
		stuck := false
		for _, part := range s.ownPartitions {
			if part.pendingCount == 0 {
				continue
			}
			s.recordFailure(part, cause)
			stuck = stuck || time.Since(part.failingSince) > s.opts.DeliveryTimeout
		}
		if stuck {
			s.failTimedOut(cause)
		}
	}
	s.unlockAndDeliver(nil)
	return nil
}

// failTimedOut fails the pending messages of partitions that have exceeded DeliveryTimeout. There must be no
// connection.
func (s *producerSession) failTimedOut(cause error) {
	s.outbox.Reset() // there is no writer, and the next connection begins with a new stream
	now := time.Now()
	for n := s.inflight.Len(); n > 0; n-- {
		e := s.popInflight()
		if now.Sub(e.part.failingSince) <= s.opts.DeliveryTimeout {
			s.pushInflight(e)
			continue
		}
		s.holdForRetry(e)
	}
	for _, part := range s.ownPartitions {
		if part.pendingCount > 0 && now.Sub(part.failingSince) > s.opts.DeliveryTimeout {
			s.timeOutPartition(part, cause)
		}
	}
	s.wakeWaiters()
}

// OnEnded implements link.Session. It fails all pending messages. The Producer ends with its last session.
func (s *producerSession) OnEnded(err error) {
	s.mu.Lock()
	err = cmp.Or(s.err, err)
	s.endErr = err
	switch last := !slices.ContainsFunc(s.sessions, func(o *producerSession) bool { return o.endErr == nil }); {
	case last && !errors.Is(err, ErrClosed):
		s.stop(cmp.Or(s.err, s.placement.wrapError(err)))
	case last:
		s.stop(nil)
	case s.err == nil && !errors.Is(err, ErrClosed):
		s.queueWarning("publishing to this replica group has ended; the others continue", "topic", s.topic.Name,
			"cause", err)
	}
	err = fmt.Errorf("publish to %q: %w; the message may be stored", s.topic.Name, err)
	for s.inflight.Len() > 0 {
		e := s.popInflight()
		s.holdForRetry(e) // through the retry queue, so that failures are reported in order
	}
	for _, part := range s.ownPartitions {
		s.spareIDs.put(part)
		s.failAll(part, err)
	}
	s.wakeWaiters()
	s.unlockAndDeliver(nil)
}
