package client

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"maps"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// takeBatch is how many messages of a lane a handler takes at once.
	takeBatch = 32
	// leaveTimeout bounds the good-bye of Close, hastyLeaveTimeout that after the end of its context.
	leaveTimeout      = 2 * time.Second
	hastyLeaveTimeout = 500 * time.Millisecond
	// messageBlock and valueBlock are how many Message structs, and bytes of keys and values, are allocated at once.
	messageBlock = 64
	valueBlock   = 64 << 10
)

// Handler processes a message. nil acknowledges it; an error has it delivered again later, ErrReject moves it to the
// dead-letter topic. A panic counts as an error. ctx ends when that of Run does; the message at hand should still be
// finished if that does not take long. If not, return the error of ctx: the message is then given back like those that no
// handler has begun, which is no failed attempt. ctx also ends when the Consumer does by itself, or when Close has waited long enough:
// nothing that the handler returns counts any more then.
//
// When a rebalance moves the partition, the handler has the group's handover_ms to finish, or 3 to 4 s if that is not set. Then ctx is
// cancelled with the cause ErrPartitionRevoked and another member gets the message. An error returned after that costs no attempt.
type Handler func(ctx context.Context, m *Message) error

// Consumer is a member of a group that reads one topic, over a connection of its own. Use one of Run, Messages and Receive.
//
// The broker assigns partitions to the members. Messages of a partition are handed out in order, unless the group is
// Shared. Everything about the membership (notices, heartbeats, credit, leases, reconnecting) happens in the background.
//
// On a spread topic the Consumer is a member in every replica group, with a connection and a credit window for each, and partition numbers
// are global. The groups take turns for the handlers. One that is down holds up no other and is joined when it returns (see Unreachable),
// and so is a share that is added later.
type Consumer struct {
	client *Client
	opts   ConsumerOptions
	topic  Topic
	group  string

	spread *spreadConsumer // nil unless the topic is a spread one
	share  consumerShare
	slots  *slots // a member of a spread topic has the whole's
	seat   *seat  // nil unless the group is shared

	detachment *detachment // nil without ContinueWithoutLeader
	prefetch   *prefetcher // nil until the leader refers a backlog to a follower; the session's goroutine sets it under mu

	cancel    context.CancelFunc
	done      chan struct{} // the session has ended
	joined    chan struct{} // closed with the first successful SUB, or at the end
	conn      *link.Conn    // belongs to the session's goroutine
	binding   topicBinding  // likewise
	joinOnce  sync.Once
	abandoned context.Context // ends when nothing that handlers return counts any more
	abandon   context.CancelFunc
	messages  chan *Message
	handed    atomic.Uint64 // how many messages went to the channel
	pump      sync.Once
	processes sync.WaitGroup // handlers and the pump

	mu      sync.Mutex
	takers  sync.Cond // waited on by processes for a ready partition, by Close for answers
	err     error     // why the session ended
	trouble error     // why there is no connection, as far as it has been tried
	closing bool
	gone    bool        // LEAVE was sent on this connection: nothing may follow it
	aside   bool        // it was sent because a handler hangs
	stop    atomic.Bool // equals closing

	// The connection. Guarded by mu like everything below.
	live    bool
	pulling bool // a PULL is unanswered
	out     link.Outbox
	acks    ackGatherer
	answers container.Deque[answer] // ACKs and NACKs without an answer, in the order sent
	retry   []answer                // refused for the moment, sent again at the next tick
	stuck   int                     // ACKs and NACKs that were refused for the moment and have not succeeded since
	lost    map[lostAck]struct{}    // ACKs that went with a connection, or came too late for it, and have not been repeated
	beats   int                     // heartbeats without an answer
	left    chan struct{}           // closed when closing is set
	subID   uint16
	member  uint64 // 0: not a member
	joinEp  uint32 // the newest membership_epoch
	assEp   uint32 // the newest assignment_epoch
	said    string // what the broker said last of messages that it can't deliver

	// Callbacks. over: the session has ended, nothing will be added.
	calls  container.Deque[callback]
	due    int           // calls and the one that is made at present
	called sync.Cond     // waited on by runCallbacks for work, by Close for its end
	quiet  chan struct{} // closed at the end of runCallbacks
	over   bool

	parts  map[uint16]*assigned
	recent *assigned // the one looked up last
	lanes  int       // of each partition
	shared bool      // see Shared
	seed   maphash.Seed
	ready  container.Deque[*lane]
	tick   uint64 // seconds connected
	leaseTerms

	stats ConsumerStats
	// fetchHandover and fetchFloors are running.
	fetchingHandover, fetchingFloors bool

	credit     creditAccount
	msgs       []Message // what is left of the current blocks
	properties []rawProperties
	bytes      []byte
}

// answer is an ACK or NACK on its way.
type answer struct {
	m       *Message // nil: see inquire
	op      protocol.Op
	reason  protocol.NackReason
	flags   uint16
	ranged  uint16          // how many messages share its ACK_RANGES; 0 if it has a frame of its own
	release bool            // a NACK that uses up no attempt
	again   bool            // it was refused for the moment; counted in stuck
	refusal *protocol.Error // the last one, if so
	held    uint64          // ticks since the lease was renewed
	waiter  chan error
}

// lostAck names the message of an ACK that may not be on record.
type lostAck struct {
	partition uint16
	sequence  uint64
}

// maxLost bounds Consumer.lost: a window's worth, the most that one connection can take along.
const maxLost = maxCreditCount

// final reports whether a is to keep the message from coming again.
func (a *answer) final() bool {
	return a.m != nil && a.flags&protocol.AckFlagProgress == 0 && (a.op == protocol.OpAck || a.reason == protocol.NackReject)
}

// assigned is a partition that this member has, or had: the object lives as long as the Consumer, so that there is
// never more than one handler at work on one of its lanes.
type assigned struct {
	consumer *Consumer
	id       uint16 // local
	owned    bool
	epoch    uint64   // ownership_epoch
	fenced   uint64   // the last one that was revoked
	lanes    []*lane  // what is handed out, in the order of delivery within a lane
	spare    []*lane  // see spareLane
	head     *Message // the unfinished messages, in the order of delivery
	tail     *Message
	revoke   *protocol.Notice // to be confirmed when the messages at hand are finished
	revokeBy uint64           // tick
	stop     atomic.Bool      // revoke is set: what is not begun must not begin
	told     bool             // OnAssign was called, or will be, and OnRevoke not since
	calls    int              // callbacks that are due; meanwhile no message is handed out

	handover handover
	scopes   []handlerScope

	acks      []*Message // gathered; see ackGatherer
	unsettled unsettled
	ranOut    map[uint64]uint64 // by sequence: how long deliveries were held that the broker had ended; see learnLease
	rejects   int               // NACKs with REJECT that have no final answer: the broker may still wait for their messages
}

// NewConsumer joins a group, which is created if it is new, and returns when the broker has accepted the member.
// ErrUnknownTopic if Declare never created the topic, ErrGroupMemberLimit if the group has enough members.
//
// On a spread topic it returns once all replica groups have accepted the member, or after 2 s if at least one has. Only creating a group with
// protocol.StartLatest needs them all.
func (c *Client) NewConsumer(ctx context.Context, topic, group string, opts ConsumerOptions) (*Consumer, error) {
	if err := opts.setDefaults(); err != nil {
		return nil, fmt.Errorf("consumer for %q: %w", topic, err)
	}
	if err := protocol.ValidateGroup([]byte(group)); err != nil {
		return nil, fmt.Errorf("consumer for %q: %w", topic, err)
	}
	var t Topic
	var reads *readRoute
	route, err := c.routeToRead(ctx, topic, func(ctx context.Context) (err error) {
		t, reads, err = c.lookUpForConsumer(ctx, topic, &opts)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("consumer: %w", err)
	}
	var k *Consumer
	if route != nil {
		k, err = c.newSpreadConsumer(ctx, route, group, &opts)
	} else {
		k = c.newConsumer(t, group, &opts)
		err = k.open(ctx, reads)
	}
	switch {
	case errors.Is(err, ErrClosed):
		return nil, ErrClosed
	case err != nil:
		return nil, fmt.Errorf("consumer for %q in group %q: %w", topic, group, err)
	}
	return k, nil
}

func (c *Client) newConsumer(t Topic, group string, opts *ConsumerOptions) *Consumer {
	k := &Consumer{client: c, opts: *opts, topic: t, group: group, joined: make(chan struct{}), messages: make(chan *Message, takeBatch),
		parts: map[uint16]*assigned{}, lanes: opts.lanes(), seed: maphash.MakeSeed(), left: make(chan struct{}), quiet: make(chan struct{}),
		lost: map[lostAck]struct{}{}}
	k.slots = newSlots(opts.SharedCreditCount)
	k.assumeLease(opts.Lease)
	k.takers.L, k.called.L = &k.mu, &k.mu
	k.abandoned, k.abandon = context.WithCancel(context.Background())
	return k
}

// open starts the session and waits until the broker has accepted the member. reads is as from lookUpForConsumer.
func (k *Consumer) open(ctx context.Context, reads *readRoute) (err error) {
	k.detachment = newDetachment(k, reads)
	k.out.Init(&k.mu, k.fill)
	k.credit.init(k)
	if k.cancel, k.done, err = k.client.link.Start(k); err != nil {
		return err
	}
	go k.runCallbacks()
	select {
	case <-k.joined:
		if err = k.Err(); err == nil && k.client.ctx.Err() != nil {
			err = ErrClosed
		}
		return err
	case <-ctx.Done():
		k.cancel()
		<-k.done
		k.mu.Lock()
		defer k.mu.Unlock()
		return link.WithLastError(ctx.Err(), k.trouble)
	}
}

// Topic returns what the broker said about the topic.
func (k *Consumer) Topic() Topic {
	if k.spread != nil {
		return spreadTopic(k.spread.members.route())
	}
	return k.topic
}

// Partitions returns the partitions that are assigned to this member now, in order; in a shared group, all of them.
func (k *Consumer) Partitions() []uint16 {
	if k.spread != nil {
		return k.spread.partitions()
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	var ids []uint16
	if k.shared && k.member != 0 {
		for id := range k.topic.Partitions {
			ids = append(ids, id)
		}
		return ids
	}
	for id, part := range k.parts {
		if part.owned && part.revoke == nil {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

// Err returns why the consumer ended by itself: the topic or the group was deleted (ErrUnknownTopic, ErrUnknownGroup), or the
// broker does not accept this client any more. It is nil while the consumer works, and after Close.
func (k *Consumer) Err() error {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.err
}

// Run calls h for every message, up to ConsumerOptions.Concurrency at a time and one at a time per partition (per key
// with ConsumerOptions.ParallelKeys; in any order in a shared group), until ctx ends (it then waits for the handlers and returns nil) or the consumer does (its Err).
func (k *Consumer) Run(ctx context.Context, h Handler) error {
	defer k.wakeAtEnd(ctx, &k.takers)()
	working, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(k.abandoned, cancel)()
	k.slots.addStream(1)
	context.AfterFunc(working, func() { k.slots.addStream(-1) })
	var wg sync.WaitGroup
	for range k.opts.Concurrency {
		if !k.join() {
			break
		}
		wg.Add(1)
		go func() {
			defer k.processes.Done()
			defer wg.Done()
			k.handle(ctx, working, h)
		}()
	}
	wg.Wait()
	return k.Err()
}

// wakeAtEnd wakes who waits on cond when ctx ends, unless stop was called before.
func (k *Consumer) wakeAtEnd(ctx context.Context, cond *sync.Cond) (stop func() bool) {
	return context.AfterFunc(ctx, func() {
		k.mu.Lock()
		defer k.mu.Unlock()
		cond.Broadcast()
	})
}

// join counts a process in, unless the consumer is closing.
func (k *Consumer) join() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.closing {
		return false
	}
	k.processes.Add(1)
	return true
}

// handle is one process of Run, which ends with ctx; working is for the handler.
func (k *Consumer) handle(ctx, working context.Context, h Handler) {
	var batch [takeBatch]*Message
	for {
		work, n := k.take(ctx, batch[:])
		if work == nil {
			return
		}
		work.part.consumer.process(ctx, working, h, work, batch[:n])
		clear(batch[:n])
	}
}

// process runs the handler on messages that were taken from a lane, and gives the lane back.
func (k *Consumer) process(ctx, working context.Context, h Handler, work *lane, batch []*Message) {
	part := work.part
	scope := k.handlerContext(working, part)
	i, acked := 0, 0
	for ; i < len(batch) && ctx.Err() == nil && !part.stop.Load() && !k.stop.Load(); i++ {
		m := batch[i]
		if !m.Active() || !m.turn.CompareAndSwap(0, begun) {
			continue
		}
		work.at.Store(m)
		err := k.call(scope, h, m)
		if k.seat != nil {
			k.seat.handlerReturned(m)
		}
		if err == nil && k.opts.CumulativeAcks {
			continue
		}
		if stopped := ctx.Err(); stopped != nil && errors.Is(err, stopped) || interrupted(scope, err) {
			m.turn.Store(0)
			break
		}
		k.ackTogether(part, batch[acked:i])
		acked = i + 1
		k.conclude(m, err)
	}
	k.ackTogether(part, batch[acked:i])
	k.giveBack(work, batch[i:])
}

// conclude ends a message by its handler's result.
func (k *Consumer) conclude(m *Message, err error) {
	if err == nil {
		_ = m.Ack() // if it has ended otherwise there is nothing to do: the broker knows
		return
	}
	k.client.cfg.Logger.Warn("message failed", "topic", m.Topic, "group", k.group, "partition", m.Partition, "sequence", m.Sequence,
		"attempt", m.Attempt, "error", err)
	reason := protocol.NackRetryLater
	if errors.Is(err, ErrReject) {
		reason = protocol.NackReject
	}
	_ = m.Nack(reason) // likewise
}

func (k *Consumer) call(ctx context.Context, h Handler, m *Message) (err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("the handler panicked: %v\n%s", r, debug.Stack())
		}
	}()
	return h(ctx, m)
}

// Messages returns a channel of messages, for applications that have a loop of their own; each one must be ended by
// Ack or Nack. Close does not know what is worked on and does not wait for it: end what was taken before calling Close, or others get it
// again. One that has waited in the channel for seconds may have gone to another member meanwhile: Message.Active tells, and an Ack
// is ErrDeliveryEnded then. The channel is closed when the consumer is, or ends; see Err.
func (k *Consumer) Messages() <-chan *Message {
	k.pump.Do(func() {
		if !k.join() {
			close(k.messages)
			return
		}
		k.slots.addStream(1)
		go func() {
			defer k.processes.Done()
			defer close(k.messages)
			k.feed()
			k.emptyChannel()
		}()
	})
	return k.messages
}

// feed moves messages to the channel.
func (k *Consumer) feed() {
	var batch [takeBatch]*Message
	for {
		work, n := k.take(context.Background(), batch[:])
		if work == nil {
			return
		}
		i, stopped := 0, false
		for ; i < n && !stopped && !work.part.stop.Load(); i++ {
			shared := work.part.consumer.shared
			if shared {
				k.slots.awaitRoom(batch[i], k.left) // a message in the channel cannot be released
			}
			turn := k.handed.Load() + 1
			if !batch[i].Active() || !batch[i].turn.CompareAndSwap(0, turn) {
				continue
			}
			if shared {
				k.slots.hand()
			}
			select {
			case k.messages <- batch[i]:
				k.handed.Store(turn)
			case <-k.left:
				stopped = true
				i--
			}
		}
		work.part.consumer.giveBack(work, batch[i:n])
		clear(batch[:n])
	}
}

// emptyChannel takes back what the application has not taken yet: to work on it would be in vain, since others get it.
func (k *Consumer) emptyChannel() {
	for {
		select {
		case _, open := <-k.messages:
			if open {
				continue
			}
		default:
		}
		return
	}
}

// Close stops handing out messages, waits for the handlers of Run, sends the last ACKs and leaves the group, so that
// its partitions move to other members at once and what was not begun is delivered there without a failed attempt. ctx
// bounds all of that; the connection is closed in any case. Handlers that are still at work then have failed: their messages are
// delivered again, whatever they return, and the group is left all the same, for which Close takes up to two seconds more. After Run
// was ended by its context Close needs another one, such as context.WithoutCancel(ctx). It must not be called by OnAssign or OnRevoke,
// which it waits for, nor by a handler.
//
// An error also says that the broker has not confirmed all ACKs, because the connection was lost or it could record none for 2 s: their
// messages may be delivered again.
func (k *Consumer) Close(ctx context.Context) error {
	early := ctx.Err() != nil
	k.slots.update(nil, func() { k.slots.closed = true })
	k.beginClose()
	if k.spread != nil {
		return k.spread.close(ctx, early)
	}
	return k.finishClose(ctx, early, k.waitProcesses(ctx))
}

func (k *Consumer) beginClose() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.stopLocked()
}

// finishClose is Close after the wait for the handlers, whose result is err. early says that ctx was done from the start.
func (k *Consumer) finishClose(ctx context.Context, early bool, err error) error {
	if err == nil {
		k.callRevokes(ctx) // before others can have the partitions
	}
	bounded, cancel := context.WithTimeout(ctx, leaveTimeout)
	if ctx.Err() != nil {
		cancel()
		bounded, cancel = context.WithTimeout(context.WithoutCancel(ctx), hastyLeaveTimeout)
		k.refuseAtHand()
		k.abandon()
	}
	k.awaitAnswers(bounded)
	if err == nil {
		k.checkLost(bounded)
		k.awaitAnswers(bounded) // of what was acknowledged meanwhile
	}
	cancel()
	// LEAVE has time of its own: the broker takes it also where it can put no ACK on record.
	bounded, cancel = context.WithTimeout(ctx, leaveTimeout)
	if ctx.Err() != nil {
		cancel()
		bounded, cancel = context.WithTimeout(context.WithoutCancel(ctx), hastyLeaveTimeout)
	}
	unsure := k.leave(bounded)
	cancel()
	k.cancel()
	<-k.done
	revoking := false
	select {
	case <-k.quiet:
	case <-ctx.Done():
		select { // what OnRevoke uses may be closed after this
		case <-k.quiet:
		case <-time.After(hastyLeaveTimeout):
			revoking = true
		}
	}
	switch {
	case err != nil && early:
		return fmt.Errorf("close consumer of %q in group %q: the context was already done, so Close did not wait for handlers: "+
			"pass a live context, such as context.WithoutCancel(ctx): %w", k.topic.Name, k.group, err)
	case err != nil:
		return fmt.Errorf("close consumer of %q in group %q: a handler is still running: %w", k.topic.Name, k.group, err)
	case revoking:
		return fmt.Errorf("close consumer of %q in group %q: OnAssign or OnRevoke is still running: %w", k.topic.Name, k.group, ctx.Err())
	case unsure != nil:
		return fmt.Errorf("close consumer of %q in group %q: %w", k.topic.Name, k.group, unsure)
	}
	return nil
}

// stopLocked ends the processes after what they are at.
func (k *Consumer) stopLocked() {
	if !k.closing {
		k.closing = true
		k.stop.Store(true)
		close(k.left)
	}
	k.takers.Broadcast()
}

func (k *Consumer) waitProcesses(ctx context.Context) error {
	finished := make(chan struct{})
	go func() {
		defer close(finished)
		k.processes.Wait()
	}()
	select {
	case <-finished:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// refuseAtHand has the messages that handlers are at count as failed: LEAVE would return them without that, and one that no handler ever
// finishes would go round for ever.
func (k *Consumer) refuseAtHand() {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, part := range k.parts {
		for i := range part.lanes {
			if m := part.lanes[i].at.Load(); m != nil && m.Active() {
				k.request(answer{m: m, op: protocol.OpNack, reason: protocol.NackRetryLater})
				k.end(m, false)
			}
		}
	}
}

// awaitAnswers waits for the answers to the last ACKs.
func (k *Consumer) awaitAnswers(ctx context.Context) {
	defer k.wakeAtEnd(ctx, &k.takers)()
	k.mu.Lock()
	defer k.mu.Unlock()
	for k.live && k.answers.Len()+len(k.acks.parts)+len(k.retry) > 0 && ctx.Err() == nil {
		k.takers.Wait()
	}
}

// checkLost forgets the lost ACKs that have counted: of some connections only the answers were lost. The broker tells up to where
// everything is done; it is asked only where there was such a connection, and there is one again.
func (k *Consumer) checkLost(ctx context.Context) {
	k.mu.Lock()
	idle := !k.live || len(k.lost) == 0 || k.opts.Broadcast
	k.mu.Unlock()
	if idle {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, leaveTimeout/4) // the good-bye needs some as well
	defer cancel()
	moves, err := k.client.ResetGroup(ctx, k.topic.Name, k.group, Earliest(), ResetOptions{DryRun: true})
	if err != nil {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, m := range moves {
		maps.DeleteFunc(k.lost, func(a lostAck, _ struct{}) bool { return a.partition == m.Partition && a.sequence <= m.From })
	}
}

// leave sends the good-bye; what fails of that the broker's timers repair. The error says that there are ACKs without an answer.
func (k *Consumer) leave(ctx context.Context) error {
	defer k.wakeAtEnd(ctx, &k.takers)()
	k.mu.Lock()
	defer k.mu.Unlock()
	for k.member != 0 && !k.over && ctx.Err() == nil {
		if k.live && !k.gone { // also on the next connection, if one breaks before LEAVE is answered
			k.heartbeat(protocol.MemberLeave)
			k.gone = true
		}
		k.takers.Wait()
	}
	return k.unconfirmed()
}

// unconfirmed says how many ACKs may not be on record, and why; nil if all are, or the consumer has ended by itself, see Err.
func (k *Consumer) unconfirmed() error {
	k.flushAcks()
	n, cause := len(k.lost), ErrConnectionLost
	if k.answers.Len() > 0 {
		cause = fmt.Errorf("timed out waiting for a response: %w", context.DeadlineExceeded)
	}
	count := func(a *answer) {
		if a.final() && !k.isLost(a.m) {
			n++
		}
		if a.refusal != nil {
			cause = a.refusal
		}
	}
	for i := range k.answers.Len() {
		count(k.answers.At(i))
	}
	for i := range k.retry {
		count(&k.retry[i])
	}
	if n == 0 || k.err != nil {
		return nil
	}
	return fmt.Errorf("the broker has not confirmed %d ACKs, whose messages may be delivered again: %w", n, cause)
}
