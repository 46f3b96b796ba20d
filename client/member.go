package client

import (
	"context"
	"hash/maphash"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/internal/container"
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
	client *Client // of the member's replica group
	log    *slog.Logger
	opts   ConsumerOptions
	topic  Topic
	group  string
	share  consumerShare
	slots  *slots
	seat   *seat // nil unless the group is shared

	detachment *detachment // nil without ContinueWithoutLeader
	prefetch   *prefetcher // nil until the leader refers a backlog to a follower; the session sets it under mu

	cancel    context.CancelFunc
	done      chan struct{} // closed when the session has ended
	joined    chan struct{} // closed by the first successful SUB, or at the end
	joinOnce  sync.Once
	conn      *link.Conn   // owned by the session's goroutine
	binding   topicBinding // likewise
	grown     partitionCount
	abandoned context.Context // ends when the results of handlers no longer count
	abandon   context.CancelFunc
	stop      atomic.Bool // equals closing

	mu       sync.Mutex // guards everything below
	changed  sync.Cond  // Close waits on it for responses and connections
	inbox    *inbox
	err      error // why the session ended
	lastErr  error // the most informative failure to connect
	closing  bool
	finished bool // the session has ended
	stats    ConsumerStats

	// The connection.
	connected     bool
	leaveSent     bool // nothing may follow LEAVE on this connection
	suspended     bool // LEAVE was sent because a handler hangs
	pulling       bool // a PULL is in flight
	out           link.Outbox
	credit        creditAccount
	heartbeats    int    // in flight
	tick          uint64 // seconds connected
	undeliverable string // the broker's last report of messages that it cannot deliver

	// ACKs and NACKs.
	acks     ackGatherer
	inflight container.Deque[ackRequest] // in the order sent
	retry    []ackRequest                // refused temporarily; sent again at the next tick
	retrying int                         // refused temporarily and not yet settled
	lost     map[lostAck]struct{}        // ACKs that were lost with a connection, or missed it, and were not repeated

	// The membership.
	subID           uint16
	id              uint64 // 0 while it is not in the group
	membershipEpoch uint32
	assignmentEpoch uint32
	shared          bool // see Consumer.Shared
	parts           map[uint16]*assigned
	recent          *assigned // the last one looked up
	lanes           int       // per partition
	seed            maphash.Seed
	renewals        renewalQueue
	leaseTerms
	fetchingHandover, fetchingFloors bool // fetchHandover and fetchFloors are running

	// OnAssign and OnRevoke.
	calls        container.Deque[callback]
	callsDue     int           // calls, plus the one that is running
	callsChanged sync.Cond     // runCallbacks waits on it for calls, and Close for their end
	callsDone    chan struct{} // closed when runCallbacks returns

	// The unused rest of the current allocation blocks.
	msgs       []Message
	properties []rawProperties
	bytes      blockCopier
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
	mb := &member{
		client: c, log: c.cfg.Logger, opts: *opts, topic: t, group: group, slots: slots, inbox: inbox,
		joined: make(chan struct{}), callsDone: make(chan struct{}), lost: map[lostAck]struct{}{},
		parts: map[uint16]*assigned{}, lanes: opts.lanes(), seed: maphash.MakeSeed(),
	}
	mb.assumeLease(opts.Lease)
	mb.renewals.mb = mb
	mb.changed.L, mb.callsChanged.L = &mb.mu, &mb.mu
	mb.abandoned, mb.abandon = context.WithCancel(context.Background())
	return mb
}

// open starts the session and waits until the broker has accepted the member. reads comes from lookUpForConsumer.
func (mb *member) open(ctx context.Context, reads *readRoute) (err error) {
	mb.detachment = newDetachment(mb, reads)
	mb.out.Init(&mb.mu, mb.fill)
	mb.credit.init(mb)
	if mb.cancel, mb.done, err = mb.client.link.Start(mb); err != nil {
		return err
	}
	go mb.runCallbacks()
	select {
	case <-mb.joined:
		if err = mb.endErr(); err == nil && mb.client.ctx.Err() != nil {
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
	mb.inbox.moveLanes(to)
	mb.inbox = to
}

// endErr returns why the session ended, or nil if it is running or was closed.
func (mb *member) endErr() error {
	mb.mu.Lock()
	defer mb.mu.Unlock()
	return mb.err
}

// memberStatus is a snapshot of a member.
type memberStatus struct {
	shared, detached, connected bool
	stats                       ConsumerStats
}

func (mb *member) status() memberStatus {
	mb.mu.Lock()
	defer mb.mu.Unlock()
	return memberStatus{mb.shared, mb.detachment.active(), mb.connected, mb.stats}
}

// partitions returns the global numbers of the member's partitions, in order.
func (mb *member) partitions() (ids []uint16) {
	mb.mu.Lock()
	defer mb.mu.Unlock()
	if mb.shared && mb.id != 0 {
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
