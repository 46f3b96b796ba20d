package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// The refusals of transactions.
const (
	// ErrTxLimit refuses Prepare because too many transactions are pending.
	ErrTxLimit = protocol.CodeTxLimit
	// ErrTxUnknown refuses a decision about a transaction that never existed, or ended too long ago to be remembered.
	ErrTxUnknown = protocol.CodeTxUnknown
	// ErrTxCommitted, ErrTxRolledBack and ErrTxDeadLettered refuse a decision about a transaction that has already
	// ended in another way.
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

// TxProducerOptions configure NewTxProducer. Zero values mean the defaults. Durations range from 100 ms to 7 days, and
// apply to the transactions that this producer prepares.
type TxProducerOptions struct {
	// Check answers the broker's questions about pending transactions of the topic and producer group, whichever
	// process prepared them. Without it, this producer is not asked.
	Check TxChecker
	// CheckAfter is the time from Prepare to the first check, and CheckInterval the time between checks.
	CheckAfter, CheckInterval time.Duration
	// MaxChecks is the number of checks, up to 65,535, after which an undecided message is dead-lettered. A check
	// counts only if a producer was connected to receive it. The count restarts when the leader changes.
	MaxChecks int
	// Timeout is the time after which an undecided message is dead-lettered, even if nobody could be asked.
	Timeout time.Duration
	// Route and Murmur2 choose partitions as in ProducerOptions, except that Route may be called concurrently.
	Route   func(key []byte, partitions uint16) uint16
	Murmur2 bool
}

func (o *TxProducerOptions) buildCheckSchedule() (protocol.TxSchedule, error) {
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
		return rand.N(partitions)
	case o.Murmur2:
		return KeyHashMurmur2.Partition(key, partitions)
	default:
		return KeyHashFNV1a.Partition(key, partitions)
	}
}

// TxProducer publishes to one topic in two phases, so that a message is delivered if and only if some other work,
// usually a database transaction, has committed. Call Prepare, do the work and store the handle with it, then call
// Commit or Rollback. If the process dies in between, the broker asks any live producer of the same producer group: see
// TxChecker.
//
// Its methods may be called concurrently, and concurrent calls share a connection and the broker's flushes. They wait
// for a quorum, and retry through lost connections and elections until their context ends. If the context ends first,
// the outcome is unknown. Repeating Commit or Rollback is always safe, and a check resolves a transaction that Prepare
// may have left behind.
//
// On a spread topic a transaction stays in the replica group of its partition, and the producer answers the checks of
// all replica groups. A message without a key avoids those that are not connected; one with a key waits for its own.
type TxProducer struct {
	topic, producerGroup string
	sessions             txRouter
}

// txRouter holds the sessions of a TxProducer, and decides which of them serves a call.
type txRouter interface {
	sessionSet[txSession]
	// choosePartition returns the global partition for a message.
	choosePartition(key []byte) uint16
	// sessionOf waits for the session that holds a partition.
	sessionOf(ctx context.Context, partition uint16) (*txSession, error)
	// wrapError returns the error to report for the result of a call to s.
	wrapError(s *txSession, err error) error
}

// plainTxRouter is the txRouter of a topic that was plain when the TxProducer began.
type plainTxRouter struct {
	adoptableSet[txSession]
	opts TxProducerOptions
	// spread takes over once the topic has become a spread topic.
	spread atomic.Pointer[spreadTxRouter]
}

func newPlainTxRouter(s *txSession, opts *TxProducerOptions) *plainTxRouter {
	r := &plainTxRouter{opts: *opts}
	r.plainSession = newSingleSessionSet(s.topic, &s.partitionCount, s)
	s.onAdoption = func(route *Route) {
		spread := s.client.newSpreadTxRouter(route, s.producerGroup, opts, s.checkSchedule)
		r.adopt(spread.placementSessions, true)
		r.spread.Store(spread)
		context.AfterFunc(spread.ctx, spread.close)
	}
	return r
}

func (r *plainTxRouter) choosePartition(key []byte) uint16 {
	if spread := r.spread.Load(); spread != nil {
		return spread.choosePartition(key)
	}
	return r.opts.route(key, r.plainSession.topic().Partitions)
}

func (r *plainTxRouter) sessionOf(ctx context.Context, partition uint16) (*txSession, error) {
	if spread := r.spread.Load(); spread != nil {
		return spread.sessionOf(ctx, partition)
	}
	return r.plainSession.sessionList[0], nil
}

func (r *plainTxRouter) wrapError(s *txSession, err error) error {
	if spread := r.spread.Load(); spread != nil {
		return spread.wrapError(s, err)
	}
	return err
}

// NewTxProducer returns a TxProducer for an existing topic. group names the producers that can decide each other's
// transactions, and follows the rules for consumer group names. Transactions need feature level 2.
func (c *Client) NewTxProducer(ctx context.Context, topic, group string, opts TxProducerOptions) (*TxProducer, error) {
	p, err := c.newTxProducer(ctx, topic, group, &opts)
	if err != nil {
		return nil, fmt.Errorf("transactional producer for %q: %w", topic, err)
	}
	return p, nil
}

func (c *Client) newTxProducer(ctx context.Context, topic, group string, opts *TxProducerOptions) (*TxProducer, error) {
	schedule, err := opts.buildCheckSchedule()
	err = errors.Join(err, protocol.ValidateTopic([]byte(topic)), protocol.ValidateGroup([]byte(group)))
	if err != nil {
		return nil, err
	}
	var t Topic
	var hash KeyHash
	route, err := c.runPlainOrGetRoute(ctx, topic, func(ctx context.Context) (err error) {
		t, hash, err = c.lookUpWithKeyHash(ctx, topic)
		return err
	})
	if route != nil {
		hash, err = c.spreadKeyHash(ctx, route)
	}
	if err != nil {
		return nil, err
	}
	opts.Murmur2 = chooseKeyHash(hash, opts.Murmur2) == KeyHashMurmur2 // opts is the TxProducer's own copy
	p := &TxProducer{topic: topic, producerGroup: group}
	if opts.Check != nil {
		opts.Check = withCheckLimits(opts.Check)
	}
	if route != nil {
		spread := c.newSpreadTxRouter(route, group, opts, schedule)
		p.sessions = spread
		return p, spread.connect(ctx)
	}
	s := newTxSession(c, t, group, schedule)
	p.sessions = newPlainTxRouter(s, opts)
	return p, s.open(ctx, opts.Check)
}

// Topic describes the producer's topic.
func (p *TxProducer) Topic() Topic { return p.sessions.topic() }

// Err returns why the producer has ended: the topic was deleted, the broker no longer accepts this client, or it was
// closed. It is nil while the producer runs. A producer that only answers checks has no other way to find out.
func (p *TxProducer) Err() error {
	for _, s := range p.sessions.sessions() {
		select {
		case <-s.done:
			return cmp.Or(s.err, ErrClosed)
		default:
		}
	}
	return nil
}

// Prepare stores a message that no consumer or reader sees until it is committed. m is not retained after the call. Its
// Delay counts from the commit, and Redriven and Tag are ignored. DeliverAt is converted to a delay now, so the message
// is late by the time until the commit. The key chooses the partition as it does for a Producer.
func (p *TxProducer) Prepare(ctx context.Context, m Record) (h TxHandle, err error) {
	partition := p.sessions.choosePartition(m.Key)
	s, err := p.sessions.sessionOf(ctx, partition)
	if err == nil {
		h, err = s.prepare(ctx, &m, partition)
		err = p.sessions.wrapError(s, err)
	}
	if err != nil {
		return TxHandle{}, fmt.Errorf("prepare for %q: %w", p.topic, err)
	}
	return h, nil
}

// Commit publishes a prepared message, exactly once however often it is called, and returns its sequence in
// h.Partition. Messages are ordered by their commits. h may come from any producer of the same topic and producer
// group.
func (p *TxProducer) Commit(ctx context.Context, h TxHandle) (sequence uint64, err error) {
	if sequence, err = p.endTransaction(ctx, h, TxCommit); err != nil {
		return 0, fmt.Errorf("commit %v: %w", h, err)
	}
	return sequence, nil
}

// Rollback discards a prepared message. Like Commit, it can be repeated.
func (p *TxProducer) Rollback(ctx context.Context, h TxHandle) error {
	if _, err := p.endTransaction(ctx, h, TxRollback); err != nil {
		return fmt.Errorf("roll back %v: %w", h, err)
	}
	return nil
}

func (p *TxProducer) endTransaction(ctx context.Context, h TxHandle, decision TxDecision) (uint64, error) {
	if err := h.checkTopicAndGroup(p.topic, p.producerGroup); err != nil {
		return 0, err
	}
	s, err := p.sessions.sessionOf(ctx, h.Partition)
	if err != nil {
		return 0, err
	}
	sequence, err := s.endTransaction(ctx, h, decision)
	if errors.Is(err, protocol.CodeUnknownPartition) {
		// The topic may have just become a spread topic, and the handle may belong to another share. Try that share's
		// session.
		if other, _ := p.sessions.sessionOf(ctx, h.Partition); other != nil && other != s {
			return p.endTransaction(ctx, h, decision)
		}
	}
	return sequence, p.sessions.wrapError(s, err)
}

// Close disconnects, cancels the running checks and waits for them, so a TxChecker must not call it. Calls in progress
// fail with ErrClosed. Pending transactions stay pending.
func (p *TxProducer) Close() error {
	closeTxSessions(p.sessions)
	return nil
}

func closeTxSessions(set sessionSet[txSession]) {
	sessions := set.stop()
	for _, s := range sessions {
		// Cancel all sessions before waiting for any, because their checks share one concurrency limit.
		s.cancel()
	}
	for _, s := range sessions {
		<-s.done
		s.checkerGoroutines.Wait()
	}
}
