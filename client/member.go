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
// A message takes this path: readFrames decodes a frame, deliver queues the message in a lane, and offer puts the lane
// in the inbox. A worker of the Consumer takes the lane from there, claims a batch of its messages, and passes them to
// the application. finishMessage sends the ACK, and endDelivery returns the credit.
//
// Methods need mu unless they take it themselves. The locks of the inbox and the slots may be taken under it.
type member struct {
	client    *Client // of the member's replica group
	log       *slog.Logger
	opts      ConsumerOptions
	topic     Topic
	group     string
	share     consumerShare
	slots     *messageSlots
	slotShare *slotShare // nil unless the group is shared

	gateway    *gatewayState // nil without WithGateway
	detachment *detachment   // nil without ContinueWithoutLeader
	prefetch   *prefetcher   // nil until the leader refers a backlog to a follower; the session sets it under mu

	cancel          context.CancelFunc
	done            chan struct{} // closed when the session has ended
	joined          chan struct{} // closed by the first successful SUB, or at the end
	markJoined      func()
	conn            *link.Conn   // owned by the session's goroutine
	binding         topicBinding // owned by the session's goroutine
	partitionCount  partitionCount
	handlersCtx     context.Context // cancelled once the results of handlers are ignored
	abandonHandlers context.CancelFunc
	stopping        atomic.Bool // a copy of sub.closing that is read without the lock

	mu             sync.Mutex // guards everything below
	changed        sync.Cond  // Close waits on it for responses and connections
	err            error      // why the session ended
	lastErr        error      // the most informative failure to connect
	finished       bool       // the session has ended
	tick           uint64     // seconds connected
	undeliverable  string     // the broker's last report of messages that it cannot deliver
	fetchingFloors bool       // fetchFloors is running
	parts          map[uint16]*assignedPartition
	cachedPart     *assignedPartition // the latest result of ensurePartition

	sub       subscription
	acks      ackStream
	credit    creditAccount
	dispatch  dispatcher
	lease     leaseTerms
	renewals  renewalQueue
	resume    leaseResumption
	handovers handoverTracker
	callbacks callbackQueue
	arena     messageArena
}

// consumerShare describes the share of the topic that a member serves. On a plain topic only onlyMember is set.
type consumerShare struct {
	onlyMember         bool   // the Consumer has no other member, so this one drains and stops the inbox
	firstPartition     uint16 // the global number of local partition 0
	consumerID         uint64
	fromOldest         bool // overrides ConsumerOptions.Start for the first SUB
	foreignDeadLetters bool // see Client.foreignDeadLetters
}

func newMember(c *Client, t Topic, group string, opts *ConsumerOptions, slots *messageSlots, inbox *inbox) *member {
	log := c.cfg.Logger.With("topic", t.Name, "group", group)
	mb := &member{
		client: c, log: log, opts: *opts, topic: t, group: group, slots: slots,
		joined: make(chan struct{}), parts: map[uint16]*assignedPartition{}, handovers: handoverTracker{log: log},
		lease:     leaseTerms{log: log, maxProcessing: uint64(opts.MaxProcessing / time.Second)},
		dispatch:  dispatcher{inbox: inbox, laneCount: opts.laneCount(), seed: maphash.MakeSeed()},
		callbacks: callbackQueue{accepting: opts.OnAssign != nil || opts.OnRevoke != nil, done: make(chan struct{})},
	}
	mb.acks = ackStream{log: log, out: &mb.sub.out, topicID: t.ID, lost: lostAcks{}}
	mb.sub.acks, mb.changed.L, mb.callbacks.changed.L = &mb.acks, &mb.mu, &mb.mu
	mb.gateway = newGatewayState(mb)
	mb.resume = leaseResumption{acks: &mb.acks, credit: &mb.credit, send: mb.sendAck, endDelivery: mb.endDelivery}
	mb.lease.setLength(opts.Lease)
	mb.markJoined = sync.OnceFunc(func() { close(mb.joined) })
	mb.handlersCtx, mb.abandonHandlers = context.WithCancel(context.Background())
	return mb
}

// open starts the session and waits until the broker has accepted the member. reads comes from lookUpForConsumer.
func (mb *member) open(ctx context.Context, reads *readRoute) (err error) {
	mb.detachment = newDetachment(mb, reads)
	mb.sub.out.Init(&mb.mu, mb.credit.fillOutbox)
	mb.credit.init(&mb.mu, &mb.sub, &mb.opts)
	mb.credit.gateway, mb.credit.resumption = mb.gateway, &mb.resume
	mb.cancel, mb.done, err = mb.client.link.Start(mb)
	if err != nil {
		return err
	}
	go mb.callbacks.run(&mb.opts, func(part *assignedPartition) {
		mb.tryConfirmRevoke(part)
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

// switchInbox makes the member offer its lanes to another inbox, including those that it has offered already.
func (mb *member) switchInbox(to *inbox) {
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
		for id := range mb.partitionCount.applyTo(mb.topic).Partitions {
			ids = append(ids, mb.share.firstPartition+id)
		}
		return ids
	}
	for id, part := range mb.parts {
		if part.owned && part.pendingRevoke == nil {
			ids = append(ids, mb.share.firstPartition+id)
		}
	}
	slices.Sort(ids)
	return ids
}
