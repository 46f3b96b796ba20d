package client

import (
	"cmp"
	"context"
	"errors"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
)

// spreadConsumer makes a Consumer of a spread topic out of one ordinary Consumer, a member, for each share.
//
// The whole has no connection. It owns the handlers, the channel and the queue of ready lanes, to which every member adds its own, so the shares
// take turns as the partitions of a plain topic do. Everything else about a message is its member's business. A member's lock may be held while
// taking the whole's, never the other way round.
type spreadConsumer struct {
	whole   *Consumer
	members *shareSessions[Consumer]
	// id lets every replica group put the consumers in the same order.
	id uint64
	// creating: the group is new and starts at the latest messages; see createAtLatest.
	creating bool
	// calling keeps the members' OnAssign and OnRevoke calls one at a time.
	calling sync.Mutex
	// hung is the latest handler that a member found to be hung.
	hung atomic.Pointer[hungHandler]
}

type hungHandler struct {
	lane    *lane
	message *Message
}

func (c *Client) newSpreadConsumer(ctx context.Context, route *Route, group string, opts *ConsumerOptions) (*Consumer, error) {
	k := c.newConsumer(Topic{Name: route.Topic}, group, opts)
	s := &spreadConsumer{whole: k, id: 1 + rand.Uint64N(math.MaxUint64)}
	k.spread, s.members = s, newShareSessions(c, route, s.join, serveMember)
	s.members.skipDenials = true
	s.members.skipUnrelated(ctx)
	err := s.createAtLatest(ctx)
	if err == nil {
		grace := joinGrace
		if opts.Broadcast { // what is published before a member has joined may never reach it
			grace = max(grace, c.cfg.DialTimeout)
		}
		s.members.start(true)
		err = s.members.awaitAny(ctx, grace)
	}
	if err != nil {
		_ = k.Close(ctx) // the first error says more
		return nil, err
	}
	context.AfterFunc(s.members.ctx, s.ended)
	return k, nil
}

// join opens the member for a share.
func (s *spreadConsumer) join(ctx context.Context, share *Client, slot *shareSlot[Consumer]) (*Consumer, error) {
	opts := s.whole.opts
	t, route, err := share.lookUpForConsumer(ctx, s.whole.topic.Name, &opts)
	if err != nil {
		return nil, err
	}
	fromOldest, err := s.inherit(ctx, share, slot, &opts)
	if err != nil {
		return nil, err
	}
	s.translateCallbacks(&opts, slot.first)
	k := share.newConsumer(t, s.whole.group, &opts)
	k.share = consumerShare{replicaGroup: slot.group, first: slot.first, consumerID: s.id, fromOldest: fromOldest}
	k.share.foreign = s.whole.client.foreignDeadLetters(s.members.route(), slot.index)
	k.slots = s.whole.slots
	if err := k.open(ctx, route); err != nil {
		return nil, err
	}
	k.attach(s.whole)
	return k, nil
}

func (s *spreadConsumer) translateCallbacks(opts *ConsumerOptions, first uint16) {
	if assign := opts.OnAssign; assign != nil {
		opts.OnAssign = func(partition uint16) {
			s.calling.Lock()
			defer s.calling.Unlock()
			assign(first + partition)
		}
	}
	if revoke := opts.OnRevoke; revoke != nil {
		opts.OnRevoke = func(partition uint16, lost bool) {
			s.calling.Lock()
			defer s.calling.Unlock()
			revoke(first+partition, lost)
		}
	}
}

func serveMember(ctx context.Context, k *Consumer) error {
	select {
	case <-k.done:
	case <-ctx.Done():
	}
	return cmp.Or(k.Err(), ErrClosed)
}

// ended follows the end of the set of members. Unless Close caused that, nothing can be finished in order any more.
func (s *spreadConsumer) ended() {
	k := s.whole
	k.mu.Lock()
	closing := k.closing
	if err := s.members.err(); !closing && !errors.Is(err, ErrClosed) {
		k.err = err
	}
	k.stopLocked()
	k.mu.Unlock()
	if closing {
		return
	}
	k.abandon()
	for _, member := range s.members.stop() {
		member.cancel()
	}
}

// close leaves all replica groups at once, so an unreachable one delays the rebalance in no other. The whole has stopped.
func (s *spreadConsumer) close(ctx context.Context, early bool) error {
	members := s.members.stop()
	for _, k := range members {
		k.beginClose()
	}
	handlers := s.whole.waitProcesses(ctx)
	if handlers != nil {
		for _, k := range members {
			k.refuseAtHand() // everywhere first, because the first member to give up cancels all handlers
		}
	}
	problems := make([]error, len(members))
	var leaving sync.WaitGroup
	for i, k := range members {
		leaving.Go(func() {
			if err := k.finishClose(ctx, early, handlers); err != nil {
				problems[i] = &ShareError{Group: k.share.replicaGroup, Err: err}
			}
		})
	}
	leaving.Wait()
	s.whole.abandon()
	if handlers != nil && len(problems) > 0 { // every member reports the same
		return errors.Unwrap(problems[0])
	}
	return errors.Join(problems...)
}

func (s *spreadConsumer) partitions() (ids []uint16) {
	for _, k := range s.members.sessions() {
		for _, id := range k.Partitions() {
			ids = append(ids, k.share.first+id)
		}
	}
	return ids
}

func (s *spreadConsumer) stats() (sum ConsumerStats) {
	for _, k := range s.members.sessions() {
		stats := k.Stats()
		sum.HandoverTimeouts += stats.HandoverTimeouts
		sum.HandlersCancelled += stats.HandlersCancelled
	}
	return sum
}

func (s *spreadConsumer) any(is func(*Consumer) bool) bool {
	return slices.ContainsFunc(s.members.sessions(), is)
}

// Unreachable returns the replica groups of a spread topic to which the consumer has no connection at present, sorted by name. It keeps
// trying them, and receives from the others meanwhile. For a plain topic the result is nil.
func (k *Consumer) Unreachable() []string {
	if k.spread == nil {
		return nil
	}
	_, groups, denied := k.spread.members.census()
	groups = append(groups, denied...)
	for _, member := range k.spread.members.sessions() {
		member.mu.Lock()
		if !member.live && !member.detachment.active() {
			groups = append(groups, member.share.replicaGroup)
		}
		member.mu.Unlock()
	}
	slices.Sort(groups)
	return slices.Compact(groups)
}

// consumerShare is what a member knows of the whole. It is zero in a Consumer of a plain topic.
type consumerShare struct {
	replicaGroup string
	first        uint16 // the global number of local partition 0
	consumerID   uint64
	// fromOldest overrides ConsumerOptions.Start for the first SUB.
	fromOldest bool
	// foreign is the result of foreignDeadLetters.
	foreign bool
	// whole is nil until attach. Guarded by the member's lock.
	whole *Consumer
}

// attach starts handing a member's messages to the whole.
func (k *Consumer) attach(whole *Consumer) {
	context.AfterFunc(k.abandoned, whole.abandon)
	k.mu.Lock()
	defer k.mu.Unlock()
	for k.share.whole = whole; k.ready.Len() > 0; {
		whole.offerFromMember(k.ready.Take())
	}
}

func (k *Consumer) offerFromMember(l *lane) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.ready.Push(l)
	k.takers.Signal()
}

// claimFromMember is claim for the whole, whose lock it releases meanwhile.
func (k *Consumer) claimFromMember(l *lane, batch []*Message) (*lane, int) {
	k.mu.Unlock()
	defer k.mu.Lock()
	member := l.part.consumer
	member.mu.Lock()
	defer member.mu.Unlock()
	return member.claim(l, batch)
}

// noteHung has the other members step aside too, because their messages wait for the same handlers.
func (s *consumerShare) noteHung(l *lane, m *Message) {
	if s.whole != nil {
		s.whole.spread.hung.Store(&hungHandler{l, m})
	}
}

// wholeHangs reports whether a handler that any member found to be hung is still running.
func (s *consumerShare) wholeHangs() bool {
	if s.whole == nil {
		return false
	}
	h := s.whole.spread.hung.Load()
	return h != nil && h.lane.at.Load() == h.message
}
