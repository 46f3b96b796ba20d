package client

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// maxTxCallsInFlight bounds a session's requests in flight; further calls wait.
	maxTxCallsInFlight = 8192
	// txListenRepeatTicks is how many ticks an idle session that answers checks waits before it repeats TX_LISTEN. The
	// repeat detects a leader that has lost its majority, which still responds to a PING but refuses TX_LISTEN.
	txListenRepeatTicks = 10
)

// txCall is a request in flight. Every request is idempotent, so it is simply sent again on the next connection.
type txCall struct {
	op    protocol.Op
	frame []byte
	done  chan struct{} // gets one element when result or err is set
	// abandoned is set when the caller has stopped waiting. txSession.mu guards it.
	abandoned bool
	// fireAndForget marks a request that nobody waits for, and that is not resent on another connection.
	fireAndForget bool
	// sendCount is how many times the request was sent. txSession.mu guards it until done is signalled.
	sendCount int
	result    txResult
	err       error

	// Memory for encoding a message.
	builder        batch.Builder
	batch, headers []byte
}

type txResult struct {
	id       protocol.TxID
	sequence uint64
}

var txCallPool = sync.Pool{New: func() any { return &txCall{done: make(chan struct{}, 1)} }}

func newTxCall(op protocol.Op) *txCall {
	c := txCallPool.Get().(*txCall)
	c.op, c.sendCount = op, 0
	return c
}

// encodePrepare validates m and encodes it, with request, as the TX_PREPARE frame of c.
func (c *txCall) encodePrepare(request *protocol.TxPrepare, m *Record) error {
	delay, err := m.delayMs()
	switch {
	case len(m.Key) > protocol.MaxKeyLen:
		return fmt.Errorf("%w: %d bytes", ErrKeyTooLarge, len(m.Key))
	case len(m.Value) > protocol.MaxTxBatchLen:
		return fmt.Errorf("%w: the value has %d bytes", ErrTxTooLarge, len(m.Value))
	case err != nil:
		return err
	case m.Delay < 0: // delayMs accepts a slightly negative delay, which it rounds to 0
		return fmt.Errorf("%w: %v", ErrDelay, m.Delay)
	}
	message := batch.Message{Value: m.Value}
	if len(m.Key) > 0 {
		message.Key = m.Key
	}
	if m.Value == nil {
		message.Value = []byte{}
	}
	if err := m.Properties.encode(&message, &c.headers); err != nil {
		return err
	}
	c.builder.Reset()
	c.builder.Add(&message)
	if c.builder.Len() > protocol.MaxTxBatchLen {
		return fmt.Errorf("%w: it takes %d bytes", ErrTxTooLarge, c.builder.Len())
	}
	c.batch = c.builder.Finish(c.batch[:0], batch.None)
	request.DelayMs, request.Batch = delay, c.batch
	c.frame = request.AppendFrame(c.frame[:0])
	return nil
}

// txSession is a TxProducer's session with one replica group.
type txSession struct {
	client             *Client
	topic              Topic
	binding            topicBinding
	partitionCount     partitionCountTracker
	producerGroupBytes []byte
	producerGroup      string
	checkSchedule      protocol.TxSchedule
	checks             *txCheckQueue // nil unless the producer answers checks
	// On a spread topic: the share's replica group, and the global number of its partition 0.
	replicaGroup           string
	placementPartitionBase uint16
	// connClient opens the session's connections. It equals client, unless a plain topic has become a spread topic;
	// then it is the first share's client. It belongs to the session's goroutine.
	connClient *Client
	// onAdoption is called when the plain topic becomes a spread topic. It is nil for a share of a spread topic.
	onAdoption func(*Route)

	cancel            context.CancelFunc
	done              chan struct{} // closed when the session has ended
	checkerGoroutines sync.WaitGroup

	// ready is closed when the first connection is ready for requests. incarnation is set before that.
	ready       chan struct{}
	readyOnce   sync.Once
	incarnation uint64
	callSlots   chan struct{} // one element for each application call in pendingCalls

	mu           sync.Mutex
	outbox       link.Outbox
	connected    bool
	pendingCalls container.Deque[*txCall] // calls without a response, in the order of sending
	idleTicks    int
	// lastErr is why the last attempt to connect failed, and err is why the session ended.
	lastErr, err error
}

func newTxSession(c *Client, t Topic, group string, schedule protocol.TxSchedule) *txSession {
	s := &txSession{
		client: c, connClient: c, topic: t,
		producerGroupBytes: []byte(group), producerGroup: group, checkSchedule: schedule,
		ready: make(chan struct{}), callSlots: make(chan struct{}, maxTxCallsInFlight),
	}
	s.outbox.Init(&s.mu, nil)
	return s
}

// open starts the session and waits until a connection serves it. check may be nil.
func (s *txSession) open(ctx context.Context, check TxChecker) (err error) {
	if s.topic.Partitions == 0 {
		return errors.New("the broker says that the topic has no partitions")
	}
	if check != nil {
		s.checks = newTxCheckQueue()
	}
	s.cancel, s.done, err = s.client.link.StartSession(s)
	if err != nil {
		return err
	}
	select {
	case <-s.ready:
	case <-s.done:
		return s.err
	case <-ctx.Done():
		s.cancel()
		<-s.done
		return link.WithLastError(ctx.Err(), s.lastErr)
	}
	if check != nil {
		s.startCheckers(check)
	}
	return nil
}

// prepare stores m in a partition, which is given by its global number.
func (s *txSession) prepare(ctx context.Context, m *Record, partition uint16) (TxHandle, error) {
	request := protocol.TxPrepare{
		TopicID: uint32(s.topic.ID), Incarnation: s.incarnation, Partition: partition - s.placementPartitionBase,
		Schedule: s.checkSchedule, Group: s.producerGroupBytes,
	}
	_, _ = rand.Read(request.Token[:]) // never fails, by its documentation
	call := newTxCall(protocol.OpTxPrepare)
	if err := call.encodePrepare(&request, m); err != nil {
		return TxHandle{}, err
	}
	result, err := s.callWithRetries(ctx, call)
	return TxHandle{Topic: s.topic.Name, Partition: partition, Group: s.producerGroup, ID: result.id}, err
}

// endTransaction commits or rolls back a transaction, and returns the sequence of a committed message.
func (s *txSession) endTransaction(ctx context.Context, h TxHandle, decision TxDecision) (uint64, error) {
	request := protocol.TxEnd{
		TopicID: uint32(s.topic.ID), Incarnation: s.incarnation, Partition: h.Partition - s.placementPartitionBase,
		ID: h.ID, Decision: decision, Group: s.producerGroupBytes,
	}
	call := newTxCall(protocol.OpTxEnd)
	call.frame = request.AppendFrame(call.frame[:0])
	result, err := s.callWithRetries(ctx, call)
	return result.sequence, err
}

// callWithRetries sends a request until it succeeds, is refused permanently, or ctx ends. It takes ownership of call,
// which the caller must not use afterward.
func (s *txSession) callWithRetries(ctx context.Context, call *txCall) (txResult, error) {
	var last error
	for attempt := 0; ; attempt++ {
		if err := s.roundTrip(ctx, call, last); err != nil {
			return txResult{}, err
		}
		result, err := call.result, call.err
		code, _ := protocol.CodeOf(err)
		// A gateway does not retry a Prepare that a quota or a full disk refuses. That applies only to the first send,
		// because after a resend an earlier attempt may have been stored.
		final := s.client.options.gatewayMemory != nil && call.op == protocol.OpTxPrepare && isAdmissionRefusal(code) &&
			call.sendCount == 1
		// CodeFeatureNotEnabled is retried, because the broker advertises a feature level shortly before it has
		// committed that level.
		if err == nil || final || (!code.Retriable() && code != protocol.CodeFeatureNotEnabled) {
			if cap(call.frame) <= link.ChunkSize {
				txCallPool.Put(call)
			}
			return result, err
		}
		last = err
		if err := ctxtime.Sleep(ctx, s.client.cfg.RefusalBackoff(code, attempt)); err != nil {
			return txResult{}, link.WithLastError(err, last)
		}
	}
}

// roundTrip sends call and waits for its response, which it leaves in call. It returns an error only if it has stopped
// waiting or could not queue the call. The argument last is the refusal of the previous attempt, if any.
func (s *txSession) roundTrip(ctx context.Context, call *txCall, last error) error {
	if err := ctx.Err(); err != nil {
		return link.WithLastError(err, last)
	}
	select {
	case s.callSlots <- struct{}{}:
	case <-ctx.Done():
		return s.abandonCall(ctx, call, last)
	}
	s.mu.Lock()
	err := s.err
	if err == nil {
		s.send(call)
	}
	s.mu.Unlock()
	if err != nil {
		<-s.callSlots
		return err
	}
	select {
	case <-call.done:
		return nil
	case <-ctx.Done():
		return s.abandonCall(ctx, call, last)
	}
}

func (s *txSession) abandonCall(ctx context.Context, call *txCall, last error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	call.abandoned = true
	if s.lastErr != nil {
		last = s.lastErr
	}
	return link.WithLastError(ctx.Err(), last)
}

// send queues a call, and writes it if there is a connection. The lock is held.
func (s *txSession) send(call *txCall) {
	s.pendingCalls.Push(call)
	if s.connected {
		s.write(call)
	}
}

func (s *txSession) write(call *txCall) {
	call.sendCount++
	s.outbox.Send(call.frame)
}

func (s *txSession) isConnected() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.connected
}

func (s *txSession) listenForChecks() {
	m := protocol.TxListen{TopicID: uint32(s.topic.ID), Incarnation: s.incarnation, Group: s.producerGroupBytes,
		Answers: true}
	s.send(&txCall{op: protocol.OpTxListen, frame: m.AppendFrame(nil), fireAndForget: true})
}

// reportUndecided tells the broker that a check ended without a decision. Only then does the broker count the check
// toward MaxChecks.
func (s *txSession) reportUndecided(check *protocol.TxCheck) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.connected {
		m := protocol.TxEnd{
			TopicID: check.TopicID, Incarnation: s.incarnation, Partition: check.Partition, ID: check.ID,
			Group: s.producerGroupBytes,
		}
		s.send(&txCall{op: protocol.OpTxEnd, frame: m.AppendFrame(nil), fireAndForget: true})
	}
}

// finishCall hands a response to a call that was removed from pendingCalls.
func (s *txSession) finishCall(call *txCall, result txResult, err error) {
	if !call.fireAndForget {
		<-s.callSlots
		call.result, call.err = result, err
		call.done <- struct{}{}
	}
}

// dropAbandonedCalls forgets, between connections, the calls that nobody waits for. The lock is held.
func (s *txSession) dropAbandonedCalls() {
	for range s.pendingCalls.Len() {
		if call := s.pendingCalls.Take(); call.abandoned || call.fireAndForget {
			s.finishCall(call, txResult{}, nil)
		} else {
			s.pendingCalls.Push(call)
		}
	}
}

func (s *txSession) Serve(_ context.Context, l *link.Conn) (progress bool, err error) {
	if err := s.bindTopic(l); err != nil {
		return false, err
	}
	s.mu.Lock()
	s.outbox.Reset()
	written := s.outbox.StartWriter(l)
	s.dropAbandonedCalls()
	s.connected = true
	for i := range s.pendingCalls.Len() {
		s.write(*s.pendingCalls.At(i))
	}
	if s.checks != nil {
		s.listenForChecks()
	}
	s.mu.Unlock()
	watch := newTicker(s.client.cfg.TickInterval, func() { s.keepAlive(l) })
	for err == nil {
		var served bool
		if served, err = s.receive(l); served {
			progress = true
			l.MarkReady()
		}
	}
	l.Close()
	watch.stop()
	s.mu.Lock()
	s.connected = false
	s.outbox.StopWriter()
	s.mu.Unlock()
	<-written
	return progress, err
}

// bindTopic checks that a new connection reaches the same topic as before, at a broker that has enabled transactions.
func (s *txSession) bindTopic(l *link.Conn) error {
	if !l.BrokerInfo.Features.Has(protocol.FeatureTransactions) {
		if err := l.CheckLeader(); err != nil {
			return err // try the leader, which may have been finalized already
		}
		return fmt.Errorf("transactions need feature level 2; upgrade every node, "+
			"then run \"mortarmq cluster finalize\": %w", protocol.CodeFeatureNotEnabled)
	}
	first := !s.binding.hasIncarnation
	if err := s.partitionCount.bindTopic(s.connClient, l, s.topic, &s.binding); err != nil {
		return err
	}
	if first {
		s.incarnation = s.binding.incarnation()
	}
	if s.checks == nil {
		s.readyOnce.Do(func() { close(s.ready) })
	}
	return nil
}

func (s *txSession) keepAlive(l *link.Conn) {
	s.mu.Lock()
	if query := s.partitionCount.pollRequestIfDue(s.topic.ID, &s.binding); query != nil {
		s.outbox.Send(query)
	}
	s.idleTicks++
	owed := s.pendingCalls.Len() > 0
	switch {
	case owed:
	case s.checks != nil && s.idleTicks >= txListenRepeatTicks:
		s.listenForChecks()
	case l.SilentFor() >= s.client.cfg.Keepalive:
		s.outbox.Send(protocol.AppendPing(nil))
	}
	s.mu.Unlock()
	if owed {
		s.connClient.link.ScanIfOverdue(l)
	}
}

// receive handles one frame, and reports whether it was the broker's OK to a call.
func (s *txSession) receive(l *link.Conn) (served bool, err error) {
	op, payload, err := l.NextFrame()
	if err != nil || s.partitionCount.tryHandlePollResponse(op, payload) {
		return false, err
	}
	if op == protocol.OpTxCheck && s.checks != nil {
		return false, s.checks.push(payload)
	}
	s.mu.Lock()
	expected := protocol.OpConnect // matches no response
	if s.pendingCalls.Len() > 0 {
		expected = (*s.pendingCalls.Front()).op
	}
	payload, answered, err := link.MatchResponse(expected, op, payload)
	var refusal *Error
	refused := errors.As(err, &refusal) && refusal.RequestOp == expected && expected != protocol.OpTxListen &&
		!s.connClient.isAdoptionError(refusal) && // the call is sent again after Relocate
		(!s.connClient.link.NeedsNewConnection(refusal) || refusal.Code == protocol.CodeMalformedPayload)
	if (!answered && !refused) || s.pendingCalls.Len() == 0 {
		s.mu.Unlock()
		return false, err
	}
	call := s.pendingCalls.Take()
	s.lastErr, s.idleTicks = nil, 0
	s.mu.Unlock()
	if refused {
		s.connClient.link.OnRefused(l, refusal.Code)
		s.finishCall(call, txResult{}, err)
		return false, nil
	}
	result, err := s.decodeResult(call.op, payload)
	s.finishCall(call, result, err)
	return err == nil, err
}

func (s *txSession) decodeResult(op protocol.Op, payload []byte) (r txResult, err error) {
	switch op {
	case protocol.OpTxPrepare:
		err = r.id.Decode(payload)
	case protocol.OpTxEnd:
		var end protocol.TxEndResult
		err = end.Decode(payload)
		r.sequence = end.Sequence
	default:
		s.readyOnce.Do(func() { close(s.ready) })
	}
	return r, err
}

func (s *txSession) OnDown(err error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lastErr = link.MoreInformativeError(s.lastErr, err)
	s.dropAbandonedCalls()
	var refusal *Error
	switch {
	case errors.Is(err, ErrUnknownTopic):
		return err
	case !errors.As(err, &refusal) && errors.Is(err, protocol.CodeFeatureNotEnabled): // from bindTopic
		return err
	case refusal != nil && refusal.RequestOp == protocol.OpTxListen && refusal.Code != protocol.CodeFeatureNotEnabled &&
		!refusal.Code.Retriable() && !s.connClient.link.NeedsNewConnection(refusal):
		return err
	}
	return nil
}

func (s *txSession) OnEnded(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.err = err; s.pendingCalls.Len() > 0; {
		s.finishCall(s.pendingCalls.Take(), txResult{}, err)
	}
}

func (s *txSession) LogAttrs() []any {
	return []any{"topic", s.topic.Name, "producer_group", s.producerGroup}
}
func (s *txSession) IsReconnectUrgent() bool { return false }
