package client

import (
	"context"
	"fmt"
	"maps"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// leaveTimeout bounds each step of leaving the group, and hastyLeaveTimeout does once the context of Close has ended.
const (
	leaveTimeout      = 2 * time.Second
	hastyLeaveTimeout = 500 * time.Millisecond
)

// leaveContext returns the context for one step of leaving the group. hasty reports that ctx has already ended.
func leaveContext(ctx context.Context) (bounded context.Context, cancel context.CancelFunc, hasty bool) {
	timeout := leaveTimeout
	if hasty = ctx.Err() != nil; hasty {
		ctx, timeout = context.WithoutCancel(ctx), hastyLeaveTimeout
	}
	bounded, cancel = context.WithTimeout(ctx, timeout)
	return bounded, cancel, hasty
}

// beginClose keeps handlers from starting on further messages of the member.
func (mb *member) beginClose() {
	mb.mu.Lock()
	defer mb.mu.Unlock()
	mb.stopLocked()
}

func (mb *member) stopLocked() {
	mb.closing = true
	mb.stop.Store(true)
	mb.changed.Broadcast()
}

// finishClose leaves the group and ends the session. err is the result of waiting for the handlers, and early says that
// ctx was done before Close was called.
func (mb *member) finishClose(ctx context.Context, early bool, err error) error {
	if err == nil {
		mb.callRevokes(ctx) // before others can have the partitions
	}
	bounded, cancel, hasty := leaveContext(ctx)
	if hasty {
		mb.failRunning()
		mb.abandon()
	}
	mb.awaitAcks(bounded)
	if err == nil {
		mb.checkLost(bounded)
		mb.awaitAcks(bounded) // those sent meanwhile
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
	case <-mb.callsDone:
	case <-ctx.Done():
		select { // after Close the application may release what OnRevoke uses
		case <-mb.callsDone:
		case <-time.After(hastyLeaveTimeout):
			revoking = true
		}
	}
	switch {
	case err != nil && early:
		return fmt.Errorf("close consumer of %q in group %q: the context was already done, so Close did not wait for "+
			"handlers: pass a live context, such as context.WithoutCancel(ctx): %w", mb.topic.Name, mb.group, err)
	case err != nil:
		return fmt.Errorf("close consumer of %q in group %q: a handler is still running: %w",
			mb.topic.Name, mb.group, err)
	case revoking:
		return fmt.Errorf("close consumer of %q in group %q: OnAssign or OnRevoke is still running: %w",
			mb.topic.Name, mb.group, ctx.Err())
	case unsure != nil:
		return fmt.Errorf("close consumer of %q in group %q: %w", mb.topic.Name, mb.group, unsure)
	}
	return nil
}

// failRunning NACKs the messages of running handlers. LEAVE would return them without using up an attempt, so a message
// that no handler ever finishes would circulate forever.
func (mb *member) failRunning() {
	mb.mu.Lock()
	defer mb.mu.Unlock()
	for _, part := range mb.parts {
		for i := range part.lanes {
			mb.failStarted(part.lanes[i].at.Load())
			for _, m := range part.lanes[i].batch {
				mb.failStarted(m)
			}
		}
	}
}

// failStarted NACKs a message or a run, unless it is nil or has ended.
func (mb *member) failStarted(m *Message) {
	if m == nil || !m.Active() {
		return
	}
	for i := range m.count() {
		single := m.nth(i)
		single.ended.Store(true) // it is not among the unfinished messages, so a refusal must not remove it from them
		mb.sendAck(ackRequest{m: single, op: protocol.OpNack, reason: protocol.NackRetryLater})
	}
	mb.end(m, false)
}

// awaitAcks waits for the responses to the last ACKs.
func (mb *member) awaitAcks(ctx context.Context) {
	defer wakeAtEnd(ctx, &mb.changed)()
	mb.mu.Lock()
	defer mb.mu.Unlock()
	for mb.connected && mb.inflight.Len()+len(mb.acks.parts)+len(mb.retry) > 0 && ctx.Err() == nil {
		mb.changed.Wait()
	}
}

// checkLost forgets the lost ACKs that the broker did commit: a broken connection may have lost only the responses. It
// asks for the group's ack floors, if there are lost ACKs and the member is connected again.
func (mb *member) checkLost(ctx context.Context) {
	mb.mu.Lock()
	idle := !mb.connected || len(mb.lost) == 0 || mb.opts.Broadcast
	mb.mu.Unlock()
	if idle {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, leaveTimeout/4) // leave time for LEAVE
	defer cancel()
	moves, err := mb.client.ResetGroup(ctx, mb.topic.Name, mb.group, Earliest(), ResetOptions{DryRun: true})
	if err != nil {
		return
	}
	mb.mu.Lock()
	defer mb.mu.Unlock()
	for _, m := range moves {
		maps.DeleteFunc(mb.lost, func(a lostAck, _ struct{}) bool {
			return a.partition == m.Partition && a.sequence <= m.From
		})
	}
}

// leave sends LEAVE and returns the result of unconfirmed. If LEAVE fails, the broker times the member out.
func (mb *member) leave(ctx context.Context) error {
	defer wakeAtEnd(ctx, &mb.changed)()
	mb.mu.Lock()
	defer mb.mu.Unlock()
	for mb.id != 0 && !mb.finished && ctx.Err() == nil {
		if mb.connected && !mb.leaveSent { // again on the next connection, if this one breaks before the response
			mb.heartbeat(protocol.MemberLeave)
			mb.leaveSent = true
		}
		mb.changed.Wait()
	}
	return mb.unconfirmed()
}

// unconfirmed reports how many ACKs may not be committed, and why. It is nil if the member has ended by itself.
func (mb *member) unconfirmed() error {
	mb.flushAcks()
	n, cause := len(mb.lost), ErrConnectionLost
	if mb.inflight.Len() > 0 {
		cause = fmt.Errorf("timed out waiting for a response: %w", context.DeadlineExceeded)
	}
	count := func(a *ackRequest) {
		if a.final() {
			n += mb.notLost(a.m)
		}
		if a.refusal != nil {
			cause = a.refusal
		}
	}
	for i := range mb.inflight.Len() {
		count(mb.inflight.At(i))
	}
	for i := range mb.retry {
		count(&mb.retry[i])
	}
	if n == 0 || mb.err != nil {
		return nil
	}
	return fmt.Errorf("the broker has not confirmed %d ACKs, whose messages may be delivered again: %w", n, cause)
}
