package client

import (
	"context"
	"hash/maphash"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/client/internal/link"
)

// member is a Consumer's membership in the consumer group of one replica group: one connection with its credit, leases
// and ACKs. A plain topic has one member, a spread topic one for each share.
//
// A message takes this path: read decodes a frame, deliver queues the message in a lane, and offer puts the lane in
// the inbox. A worker of the Consumer takes the lane from there, claims a batch of its messages, and passes them to the
// application. finish sends the ACK, and end returns the credit.
//
// Methods need mu unless they take it themselves. The locks of the inbox and the slots may be taken under it.
type member struct {
	client    *Client // of the member's replica group
	log       *slog.Logger
	opts      ConsumerOptions
	topic     Topic
	group     string
	share     consumerShare
	slots     *slots
	slotShare *slotShare // nil unless the group is shared

	hosting    *hosting    // nil without WithGateway
	detachment *detachment // nil without ContinueWithoutLeader
	prefetch   *prefetcher // nil until the leader refers a backlog to a follower; the session sets it under mu

	cancel     context.CancelFunc
	done       chan struct{} // closed when the session has ended
	joined     chan struct{} // closed by the first successful SUB, or at the end
	markJoined func()
	conn       *link.Conn   // owned by the session's goroutine
	binding    topicBinding // likewise
	grown      partitionCount
	abandoned  context.Context // ends when the results of handlers no longer count
	abandon    context.CancelFunc
	stop       atomic.Bool // equals sub.closing

	mu             sync.Mutex // guards everything below
	changed        sync.Cond  // Close waits on it for responses and connections
	err            error      // why the session ended
	lastErr        error      // the most informative failure to connect
	finished       bool       // the session has ended
	tick           uint64     // seconds connected
	undeliverable  string     // the broker's last report of messages that it cannot deliver
	fetchingFloors bool       // fetchFloors is running
	parts          map[uint16]*assigned
	recent         *assigned // the last one looked up

	sub       subscription
	acks      ackStream
	credit    creditAccount
	dispatch  dispatcher
	lease     leaseTerms
	renewals  renewalQueue
	resume    resumption
	handovers handovers
	callbacks callbacks
	arena     messageArena
}

// consumerShare is a member's place in its Consumer. On a plain topic only sole is set.
type consumerShare struct {
	sole       bool   // there are no other members, so the inbox is this one's to empty and to end
	first      uint16 // the global number of local partition 0
	consumerID uint64
	fromOldest bool // overrides ConsumerOptions.Start for the first SUB
	foreign    bool // see foreignDeadLetters
}

func newMember(c *Client, t Topic, group string, opts *ConsumerOptions, slots *slots, inbox *inbox) *member {
	log := c.cfg.Logger.With("topic", t.Name, "group", group)
	mb := &member{
		client: c, log: log, opts: *opts, topic: t, group: group, slots: slots,
		joined: make(chan struct{}), parts: map[uint16]*assigned{}, handovers: handovers{log: log},
		lease:     leaseTerms{log: log, maxProcessing: uint64(opts.MaxProcessing / time.Second)},
		dispatch:  dispatcher{inbox: inbox, lanes: opts.lanes(), seed: maphash.MakeSeed()},
		callbacks: callbacks{accepting: opts.OnAssign != nil || opts.OnRevoke != nil, done: make(chan struct{})},
	}
	mb.acks = ackStream{log: log, out: &mb.sub.out, topicID: t.ID, lost: lostAcks{}}
	mb.sub.acks, mb.changed.L, mb.callbacks.changed.L = &mb.acks, &mb.mu, &mb.mu
	mb.hosting = newHosting(mb)
	mb.resume = resumption{acks: &mb.acks, credit: &mb.credit, send: mb.sendAck, end: mb.end}
	mb.lease.assume(opts.Lease)
	mb.markJoined = sync.OnceFunc(func() { close(mb.joined) })
	mb.abandoned, mb.abandon = context.WithCancel(context.Background())
	return mb
}

// open starts the session and waits until the broker has accepted the member. reads comes from lookUpForConsumer.
func (mb *member) open(ctx context.Context, reads *readRoute) (err error) {
	mb.detachment = newDetachment(mb, reads)
	mb.sub.out.Init(&mb.mu, mb.credit.fill)
	mb.credit.init(&mb.mu, &mb.sub, &mb.opts)
	mb.credit.hosting, mb.credit.resumption = mb.hosting, &mb.resume
	mb.cancel, mb.done, err = mb.client.link.Start(mb)
	if err != nil {
		return err
	}
	go mb.callbacks.run(&mb.opts, func(part *assigned) {
		mb.settleRevoke(part)
		for _, l := range part.lanes {
			mb.dispatch.offer(l)
		}
	})
	select {
	case <-mb.joined:
		if err = mb.status().err; err == nil && mb.client.ctx.Err() != nil {
			err = ErrClosed
		}
		return err
	case <-ctx.Done():
		mb.cancel()
		<-mb.done
		mb.mu.Lock()
		defer mb.mu.Unlock()
		return link.WithLastError(ctx.Err(), mb.lastErr)
	}
}

// moveTo makes the member offer its lanes to another inbox, including those that it has offered already.
func (mb *member) moveTo(to *inbox) {
	mb.mu.Lock()
	defer mb.mu.Unlock()
	mb.dispatch.inbox.moveLanes(to)
	mb.dispatch.inbox = to
}

// memberStatus is a snapshot of a member.
type memberStatus struct {
	shared, detached, connected bool
	stats                       ConsumerStats
	err                         error // why the session ended; nil if it is running or was closed
}

func (mb *member) status() memberStatus {
	mb.mu.Lock()
	defer mb.mu.Unlock()
	return memberStatus{mb.dispatch.shared, mb.detachment.active(), mb.sub.connected, mb.handovers.stats, mb.err}
}

// partitions returns the global numbers of the member's partitions, in order.
func (mb *member) partitions() (ids []uint16) {
	mb.mu.Lock()
	defer mb.mu.Unlock()
	if mb.dispatch.shared && mb.sub.memberID != 0 {
		for id := range mb.grown.of(mb.topic).Partitions {
			ids = append(ids, mb.share.first+id)
		}
		return ids
	}
	for id, part := range mb.parts {
		if part.owned && part.revoke == nil {
			ids = append(ids, mb.share.first+id)
		}
	}
	slices.Sort(ids)
	return ids
}
