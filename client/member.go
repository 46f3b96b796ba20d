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
// A message takes this path: readFrames decodes a frame, and deliver puts the message in a lane, which is a queue of
// one partition's messages. offerLaneIfReady puts the lane in the inbox. A worker of the Consumer takes the lane from
// there, claims a batch of its messages, and passes them to the application. finishMessage sends the ACK, and
// endDelivery returns the credit.
//
// The methods must be called with mu held, unless they take it themselves. The locks of the inbox and of messageSlots
// may be taken while mu is held.
type member struct {
	client        *Client // the client of the member's replica group
	log           *slog.Logger
	opts          ConsumerOptions
	topic         Topic
	consumerGroup string
	placementInfo memberPlacementInfo
	slots         *messageSlots
	slotAccount   *slotAccount // nil unless the group is shared

	gateway        *gatewayState   // nil without WithGateway
	leaderlessMode *leaderlessMode // nil without ContinueWithoutLeader
	// Nil until the leader tells the member to fetch a backlog from a follower. The session's goroutine sets it under
	// mu.
	prefetcher *prefetcher

	cancel            context.CancelFunc
	done              chan struct{} // closed when the session has ended
	joined            chan struct{} // closed by the first successful SUB, or when the session ends
	markJoined        func()
	conn              *link.Conn   // owned by the session's goroutine
	binding           topicBinding // owned by the session's goroutine
	partitionCount    partitionCountTracker
	handlersCtx       context.Context // cancelled once the results of handlers are ignored
	cancelHandlersCtx context.CancelFunc
	stopping          atomic.Bool // a copy of sub.closing that is read without the lock

	mu                    sync.Mutex // guards everything below
	changed               sync.Cond  // Close waits on it for responses and connections
	err                   error      // why the session ended
	lastConnectErr        error      // the most informative failure to connect
	sessionEnded          bool       // the session has ended
	connectedTicks        uint64     // the member's clock; a tick is one second
	lastUndeliverableText string     // the broker's last report of messages that it cannot deliver
	partitionsByID        map[uint16]*assignedPartition
	active                activePartitions
	lastUsedPartition     *assignedPartition // the latest result of ensurePartition

	sub        subscription
	acks       ackStream
	credit     creditAccount
	dispatcher dispatcher
	leaseTerms leaseTerms
	renewals   renewalQueue
	resumption leaseResumption
	handovers  handoverTracker
	callbacks  callbackQueue
	arena      messageArena
}

// memberPlacementInfo describes the share of the topic that a member serves. On a plain topic only isOnlyMember is set.
type memberPlacementInfo struct {
	isOnlyMember                 bool   // the Consumer has no other member, so this one drains and stops the inbox
	placementPartitionBase       uint16 // the global number of local partition 0
	consumerID                   uint64
	startAtOldest                bool // the first SUB starts at the oldest message, whatever ConsumerOptions.Start says
	isForeignDeadLetterPlacement bool // the result of Client.isForeignDeadLetterPlacement
	// settingsMayBeStale says that the group may have changed since the member's settings were right. They were read
	// from another share, or the Consumer is already running.
	settingsMayBeStale bool
}

func newMember(c *Client, t Topic, group string, opts *ConsumerOptions, slots *messageSlots, inbox *inbox) *member {
	log := c.cfg.Logger.With("topic", t.Name, "group", group)
	mb := &member{
		client: c, log: log, opts: *opts, topic: t, consumerGroup: group, slots: slots,
		joined: make(chan struct{}), partitionsByID: map[uint16]*assignedPartition{},
		handovers:  handoverTracker{log: log},
		leaseTerms: leaseTerms{maxProcessingTicks: uint64(opts.MaxProcessing / time.Second)},
		dispatcher: dispatcher{inbox: inbox, lanesPerPartition: opts.laneCount(), keyHashSeed: maphash.MakeSeed()},
		callbacks: callbackQueue{
			acceptsCallbacks: opts.OnAssign != nil || opts.OnRevoke != nil, done: make(chan struct{}),
		},
	}
	mb.acks = ackStream{log: log, outbox: &mb.sub.outbox, topicID: t.ID, lostAcks: lostAcks{}}
	mb.sub.acks, mb.changed.L, mb.callbacks.changed.L = &mb.acks, &mb.mu, &mb.mu
	mb.gateway = newGatewayState(mb)
	mb.resumption = leaseResumption{acks: &mb.acks, credit: &mb.credit, send: mb.sendAck, endDelivery: mb.endDelivery}
	mb.leaseTerms.setLength(opts.Lease)
	mb.markJoined = sync.OnceFunc(func() { close(mb.joined) })
	mb.handlersCtx, mb.cancelHandlersCtx = context.WithCancel(context.Background())
	return mb
}

// open starts the session and waits until the broker has accepted the member. reads comes from lookUpForConsumer.
func (mb *member) open(ctx context.Context, reads *readNodeSelector) (err error) {
	mb.leaderlessMode = newLeaderlessMode(mb, reads)
	mb.sub.outbox.Init(&mb.mu, mb.credit.fillOutbox)
	mb.credit.init(&mb.mu, &mb.sub, &mb.opts)
	mb.credit.gateway, mb.credit.resumption = mb.gateway, &mb.resumption
	mb.cancel, mb.done, err = mb.client.link.StartSession(mb)
	if err != nil {
		return err
	}
	go mb.callbacks.run(&mb.opts, func(part *assignedPartition) {
		mb.tryConfirmRevoke(part)
		for _, l := range part.lanes {
			mb.dispatcher.offerLaneIfReady(l)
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
		return link.WithLastError(ctx.Err(), mb.lastConnectErr)
	}
}

// switchInbox makes the member offer its lanes to another inbox, including those that it has offered already.
func (mb *member) switchInbox(to *inbox) {
	mb.mu.Lock()
	defer mb.mu.Unlock()
	mb.dispatcher.inbox.moveLanes(to)
	mb.dispatcher.inbox = to
}

// memberStatus is a snapshot of a member.
type memberStatus struct {
	inSharedGroup, isLeaderless, connected bool
	stats                                  ConsumerStats
	err                                    error // why the session ended; nil if it is running or was closed
}

func (mb *member) status() memberStatus {
	mb.mu.Lock()
	defer mb.mu.Unlock()
	return memberStatus{
		mb.dispatcher.isSharedGroup, mb.leaderlessMode.isActive(), mb.sub.connected, mb.handovers.stats, mb.err,
	}
}

// ownedPartitionIDs returns the global numbers of the member's partitions, in order.
func (mb *member) ownedPartitionIDs() (ids []uint16) {
	mb.mu.Lock()
	defer mb.mu.Unlock()
	if mb.dispatcher.isSharedGroup && mb.sub.memberID != 0 {
		for id := range mb.partitionCount.applyTo(mb.topic).Partitions {
			ids = append(ids, mb.placementInfo.placementPartitionBase+id)
		}
		return ids
	}
	for id, part := range mb.partitionsByID {
		if part.owned && part.pendingRevoke == nil {
			ids = append(ids, mb.placementInfo.placementPartitionBase+id)
		}
	}
	slices.Sort(ids)
	return ids
}
