package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/mortarmq/mortarmq/protocol"
)

// Consumer reads one topic as a member of a consumer group. Get its messages with Run, RunBatch, Messages or
// Receive.
//
// The broker assigns partitions to the members. The messages of a partition arrive in order, unless the group is
// Shared. The Consumer has its own connection, and handles assignments, heartbeats, flow control, leases and
// reconnecting in the background.
//
// On a spread topic the Consumer joins the consumer group in every replica group, with a connection and a credit window
// for each, and partition numbers are global. The handlers take messages from the replica groups in turn. A replica
// group that is down does not delay the others, and the Consumer joins it when it is back (see Unreachable). The
// Consumer also joins in the replica groups that are added to the topic later.
type Consumer struct {
	opts             ConsumerOptions
	members          sessionSet[member]
	inbox            *inbox
	slots            *messageSlots
	startChannelOnce sync.Once // starts the worker of Messages

	handlersCtx       context.Context // cancelled once the results of handlers are ignored
	cancelHandlersCtx context.CancelFunc
}

// NewConsumer joins a consumer group, creating it if necessary, and returns when the broker has accepted the member.
// The error is ErrUnknownTopic if the topic does not exist, and ErrGroupMemberLimit if the group is full.
//
// On a spread topic it returns once all replica groups have accepted the member, or after 2 s if at least one has. If
// it creates the group with StartLatest, all replica groups must respond.
func (c *Client) NewConsumer(ctx context.Context, topic, group string, opts ConsumerOptions) (*Consumer, error) {
	widens := opts.CreditCount == 0
	if err := opts.setDefaults(); err != nil {
		return nil, fmt.Errorf("consumer for %q: %w", topic, err)
	}
	if err := protocol.ValidateGroup([]byte(group)); err != nil {
		return nil, fmt.Errorf("consumer for %q: %w", topic, err)
	}
	var t Topic
	var reads *readNodeSelector
	route, err := c.runPlainOrGetReadRoute(ctx, topic, func(ctx context.Context) (err error) {
		t, reads, err = c.lookUpForConsumer(ctx, topic, &opts)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("consumer: %w", err)
	}
	k := &Consumer{opts: opts, inbox: newInbox(), slots: newMessageSlots(opts.SharedCreditCount)}
	k.inbox.mayWidenCreditWindow = widens
	k.handlersCtx, k.cancelHandlersCtx = context.WithCancel(context.Background())
	if route != nil {
		err = k.openSpread(ctx, c, route, group)
	} else {
		mb := newMember(c, t, group, &opts, k.slots, k.inbox)
		mb.placementInfo.isOnlyMember, k.members = true, newSingleSessionSet(t, &mb.partitionCount, mb)
		context.AfterFunc(mb.handlersCtx, k.cancelHandlersCtx)
		err = mb.open(ctx, reads)
	}
	switch {
	case errors.Is(err, ErrClosed):
		return nil, ErrClosed
	case err != nil:
		return nil, fmt.Errorf("consumer for %q in group %q: %w", topic, group, err)
	}
	return k, nil
}

// Topic describes the consumer's topic.
func (k *Consumer) Topic() Topic { return k.members.topic() }

// Partitions returns the partitions currently assigned to the consumer, in order. In a shared group it has them all.
func (k *Consumer) Partitions() []uint16 {
	var ids []uint16
	for _, mb := range k.members.sessions() {
		ids = append(ids, mb.ownedPartitionIDs()...)
	}
	return ids
}

// Err returns why the consumer ended by itself: the topic or the group was deleted (ErrUnknownTopic, ErrUnknownGroup),
// or the broker no longer accepts this client. It is nil while the consumer runs, and after Close.
func (k *Consumer) Err() error {
	k.inbox.mu.Lock()
	defer k.inbox.mu.Unlock()
	return k.inbox.err
}

// Shared reports whether the consumer group is a shared group, that is, a work queue (GroupOptions.Shared). Its members
// take single messages from all partitions, so there is no order and ConsumerOptions.ParallelKeys has no effect.
// OnAssign is called before the first message of each partition, and OnRevoke when the membership ends; neither implies
// exclusive ownership.
func (k *Consumer) Shared() bool {
	return slices.ContainsFunc(k.members.sessions(), func(mb *member) bool { return mb.status().inSharedGroup })
}

// Detached reports whether the consumer is reading without a leader; see ConsumerOptions.ContinueWithoutLeader.
func (k *Consumer) Detached() bool {
	return slices.ContainsFunc(k.members.sessions(), func(mb *member) bool { return mb.status().isLeaderless })
}

// Unreachable returns the sorted names of the replica groups of a spread topic to which the consumer has no connection.
// It keeps trying them, and receives from the others meanwhile. For a plain topic the result is nil.
func (k *Consumer) Unreachable() []string {
	return k.members.unreachableReplicaGroups(func(mb *member) bool {
		s := mb.status()
		return !s.connected && !s.isLeaderless
	})
}

// ConsumerStats are counters over the life of a Consumer.
type ConsumerStats struct {
	// HandoverTimeouts counts partitions that still had unfinished messages when the time for their handover ran out.
	HandoverTimeouts uint64
	// HandlersCancelled counts running handlers whose context was cancelled with ErrPartitionRevoked.
	HandlersCancelled uint64
}

// Stats returns the consumer's counters.
func (k *Consumer) Stats() ConsumerStats {
	var sum ConsumerStats
	for _, mb := range k.members.sessions() {
		stats := mb.status().stats
		sum.HandoverTimeouts += stats.HandoverTimeouts
		sum.HandlersCancelled += stats.HandlersCancelled
	}
	return sum
}

// Limit sets the most unfinished messages that the consumer may have in a shared group, until the next call. It cannot
// raise that number above ConsumerOptions.SharedCreditCount. Limit(0) drains a worker: running handlers continue and
// their leases are renewed, while new messages go to other members. A message that is already in transit may still
// arrive; see Message.Release. In other groups Limit has no effect.
func (k *Consumer) Limit(n int) {
	k.slots.updateAndNotify(nil, func() { k.slots.applicationLimit = max(n, 0) })
}

// Close stops delivering messages, waits for the handlers of Run, sends the last ACKs and leaves the group. The
// consumer's partitions move to other members at once, and messages that were not started are delivered there without
// using up an attempt.
//
// ctx limits the wait; the connection is closed in any case. Handlers that are still running when ctx ends count as
// failed, and their messages are redelivered whatever they return. Close still leaves the group, which takes up to two
// more seconds. If Run was stopped by its context, give Close a live one, such as context.WithoutCancel(ctx).
//
// Close also returns an error if the broker has not confirmed all ACKs, because the connection was lost or the broker
// could not commit them for 2 s. Those messages may be redelivered.
//
// Do not call Close from a handler, OnAssign or OnRevoke: it waits for them.
func (k *Consumer) Close(ctx context.Context) error {
	early := ctx.Err() != nil
	k.slots.updateAndNotify(nil, func() { k.slots.closed = true })
	k.inbox.stop(nil)
	members := k.members.stop()
	for _, mb := range members {
		mb.beginClose()
	}
	running := k.inbox.awaitWorkers(ctx)
	if running != nil {
		for _, mb := range members {
			// NACK on every member before any of them leaves. The first member that leaves cancels the handlers of all
			// members.
			mb.nackRunningMessages()
		}
	}
	problems := make([]error, len(members))
	var leaving sync.WaitGroup
	// Members leave concurrently, so that an unreachable replica group does not delay the rebalance in the others.
	for i, mb := range members {
		leaving.Go(func() { problems[i] = mb.finishClose(ctx, early, running) })
	}
	leaving.Wait()
	k.cancelHandlersCtx()
	if running != nil && len(problems) > 0 { // every member reports the same error
		return problems[0]
	}
	return k.members.joinErrors(problems)
}
