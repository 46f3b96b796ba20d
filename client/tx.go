package client

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"math"
	mathrand "math/rand/v2"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

// The refusals of transactions.
const (
	// ErrTxLimit refuses Prepare because too many transactions are pending.
	ErrTxLimit = protocol.CodeTxLimit
	// ErrTxUnknown refuses a decision about a transaction that ended too long ago for the broker to remember how, or never existed.
	ErrTxUnknown = protocol.CodeTxUnknown
	// ErrTxCommitted, ErrTxRolledBack and ErrTxDeadLettered refuse a decision about a transaction that has ended in another way.
	ErrTxCommitted    = protocol.CodeTxCommitted
	ErrTxRolledBack   = protocol.CodeTxRolledBack
	ErrTxDeadLettered = protocol.CodeTxDeadLettered
)

// ErrTxTooLarge refuses a transactional message of more than protocol.MaxTxBatchLen bytes before anything is sent.
var ErrTxTooLarge = errors.New("client: a transactional message is limited to 1 MiB, including its key and properties")

// The defaults of TxProducerOptions.
const (
	DefaultTxCheckAfter    = 6 * time.Second
	DefaultTxCheckInterval = 30 * time.Second
	DefaultTxMaxChecks     = 15
	DefaultTxTimeout       = 24 * time.Hour
)

// TxProducerOptions are NewTxProducer's. Zero values mean the defaults. Durations range from 100 ms to 7 days, and apply to the transactions
// that this producer prepares.
type TxProducerOptions struct {
	// Check answers the broker's questions about pending transactions of the topic and producer group, whichever process prepared them.
	// Without it, this producer is not asked.
	Check TxChecker
	// CheckAfter is the time from Prepare to the first check, and CheckInterval the time between checks.
	CheckAfter, CheckInterval time.Duration
	// MaxChecks is the number of checks, up to 65,535, after which an undecided message is dead-lettered. A check counts only if a producer
	// was connected to receive it. The count starts again when the leader changes.
	MaxChecks int
	// Timeout is the time after which an undecided message is dead-lettered, even if nobody could be asked.
	Timeout time.Duration
	// Route and Murmur2 choose partitions as in ProducerOptions, except that Route may be called concurrently.
	Route   func(key []byte, partitions uint16) uint16
	Murmur2 bool
}

func (o *TxProducerOptions) schedule() (protocol.TxSchedule, error) {
	var problems []error
	ms := func(name string, d, fallback time.Duration) uint32 {
		n := cmp.Or(d, fallback).Milliseconds()
		if n < protocol.MinTxWaitMs || n > protocol.MaxTxWaitMs {
			problems = append(problems, fmt.Errorf("%s is %v: use 100 ms to 7 days", name, d))
		}
		return uint32(n)
	}
	if o.MaxChecks < 0 || o.MaxChecks > math.MaxUint16 {
		problems = append(problems, fmt.Errorf("MaxChecks is %d: use 1 to %d", o.MaxChecks, math.MaxUint16))
	}
	s := protocol.TxSchedule{
		CheckAfterMs:    ms("CheckAfter", o.CheckAfter, DefaultTxCheckAfter),
		CheckIntervalMs: ms("CheckInterval", o.CheckInterval, DefaultTxCheckInterval),
		MaxChecks:       uint16(cmp.Or(o.MaxChecks, DefaultTxMaxChecks)),
		TimeoutMs:       ms("Timeout", o.Timeout, DefaultTxTimeout),
	}
	return s, errors.Join(problems...)
}

func (o *TxProducerOptions) route(key []byte, partitions uint16) uint16 {
	switch {
	case o.Route != nil:
		return o.Route(key, partitions)
	case len(key) == 0:
		return mathrand.N(partitions)
	case o.Murmur2:
		return murmur2Partition(key, partitions)
	default:
		return protocol.Route(key, partitions)
	}
}

// TxProducer publishes to one topic in two phases, so that a message is delivered if and only if some other work, usually a database
// transaction, has committed. Call Prepare, do the work and store the handle with it, then call Commit or Rollback. If the process dies
// in between, the broker asks any live producer of the same producer group: see TxChecker.
//
// Its methods may be called concurrently, and concurrent calls share a connection and the broker's flushes. They wait for a quorum, and
// retry through connection losses and elections until their context ends. After that error the outcome is unknown: repeating Commit or
// Rollback is always safe, and a transaction that Prepare may have left behind is resolved by a check.
//
// On a spread topic a transaction stays in the replica group of its partition, and the producer answers the checks of all groups. A message
// without a key avoids the groups that are not connected; one with a key waits for its group.
type TxProducer struct {
	spread *spreadTxProducer // if it is set, nothing else is

	first    uint16 // the global number of the session's partition 0
	session  *txSession
	opts     TxProducerOptions
	schedule protocol.TxSchedule
	cancel   context.CancelFunc
	done     chan struct{} // closed when the session has ended
	checkers sync.WaitGroup
}

// NewTxProducer returns a TxProducer for an existing topic. group names the producers that can decide each other's transactions, and follows
// the rules for consumer group names. Transactions need feature level 2.
func (c *Client) NewTxProducer(ctx context.Context, topic, group string, opts TxProducerOptions) (*TxProducer, error) {
	p, err := c.newTxProducer(ctx, topic, group, &opts)
	if err != nil {
		return nil, fmt.Errorf("transactional producer for %q: %w", topic, err)
	}
	return p, nil
}

func (c *Client) newTxProducer(ctx context.Context, topic, group string, opts *TxProducerOptions) (*TxProducer, error) {
	schedule, err := opts.schedule()
	if err = errors.Join(err, protocol.ValidateTopic([]byte(topic)), protocol.ValidateGroup([]byte(group))); err != nil {
		return nil, err
	}
	var t Topic
	route, err := c.plainOrRoute(ctx, topic, func(ctx context.Context) (err error) {
		t, err = c.lookUpLocal(ctx, topic)
		return err
	})
	switch {
	case err != nil:
		return nil, err
	case route != nil:
		return c.newSpreadTxProducer(ctx, route, group, opts, schedule)
	default:
		return c.openTxProducer(ctx, t, group, opts, schedule, 0)
	}
}

// openTxProducer opens a producer for a topic of the Client's replica group. Its handles count partitions from first.
func (c *Client) openTxProducer(ctx context.Context, t Topic, group string, opts *TxProducerOptions, schedule protocol.TxSchedule, first uint16) (_ *TxProducer, err error) {
	if t.Partitions == 0 {
		return nil, errors.New("the broker says that the topic has no partitions")
	}
	s := newTxSession(c, t, group, opts.Check != nil)
	p := &TxProducer{first: first, session: s, opts: *opts, schedule: schedule}
	if p.cancel, p.done, err = c.link.Start(s); err != nil {
		return nil, err
	}
	select {
	case <-s.ready:
	case <-p.done:
		return nil, s.err
	case <-ctx.Done():
		_ = p.Close()
		return nil, link.WithLastError(ctx.Err(), s.trouble)
	}
	if opts.Check != nil {
		p.startCheckers(opts.Check)
	}
	return p, nil
}

// Topic returns what the broker said about the topic.
func (p *TxProducer) Topic() Topic {
	if p.spread != nil {
		return spreadTopic(p.spread.shares.route())
	}
	return p.session.topic
}

// Prepare stores a message that no consumer or reader sees until it is committed. m is borrowed for the call; its Delay counts from the
// commit, and Redriven and Tag are ignored. DeliverAt becomes a delay now, so the message is later by the time until the commit. The key
// chooses the partition as it does for a Producer.
func (p *TxProducer) Prepare(ctx context.Context, m Record) (h TxHandle, err error) {
	if p.spread != nil {
		h, err = p.spread.prepare(ctx, &m)
	} else {
		h, err = p.prepare(ctx, &m, p.opts.route(m.Key, p.session.topic.Partitions))
	}
	if err != nil {
		return TxHandle{}, fmt.Errorf("prepare for %q: %w", p.Topic().Name, err)
	}
	return h, nil
}

func (p *TxProducer) prepare(ctx context.Context, m *Record, partition uint16) (TxHandle, error) {
	s := p.session
	request := protocol.TxPrepare{TopicID: uint32(s.topic.ID), Incarnation: s.incarnation, Partition: partition - p.first, Schedule: p.schedule, Group: s.group}
	_, _ = rand.Read(request.Token[:]) // never fails, by its documentation
	call := newTxCall(protocol.OpTxPrepare)
	if err := call.encode(&request, m); err != nil {
		return TxHandle{}, err
	}
	result, err := s.do(ctx, call)
	return TxHandle{Topic: s.topic.Name, Partition: partition, Group: s.groupName, ID: result.id}, err
}

// encode makes c the request for a message.
func (c *txCall) encode(request *protocol.TxPrepare, m *Record) error {
	delay, err := m.delayMs()
	switch {
	case len(m.Key) > protocol.MaxKeyLen:
		return fmt.Errorf("%w: %d bytes", ErrKeyTooLarge, len(m.Key))
	case len(m.Value) > protocol.MaxTxBatchLen:
		return fmt.Errorf("%w: the value has %d bytes", ErrTxTooLarge, len(m.Value))
	case err != nil:
		return err
	case m.Delay < 0: // delayMs rounds less than a millisecond up to 0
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
	if c.builder.Add(&message); c.builder.Len() > protocol.MaxTxBatchLen {
		return fmt.Errorf("%w: it takes %d bytes", ErrTxTooLarge, c.builder.Len())
	}
	c.batch = c.builder.Finish(c.batch[:0], batch.None)
	request.DelayMs, request.Batch = delay, c.batch
	c.frame = request.AppendFrame(c.frame[:0])
	return nil
}

// Commit publishes a prepared message, exactly once however often it is called, and returns its sequence in h.Partition. Messages are
// ordered by their commits. h may come from any producer of the same topic and producer group.
func (p *TxProducer) Commit(ctx context.Context, h TxHandle) (sequence uint64, err error) {
	if sequence, err = p.end(ctx, h, TxCommit); err != nil {
		return 0, fmt.Errorf("commit %v: %w", h, err)
	}
	return sequence, nil
}

// Rollback discards a prepared message. Like Commit, it can be repeated.
func (p *TxProducer) Rollback(ctx context.Context, h TxHandle) error {
	if _, err := p.end(ctx, h, TxRollback); err != nil {
		return fmt.Errorf("roll back %v: %w", h, err)
	}
	return nil
}

func (p *TxProducer) end(ctx context.Context, h TxHandle, decision TxDecision) (uint64, error) {
	if p.spread != nil {
		return p.spread.end(ctx, h, decision)
	}
	s := p.session
	if err := h.belongsTo(s.topic.Name, s.groupName); err != nil {
		return 0, err
	}
	request := protocol.TxEnd{
		TopicID: uint32(s.topic.ID), Incarnation: s.incarnation, Partition: h.Partition - p.first, ID: h.ID, Decision: decision, Group: s.group,
	}
	call := newTxCall(protocol.OpTxEnd)
	call.frame = request.AppendFrame(call.frame[:0])
	result, err := s.do(ctx, call)
	return result.sequence, err
}

// Close disconnects, cancels the running checks and waits for them, so a TxChecker must not call it. Calls in progress fail with ErrClosed.
// Pending transactions stay pending.
func (p *TxProducer) Close() error {
	if p.spread != nil {
		p.spread.close()
		return nil
	}
	p.cancel()
	<-p.done
	p.checkers.Wait()
	return nil
}
