package client

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// maxTxCalls bounds a TxProducer's unanswered requests; further calls wait.
	maxTxCalls = 8192
	// relistenTicks is how many ticks an idle listener waits before it repeats TX_LISTEN. A leader that was cut off answers pings, but
	// refuses that.
	relistenTicks = 10
)

var errNoTransactions = fmt.Errorf("%w: it has no transactional messages", ErrBrokerTooOld)

// txCall is a request on its way. Every request is idempotent, so it is simply sent again on the next connection.
type txCall struct {
	op    protocol.Op
	frame []byte
	done  chan struct{} // gets one element when result or err is set
	// abandoned: the caller has left. Guarded by txSession.mu.
	abandoned bool
	// oneWay: nobody waits for the response, and the request belongs to one connection.
	oneWay bool
	result txResult
	err    error

	// Memory for encoding a message.
	builder        batch.Builder
	batch, headers []byte
}

type txResult struct {
	id       protocol.TxID
	sequence uint64
}

var txCalls = sync.Pool{New: func() any { return &txCall{done: make(chan struct{}, 1)} }}

func newTxCall(op protocol.Op) *txCall {
	c := txCalls.Get().(*txCall)
	c.op = op
	return c
}

// txSession is a TxProducer's side of its connections.
type txSession struct {
	client    *Client
	topic     Topic
	binding   topicBinding
	group     []byte
	groupName string
	checks    *checkQueue // nil unless the producer answers checks

	// ready is closed when the first connection serves. incarnation is set before that.
	ready       chan struct{}
	readyOnce   sync.Once
	incarnation uint64
	slots       chan struct{} // one element for each application call in calls

	mu        sync.Mutex
	out       link.Outbox
	connected bool
	answers   bool                     // the connection has protocol.FeatureTxAnswers
	calls     container.Deque[*txCall] // unanswered, in the order in which they were or will be sent
	idleTicks int
	// Why the last attempt failed and why the session ended.
	trouble, err error
}

func newTxSession(c *Client, t Topic, group string, listens bool) *txSession {
	s := &txSession{client: c, topic: t, group: []byte(group), groupName: group, ready: make(chan struct{}), slots: make(chan struct{}, maxTxCalls)}
	if listens {
		s.checks = newCheckQueue()
	}
	s.out.Init(&s.mu, nil)
	return s
}

// do sends a request until it succeeds, is refused permanently, or ctx ends. It takes call over.
func (s *txSession) do(ctx context.Context, call *txCall) (txResult, error) {
	var last error
	for attempt := 0; ; attempt++ {
		if err := s.roundTrip(ctx, call, last); err != nil {
			return txResult{}, err
		}
		result, err := call.result, call.err
		// The broker offers a feature level a moment before it has committed it.
		code, _ := protocol.CodeOf(err)
		if err == nil || !code.Retriable() && code != protocol.CodeFeatureNotEnabled {
			if cap(call.frame) <= link.ChunkSize {
				txCalls.Put(call)
			}
			return result, err
		}
		last = err
		if err := link.Sleep(ctx, s.client.cfg.RefusalBackoff(code, attempt)); err != nil {
			return txResult{}, link.WithLastError(err, last)
		}
	}
}

// roundTrip returns nil when call has its answer. last is the previous one.
func (s *txSession) roundTrip(ctx context.Context, call *txCall, last error) error {
	if err := ctx.Err(); err != nil {
		return link.WithLastError(err, last)
	}
	select {
	case s.slots <- struct{}{}:
	case <-ctx.Done():
		return s.abandon(ctx, call, last)
	}
	s.mu.Lock()
	err := s.err
	if err == nil {
		s.send(call)
	}
	s.mu.Unlock()
	if err != nil {
		<-s.slots
		return err
	}
	select {
	case <-call.done:
		return nil
	case <-ctx.Done():
		return s.abandon(ctx, call, last)
	}
}

func (s *txSession) abandon(ctx context.Context, call *txCall, last error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if call.abandoned = true; s.trouble != nil {
		last = s.trouble
	}
	return link.WithLastError(ctx.Err(), last)
}

// send queues a call, and writes it if there is a connection. The lock is held.
func (s *txSession) send(call *txCall) {
	if s.calls.Push(call); s.connected {
		s.out.Send(call.frame)
	}
}

func (s *txSession) isConnected() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.connected
}

func (s *txSession) listen() {
	m := protocol.TxListen{TopicID: uint32(s.topic.ID), Incarnation: s.incarnation, Group: s.group, Answers: s.answers}
	s.send(&txCall{op: protocol.OpTxListen, frame: m.AppendFrame(nil), oneWay: true})
}

// undecided tells a broker that expects it that a check ran without a decision. Until then the check does not count.
func (s *txSession) undecided(check *protocol.TxCheck) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.connected && s.answers {
		m := protocol.TxEnd{
			TopicID: check.TopicID, Incarnation: s.incarnation, Partition: check.Partition, ID: check.ID, Group: s.group,
		}
		s.send(&txCall{op: protocol.OpTxEnd, frame: m.AppendFrame(nil), oneWay: true})
	}
}

// finish hands an answer to a call that was taken from calls.
func (s *txSession) finish(call *txCall, result txResult, err error) {
	if !call.oneWay {
		<-s.slots
		call.result, call.err = result, err
		call.done <- struct{}{}
	}
}

// dropUnwanted forgets, between connections, the calls that nobody waits for. The lock is held.
func (s *txSession) dropUnwanted() {
	for range s.calls.Len() {
		if call := s.calls.Take(); call.abandoned || call.oneWay {
			s.finish(call, txResult{}, nil)
		} else {
			s.calls.Push(call)
		}
	}
}

func (s *txSession) Serve(_ context.Context, l *link.Conn) (progress bool, err error) {
	if err := s.bind(l); err != nil {
		return false, err
	}
	s.mu.Lock()
	s.out.Reset()
	written := s.out.Start(l)
	s.dropUnwanted()
	s.connected, s.answers = true, l.Broker.Features.Has(protocol.FeatureTxAnswers)
	for i := range s.calls.Len() {
		s.out.Send((*s.calls.At(i)).frame)
	}
	if s.checks != nil {
		s.listen()
	}
	s.mu.Unlock()
	watch := newTicker(s.client.cfg.Tick, func() { s.keepAlive(l) })
	for err == nil {
		var served bool
		if served, err = s.receive(l); served {
			progress = true
			l.Ready()
		}
	}
	l.Close()
	watch.stop()
	s.mu.Lock()
	s.connected = false
	s.out.Halt()
	s.mu.Unlock()
	<-written
	return progress, err
}

// bind checks that a new connection has transactions and the same topic as before.
func (s *txSession) bind(l *link.Conn) error {
	if !l.Broker.Features.Has(protocol.FeatureTransactions) {
		if err := l.CheckLeader(); err != nil {
			return err // during an upgrade the leader may be newer
		}
		if !l.V2 {
			return errNoTransactions
		}
		return fmt.Errorf("transactions need feature level 2; upgrade every node, then run \"mortarmq cluster finalize\": %w", protocol.CodeFeatureNotEnabled)
	}
	first := !s.binding.known
	if err := s.client.bindTopic(l, &s.topic, &s.binding, false); err != nil {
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
	s.idleTicks++
	owed := s.calls.Len() > 0
	switch {
	case owed:
	case s.checks != nil && s.idleTicks >= relistenTicks:
		s.listen()
	case l.Quiet() >= s.client.cfg.Keepalive:
		s.out.Send(protocol.AppendPing(nil))
	}
	s.mu.Unlock()
	if owed {
		s.client.link.Waiting(l)
	}
}

// receive handles one frame, and reports whether it was the broker's OK to a call.
func (s *txSession) receive(l *link.Conn) (served bool, err error) {
	op, payload, err := l.Next()
	if err != nil {
		return false, err
	}
	if op == protocol.OpTxCheck && s.checks != nil {
		return false, s.checks.push(payload)
	}
	s.mu.Lock()
	expected := protocol.OpConnect // which nothing answers any more
	if s.calls.Len() > 0 {
		expected = (*s.calls.Front()).op
	}
	payload, answered, err := link.MatchResponse(expected, op, payload)
	var refusal *Error
	refused := errors.As(err, &refusal) && refusal.RequestOp == expected && expected != protocol.OpTxListen &&
		(!s.client.link.ShouldLeave(refusal) || refusal.Code == protocol.CodeMalformedPayload)
	if !answered && !refused || s.calls.Len() == 0 {
		s.mu.Unlock()
		return false, err
	}
	call := s.calls.Take()
	s.trouble, s.idleTicks = nil, 0
	s.mu.Unlock()
	if refused {
		s.client.link.Refused(l, refusal.Code)
		s.finish(call, txResult{}, err)
		return false, nil
	}
	result, err := s.decode(call.op, payload)
	s.finish(call, result, err)
	return err == nil, err
}

func (s *txSession) decode(op protocol.Op, payload []byte) (r txResult, err error) {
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

func (s *txSession) Down(err error) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.trouble = link.MostInformative(s.trouble, err)
	s.dropUnwanted()
	var refusal *Error
	switch {
	case errors.Is(err, ErrUnknownTopic), errors.Is(err, ErrBrokerTooOld):
		return err
	case !errors.As(err, &refusal) && errors.Is(err, protocol.CodeFeatureNotEnabled): // from bind
		return err
	case refusal != nil && refusal.RequestOp == protocol.OpTxListen && refusal.Code != protocol.CodeFeatureNotEnabled &&
		!refusal.Code.Retriable() && !s.client.link.ShouldLeave(refusal):
		return err
	}
	return nil
}

func (s *txSession) Ended(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.err = err; s.calls.Len() > 0; {
		s.finish(s.calls.Take(), txResult{}, err)
	}
}

func (s *txSession) LogAttrs() []any {
	return []any{"topic", s.topic.Name, "producer_group", s.groupName}
}
func (s *txSession) Urgent() bool { return false }
