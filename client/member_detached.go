package client

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/internal/leaderless"
	"github.com/mortarmq/mortarmq/protocol"
)

// errAckWithoutLeader is the response to an ACK or NACK while there is no leader.
var errAckWithoutLeader = &Error{Code: protocol.CodeReadOnlyDegraded, RequestOp: protocol.OpAck,
	Message: "the consumer is reading without a leader, so nothing is recorded; the message will be delivered again"}

// leaderlessPollInterval is how often an idle member without a leader looks for delayed messages that have become due.
const leaderlessPollInterval = 100 * time.Millisecond

// leaderlessMode is the state of ConsumerOptions.ContinueWithoutLeader. In this mode, a member reads from an isolated
// node, which is one that has no contact with a leader. The member enters the mode when such a node tells it the
// group's position. It stays in the mode, even across lost connections, until it finds a leader. The methods that the
// member calls accept a nil receiver.
type leaderlessMode struct {
	member            *member
	nodeSelector      *readNodeSelector
	checkingIsolation atomic.Bool   // see onRefusal
	capacityFreed     chan struct{} // signals that a delivery has ended

	// backlog is nil unless the member is reading without a leader. Only the session's goroutine uses it, and sets it
	// under the lock.
	backlog *leaderless.Backlog
	// unfinishedCount and unfinishedBytes measure the unfinished messages. The member's lock guards them.
	unfinishedCount, unfinishedBytes int
}

// lookUpForConsumer finds a new member's topic. The node selector is nil unless the member may continue without a
// leader.
func (c *Client) lookUpForConsumer(
	ctx context.Context, topic string, opts *ConsumerOptions,
) (Topic, *readNodeSelector, error) {
	if !opts.ContinueWithoutLeader {
		t, err := c.lookUpLocal(ctx, topic)
		return t, nil, err
	}
	route := &readNodeSelector{client: c, topic: topic, nonLeaderMustBeIsolated: true}
	t, err := route.lookUpTopic(ctx)
	return t, route, err
}

// newLeaderlessMode returns nil if route is nil.
func newLeaderlessMode(mb *member, route *readNodeSelector) *leaderlessMode {
	if route == nil {
		return nil
	}
	return &leaderlessMode{member: mb, nodeSelector: route, capacityFreed: make(chan struct{}, 1)}
}

func (d *leaderlessMode) isActive() bool { return d != nil && d.backlog != nil }

// serve reads from l's node until the connection ends, if that node is isolated. If the node is the leader, serve ends
// the leaderless mode and returns a nil error, and the caller then subscribes as usual.
func (d *leaderlessMode) serve(ctx context.Context, l *link.Conn) (progress bool, err error) {
	if d == nil {
		return false, nil
	}
	mb, at := d.member, &readConn{Conn: l}
	if l.BrokerInfo.Features.Has(protocol.FeatureFollowerReads) {
		at, err = d.nodeSelector.tryNode(l)
	} else if d.isActive() {
		err = l.CheckLeader()
	}
	switch {
	case err != nil:
		return false, err
	case at.role == protocol.NodeLeading:
		d.exit()
		return false, nil
	case !at.hasSameTopic(&mb.topic, &mb.binding):
		return false, fmt.Errorf("%s has another topic named %q, and no leader is reachable to tell which is current",
			l.Addr, mb.topic.Name)
	}
	mb.binding = at.binding
	if !d.isActive() {
		if err := d.enter(at); err != nil {
			return false, err
		}
	}
	mb.markJoined()
	l.MarkReady()
	ctx, stop := mb.client.reconnectWhenLeaderFound(ctx, at)
	defer stop(nil)
	ping := func() { _, _ = l.Write(protocol.AppendPing(nil)) } // a failed write shows up in the next fetch
	defer newTicker(mb.client.cfg.Keepalive, ping).stop()
	err = d.fetchAndDeliver(ctx, at)
	return true, cmp.Or(context.Cause(ctx), err)
}

// enter gets the group's position from an isolated node, and starts the leaderless mode. A member that had joined the
// group keeps its partitions. A member that had not joined takes all partitions.
func (d *leaderlessMode) enter(at *readConn) error {
	mb := d.member
	m := mb.buildSubRequest(nil)
	if m == nil {
		return errLeftGroup
	}
	m.Flags &^= protocol.SubFlagHosted | protocol.SubFlagResume
	m.Flags |= protocol.SubFlagFollower
	payload, err := at.RoundTrip(protocol.OpSub, m.AppendFrame(nil))
	var result protocol.UnsettledResult
	if err == nil {
		err = result.Decode(payload)
	}
	if err != nil {
		return fmt.Errorf("continue without a leader: %w", err)
	}
	mb.log.Warn("the cluster has no leader; continuing from one node without exclusive ownership or acknowledgements",
		"node", at.Addr)
	mb.mu.Lock()
	defer mb.mu.Unlock()
	for id := range max(mb.partitionCount.applyTo(mb.topic).Partitions, at.topic.Partitions) {
		if part := mb.ensurePartition(id); mb.sub.memberID == 0 {
			part.owned = true
			mb.callbacks.queueAssign(part)
		}
	}
	unowned := func(r protocol.UnsettledRange) bool { return !mb.ensurePartition(r.Partition).owned }
	d.backlog = leaderless.New(slices.DeleteFunc(result.Ranges, unowned))
	mb.acks.isLeaderless, mb.sub.leaveSent = true, false
	return nil
}

// exit ends the leaderless mode and its deliveries. The leader redelivers every message for which it has no ACK.
func (d *leaderlessMode) exit() {
	if !d.isActive() {
		return
	}
	mb := d.member
	mb.onConnectionEnded(func() bool { return false })
	mb.mu.Lock()
	defer mb.mu.Unlock()
	d.backlog = nil
	if mb.sub.memberID == 0 {
		mb.dropMembership()
		mb.cancelOrphanedHandlers()
	}
}

// fetchAndDeliver fetches and delivers until ctx ends or the connection fails.
func (d *leaderlessMode) fetchAndDeliver(ctx context.Context, at *readConn) error {
	var skew time.Duration // the node's clock minus ours
	for ctx.Err() == nil {
		r, ok := d.backlog.Next(uint64(time.Now().Add(skew).UnixMilli()))
		if !ok {
			_ = ctxtime.Sleep(ctx, leaderlessPollInterval)
			continue
		}
		// Request about 1 KiB for each message from r.First to r.Last. These ranges are often short, and anything that
		// is fetched beyond r.Last is wasted.
		f, err := at.fetch(r.Partition, r.First, int(min(r.Last-r.First+1, maxFetchBytes>>10)<<10))
		if err != nil {
			return err
		}
		skew = time.Until(time.UnixMilli(int64(f.NowMs)))
		for due := d.backlog.Take(&f.FetchResult, f.messages); len(due) > 0; {
			if due, err = d.deliver(r.Partition, due); err != nil || len(due) == 0 {
				break
			}
			select {
			case <-d.capacityFreed:
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		if err != nil {
			return err
		}
	}
	return ctx.Err()
}

// deliver hands out as many messages as the credit window allows, and returns the rest.
func (d *leaderlessMode) deliver(partition uint16, messages []batch.Stored) (rest []batch.Stored, err error) {
	mb := d.member
	mb.mu.Lock()
	defer mb.mu.Unlock()
	for len(messages) > 0 && !mb.sub.closing && d.unfinishedCount < mb.opts.CreditCount &&
		d.unfinishedBytes < mb.opts.CreditBytes {
		m := &messages[0]
		messages = messages[1:]
		if _, finished := mb.acks.lostAcks[lostAck{partition, m.Sequence}]; finished {
			continue
		}
		if only := m.Headers.Get(batch.GroupHeader); m.Redriven && len(only) > 0 && string(only) != mb.consumerGroup {
			continue
		}
		d.unfinishedCount, d.unfinishedBytes = d.unfinishedCount+1, d.unfinishedBytes+m.Size
		mb.credit.resetToFullWindow() // without a leader, no broker grants credit
		next := delivery{partition: partition, attempt: 1, ownershipEpoch: mb.ensurePartition(partition).ownershipEpoch}
		if err := mb.deliver(&next, m); err != nil {
			return nil, err
		}
	}
	return messages, nil
}

// onDeliveryEnded frees a message's part of the window. It needs the member's lock.
func (d *leaderlessMode) onDeliveryEnded(m *Message) {
	if !d.isActive() {
		return
	}
	d.unfinishedCount, d.unfinishedBytes = d.unfinishedCount-1, d.unfinishedBytes-int(m.creditBytes)
	select {
	case d.capacityFreed <- struct{}{}:
	default:
	}
}

// interceptAck fails an ACK or NACK locally while the member is reading without a leader, and reports whether it did.
// It needs the member's lock.
func (d *leaderlessMode) interceptAck(a *ackRequest) bool {
	if !d.isActive() {
		return false
	}
	if a.preventsRedelivery() {
		d.member.acks.lostAcks.add(a.msg, a.messageCount())
	}
	a.notifyWaiter(errAckWithoutLeader)
	return true
}

// onRefusal handles a refusal for lack of a quorum. It checks in the background whether the node is isolated, and
// closes the connection only if so. Closing it at once would make every short loss of the quorum use up an attempt of
// the messages in flight.
func (d *leaderlessMode) onRefusal(l *link.Conn, refusal *Error) {
	if d == nil || !link.IsNoQuorum(refusal.Code) || !l.BrokerInfo.Features.Has(protocol.FeatureFollowerReads) ||
		d.checkingIsolation.Swap(true) {
		return
	}
	c := d.member.client
	c.link.Go(func() {
		defer d.checkingIsolation.Store(false)
		if at, err := c.openReadConn(c.ctx, l.Addr, d.member.topic.Name); err == nil {
			at.Close()
			if at.role == protocol.NodeIsolated {
				l.Abort(refusal)
			}
		}
		_ = ctxtime.Sleep(c.ctx, link.MinLeaderScanInterval/2)
	})
}
