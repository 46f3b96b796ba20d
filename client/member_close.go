package client

import (
	"context"
	"fmt"
	"maps"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// leaveTimeout bounds each step of leaving the group. shortLeaveTimeout replaces it once the context of Close has
// ended.
const (
	leaveTimeout      = 2 * time.Second
	shortLeaveTimeout = 500 * time.Millisecond
)

// leaveContext returns the context for one step of leaving the group. The result hasty says that ctx has already ended.
func leaveContext(ctx context.Context) (bounded context.Context, cancel context.CancelFunc, hasty bool) {
	timeout := leaveTimeout
	if hasty = ctx.Err() != nil; hasty {
		ctx, timeout = context.WithoutCancel(ctx), shortLeaveTimeout
	}
	bounded, cancel = context.WithTimeout(ctx, timeout)
	return bounded, cancel, hasty
}

// beginClose keeps handlers from starting on further messages of the member.
func (mb *member) beginClose() {
	mb.mu.Lock()
	defer mb.mu.Unlock()
	mb.markClosingLocked()
}

func (mb *member) markClosingLocked() {
	mb.sub.closing, mb.callbacks.acceptsCallbacks = true, false
	mb.stopping.Store(true)
	mb.changed.Broadcast()
}

// finishClose leaves the group and ends the session. err is the result of waiting for the handlers, and the argument
// early says that ctx was done before Close was called.
func (mb *member) finishClose(ctx context.Context, early bool, err error) error {
	if err == nil {
		mb.mu.Lock()
		mb.callbacks.queueRevokeAll(mb.partitionsByID, !mb.sub.connected) // before LEAVE gives the partitions away
		mb.callbacks.awaitIdle(ctx)
		mb.mu.Unlock()
	}
	bounded, cancel, hasty := leaveContext(ctx)
	if hasty {
		mb.nackRunningMessages()
		mb.cancelHandlersCtx()
	}
	mb.awaitAcks(bounded)
	if err == nil {
		mb.pruneLostAcks(bounded)
		mb.awaitAcks(bounded) // for the ACKs that were sent meanwhile
	}
	cancel()
	// LEAVE gets its own timeout, because the broker accepts it even when it cannot commit ACKs.
	bounded, cancel, _ = leaveContext(ctx)
	unsure := mb.leave(bounded)
	cancel()
	mb.cancel()
	<-mb.done
	revoking := false
	select {
	case <-mb.callbacks.done:
	case <-ctx.Done():
		// Wait a little longer, because after Close the application may free resources that OnRevoke uses.
		select {
		case <-mb.callbacks.done:
		case <-time.After(shortLeaveTimeout):
			revoking = true
		}
	}
	switch {
	case err != nil && early:
		err = fmt.Errorf("the context was already done, so Close did not wait for handlers: "+
			"pass a live context, such as context.WithoutCancel(ctx): %w", err)
	case err != nil:
		err = fmt.Errorf("a handler is still running: %w", err)
	case revoking:
		err = fmt.Errorf("OnAssign or OnRevoke is still running: %w", ctx.Err())
	case unsure != nil:
		err = unsure
	default:
		return nil
	}
	return fmt.Errorf("close consumer of %q in group %q: %w", mb.topic.Name, mb.consumerGroup, err)
}

// nackRunningMessages NACKs the messages of running handlers. LEAVE would return them without using up an attempt, so a
// message that no handler ever finishes would circulate forever.
func (mb *member) nackRunningMessages() {
	mb.mu.Lock()
	defer mb.mu.Unlock()
	for _, part := range mb.partitionsByID {
		for i := range part.lanes {
			mb.nackIfActive(part.lanes[i].runningMessage.Load())
			for _, m := range part.lanes[i].runningBatch {
				mb.nackIfActive(m)
			}
		}
	}
}

// nackIfActive NACKs every message that m stands for, unless m is nil or its delivery has ended.
func (mb *member) nackIfActive(m *Message) {
	if m == nil || !m.Active() {
		return
	}
	for i := range m.count() {
		single := m.copyDelivery(i, new(Message))
		// The copy is not in the list of unfinished messages. Marking it as ended keeps a refusal from removing it from
		// that list.
		single.ended.Store(true)
		mb.sendAck(ackRequest{msg: single, op: protocol.OpNack, reason: protocol.NackRetryLater})
	}
	mb.endDelivery(m)
}

// awaitAcks waits for the responses to the last ACKs.
func (mb *member) awaitAcks(ctx context.Context) {
	defer wakeOnCancel(ctx, &mb.changed)()
	mb.mu.Lock()
	defer mb.mu.Unlock()
	mb.acks.sendBuffered()
	for mb.sub.connected && mb.acks.hasPending() && ctx.Err() == nil {
		mb.changed.Wait()
	}
}

// pruneLostAcks forgets the lost ACKs that the broker did commit, since a broken connection may have lost only the
// responses. It finds them by asking for the group's ack floors. It does nothing while the member is disconnected.
func (mb *member) pruneLostAcks(ctx context.Context) {
	mb.mu.Lock()
	idle := !mb.sub.connected || len(mb.acks.lostAcks) == 0 || mb.opts.Broadcast
	mb.mu.Unlock()
	if idle {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, leaveTimeout/4) // leave time for LEAVE
	defer cancel()
	moves, err := mb.client.ResetGroup(ctx, mb.topic.Name, mb.consumerGroup, Earliest(), ResetOptions{DryRun: true})
	if err != nil {
		return
	}
	mb.mu.Lock()
	defer mb.mu.Unlock()
	for _, m := range moves {
		maps.DeleteFunc(mb.acks.lostAcks, func(a lostAck, _ struct{}) bool {
			return a.partition == m.Partition && a.sequence <= m.From
		})
	}
}

// leave sends LEAVE and reports unconfirmed ACKs. If LEAVE fails, the broker times the member out.
func (mb *member) leave(ctx context.Context) error {
	defer wakeOnCancel(ctx, &mb.changed)()
	mb.mu.Lock()
	defer mb.mu.Unlock()
	for mb.sub.memberID != 0 && !mb.sessionEnded && ctx.Err() == nil {
		if mb.sub.connected && !mb.sub.leaveSent { // LEAVE is sent again if the connection breaks before the response
			mb.sub.sendLeave()
		}
		mb.changed.Wait()
	}
	if mb.err != nil { // the session had already failed
		return nil
	}
	return mb.acks.unconfirmedError()
}
