package client

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

// Serve implements link.Session. It joins or rejoins the group, then handles frames until the connection ends.
func (mb *member) Serve(ctx context.Context, l *link.Conn) (progress bool, err error) {
	if progress, err := mb.leaderlessMode.serve(ctx, l); err != nil {
		return progress, err
	}
	if err := mb.partitionCount.bindTopic(mb.client, l, mb.topic, &mb.binding); err != nil {
		return false, err
	}
	if err := mb.subscribe(ctx, l); err != nil {
		if errors.Is(err, errLeftGroup) {
			<-ctx.Done() // Close cancels ctx
		}
		return false, err
	}
	mb.markJoined()
	l.MarkReady()
	mb.conn = l // only read by this goroutine
	written := mb.sub.outbox.StartWriter(l)
	ticker := newTicker(mb.client.cfg.TickInterval, func() {
		if mb.onTick() {
			mb.client.link.ScanIfOverdue(l)
		}
		if query := mb.partitionCount.pollRequestIfDue(mb.topic.ID, &mb.binding); query != nil {
			mb.mu.Lock()
			mb.sub.send(func(dst []byte) []byte { return append(dst, query...) })
			mb.mu.Unlock()
		}
	})
	err = mb.readFrames(ctx, l)
	ticker.stop()
	l.Close()
	mb.stopPrefetching()
	mb.onConnectionEnded(func() bool { return mb.shouldResume(l, err) })
	<-written
	if errors.Is(err, link.ErrReconnect) {
		mb.abandonMembership()
		mb.awaitHandlers(ctx)
	}
	return true, err
}

// subscribe sends SUB and applies the response.
func (mb *member) subscribe(ctx context.Context, l *link.Conn) error {
	settings := mb.opts.GroupSettings
	for {
		m := mb.buildSubRequest(settings)
		if m == nil {
			return errLeftGroup
		}
		m.Flags |= protocol.SubFlagLeases
		if mb.opts.Proxy {
			m.Flags |= protocol.SubFlagProxy
		}
		if mb.gateway != nil && m.Flags&protocol.SubFlagShared == 0 {
			m.CreditCount, m.CreditBytes = 1, max(m.CreditBytes, largestMessageBytes) // see gatewayState.creditWindow
		}
		if mb.gateway != nil {
			m.Flags |= protocol.SubFlagPlain // so that the memory for a frame can be estimated from its length
		} else if l.BrokerInfo.Features.Has(protocol.FeatureFollowerReads) &&
			mb.client.options.readPreference != ReadLeader {
			m.Flags |= protocol.SubFlagRefs | protocol.SubFlagRefsSkipRedriven
		}
		if _, err := l.Write(m.AppendFrame(nil)); err != nil {
			return fmt.Errorf("subscribe: %w", err)
		}
		result, err := l.AwaitResponse(protocol.OpSub)
		if err != nil {
			if errors.Is(err, protocol.CodeSharedGroup) && mb.trySwitchToShared(ctx) {
				continue
			}
			if m.Flags&protocol.SubFlagRejoin != 0 && errors.Is(err, protocol.CodeUnknownMember) {
				if mb.opts.Broadcast {
					mb.log.Warn("broadcast group membership expired; restarting from ConsumerOptions.Start")
				}
				mb.abandonMembership() // the broker has already removed the member, so join as a new one
				continue
			}
			if m.Flags&protocol.SubFlagSettings != 0 && mb.acceptsCurrentSettings(err) {
				mb.log.Warn("the group's settings have changed; rejoining with its current settings",
					"refusal", err)
				settings = nil
				continue
			}
			return fmt.Errorf("subscribe: %w", err)
		}
		var r protocol.SubResult
		if err := r.Decode(result); err != nil {
			return err
		}
		mb.mu.Lock()
		defer mb.mu.Unlock()
		mb.sub.onJoined(&r)
		mb.credit.reset()
		if mb.gateway.controlsCreditWindow() {
			mb.credit.startDemandSizedWindow(int(m.CreditCount), int(m.CreditBytes))
		}
		mb.resumption.resumeLeases(mb.connectedTicks)
		mb.changed.Broadcast() // Close may wait for a connection
		if mb.opts.Broadcast && !mb.sub.closing {
			// Forget the lost ACKs. A broadcast member has no ack floor with which pruneLostAcks could confirm them, so
			// they would stay in the set forever.
			clear(mb.acks.lostAcks)
		}
		if mb.dispatcher.isSharedGroup {
			mb.credit.fitWindowToSlots() // a shared group sends nothing until it has a window
		}
		mb.credit.sendPullIfNeeded() // after a rejoin there is something to pull at once
		return nil
	}
}

// acceptsCurrentSettings reports whether a SUB that was refused for its settings is to be repeated without them. A
// first SUB with invalid settings never is, because it could create the group with the defaults.
func (mb *member) acceptsCurrentSettings(refusal error) bool {
	if !errors.Is(refusal, protocol.CodeGroupExistsMismatch) {
		return false
	}
	return mb.hasJoined() || (mb.placementInfo.settingsMayBeStale && !errors.Is(refusal, ErrInvalidGroupSettings))
}

// hasJoined reports whether a SUB of this member was accepted before.
func (mb *member) hasJoined() bool {
	select {
	case <-mb.joined:
		return true
	default:
		return false
	}
}

// errLeftGroup ends a connection on which a closing member would join the group only to leave it.
var errLeftGroup = errors.New("client: the consumer has left its group")

// buildSubRequest returns the SUB to join or rejoin, or nil if the member is closing and not in the group. settings are
// sent only when joining, because only then can the group be new.
func (mb *member) buildSubRequest(settings []byte) *protocol.Sub {
	mb.mu.Lock()
	defer mb.mu.Unlock()
	if mb.sub.closing && mb.sub.memberID == 0 {
		return nil
	}
	m := &protocol.Sub{Group: []byte(mb.consumerGroup), TopicID: mb.topic.ID, Partition: protocol.AnyPartition,
		StartPolicy: mb.opts.Start, CreditCount: uint16(mb.credit.windowCount),
		CreditBytes: uint32(mb.credit.windowBytes), Flags: protocol.SubFlagBatches,
	}
	if mb.placementInfo.startAtOldest && !mb.hasJoined() {
		m.StartPolicy = protocol.StartEarliest
	}
	if mb.placementInfo.consumerID != 0 {
		m.Flags, m.ConsumerID = m.Flags|protocol.SubFlagConsumerID, mb.placementInfo.consumerID
	}
	if mb.gateway != nil {
		m.Flags, m.CreditCount = m.Flags|protocol.SubFlagHosted, uint16(mb.opts.CreditCount)
	}
	if mb.resumption.awaitsConnection() {
		m.Flags |= protocol.SubFlagResume
	}
	if !mb.opts.Pull {
		m.Flags |= protocol.SubFlagStream
	}
	if mb.opts.Broadcast {
		m.Flags |= protocol.SubFlagBroadcast
	}
	if mb.dispatcher.isSharedGroup {
		m.Flags |= protocol.SubFlagShared
	}
	switch {
	case mb.sub.memberID != 0:
		m.Flags |= protocol.SubFlagRejoin
		m.MemberID = mb.sub.memberID
	case len(settings) > 0:
		m.Flags |= protocol.SubFlagSettings
		m.Settings = settings
	}
	return m
}

// abandonMembership drops the membership and cancels the running handlers.
func (mb *member) abandonMembership() {
	mb.mu.Lock()
	defer mb.mu.Unlock()
	mb.dropMembership()
	mb.cancelOrphanedHandlers()
}

// dropMembership marks every partition as lost.
func (mb *member) dropMembership() {
	mb.sub.memberID = 0
	mb.resumption.abandon()
	for _, part := range mb.partitionsByID {
		part.owned = false
	}
	mb.callbacks.queueRevokeAll(mb.partitionsByID, true)
	mb.changed.Broadcast()
}

// onConnectionEnded ends the member's deliveries after its connection has ended. The broker redelivers the messages
// that were not acknowledged. If the function resumable returns true, the deliveries that the application has started
// are kept for the next leader instead. resumable is called with the lock held.
func (mb *member) onConnectionEnded(resumable func() bool) {
	mb.mu.Lock()
	defer mb.mu.Unlock()
	mb.sub.connected = false
	mb.sub.outbox.StopWriter()
	mb.resumption.carriedOver, mb.resumption.pendingResumeCount = nil, 0
	if resumable() {
		mb.carryOverDeliveries()
	}
	if mb.gateway != nil {
		mb.gateway.releasingQueued = false
	}
	for _, part := range mb.partitionsByID {
		for m := part.unfinishedHead; m != nil; {
			next := m.next
			if !mb.resumption.isCarriedOver(m) {
				m.connectionLost = true
				mb.endDelivery(m)
			}
			m = next
		}
		part.dropEndedFromLanes()
		part.setPendingRevoke(nil)
	}
	if mb.placementInfo.isOnlyMember {
		mb.dispatcher.inbox.drainChannel()
	}
	mb.cancelOrphanedHandlers()
	mb.acks.failPendingRequests()
	mb.renewals, mb.leaseTerms.fastRenewTimer = renewalQueue{}, nil
	mb.changed.Broadcast()
}

// readFrames handles frames until the connection breaks. The lock is taken once per batch of received frames.
func (mb *member) readFrames(ctx context.Context, l *link.Conn) error {
	for {
		reserved, err := mb.gateway.reserveMemory(ctx, l)
		if err != nil {
			return err
		}
		op, payload, err := l.NextFrame()
		if err != nil {
			mb.gateway.releaseMemory(reserved)
			return err
		}
		mb.mu.Lock()
		for {
			if err = mb.onFrame(op, payload, l); err != nil || !l.HasBufferedFrame() {
				break
			}
			if op, payload, err = l.NextFrame(); err != nil {
				break
			}
		}
		mb.gateway.afterFrames()
		mb.mu.Unlock()
		mb.gateway.releaseMemory(reserved)
		if err != nil {
			return err
		}
	}
}

// onFrame handles one frame from the broker. The argument from is the owner of the payload's buffer. An error ends the
// connection.
func (mb *member) onFrame(op protocol.Op, payload []byte, from batch.Owner) error {
	switch op {
	case protocol.OpMsg:
		var m protocol.Msg
		if err := m.Decode(payload); err != nil {
			return err
		}
		return mb.onMessage(&m)
	case protocol.OpMsgBatch:
		var b protocol.MsgBatch
		if err := b.Decode(payload); err != nil {
			return err
		}
		return mb.onBatch(&b, from)
	case protocol.OpMsgRef:
		return mb.onMessageRef(payload)
	case protocol.OpLease:
		var m protocol.Lease
		if err := m.Decode(payload); err != nil {
			return err
		}
		mb.onLease(time.Duration(m.LeaseMs) * time.Millisecond)
		return nil
	case protocol.OpNotice:
		var n protocol.Notice
		if err := n.Decode(payload); err != nil {
			return err
		}
		mb.onNotice(&n)
		return nil
	case protocol.OpOK:
		var ok protocol.OKFrame
		if err := ok.Decode(payload); err != nil {
			return err
		}
		if ok.RequestOp == protocol.OpAckRanges {
			return mb.onAckRangesResponse(ok.Result)
		}
		if mb.partitionCount.tryHandlePollResponse(op, payload) {
			return nil
		}
		return mb.onResponse(ok.RequestOp, nil)
	case protocol.OpErr:
		var refusal protocol.ErrFrame
		if err := refusal.Decode(payload); err != nil {
			return err
		}
		return mb.onResponse(refusal.RequestOp, refusal.Err())
	default:
		return nil // not for a consumer
	}
}

// onResponse handles OK, for which refusal is nil, and ERR.
func (mb *member) onResponse(op protocol.Op, refusal *protocol.Error) error {
	if refusal != nil {
		switch refusal.Code {
		case protocol.CodeUnknownMember: // removed from the group: join again
			if mb.sub.leaveSent && op == protocol.OpPull {
				return nil // LEAVE has ended the waiting PULL, so the refusal is expected
			}
			mb.dropMembership()
			return refusal
		case protocol.CodeUnknownGroup, protocol.CodeUnknownTopic: // deleted
			return refusal
		case protocol.CodeAccessDenied:
			if op == protocol.OpSub { // the broker has ended the subscription
				return refusal
			}
		default:
			if refusal.Code.Closes() || link.IsRedirect(refusal) || link.IsFatal(refusal) {
				return refusal
			}
		}
		mb.client.link.OnRefused(mb.conn, refusal.Code)
		mb.leaderlessMode.onRefusal(mb.conn, refusal)
	}
	switch op {
	case protocol.OpAck, protocol.OpNack, protocol.OpAckRanges:
		return mb.onAckResponse(op, refusal)
	case protocol.OpMsg, protocol.OpMsgBatch:
		if refusal != nil && refusal.Code == protocol.CodeMessageExceedsCredit {
			mb.raiseByteWindow(refusal)
		} else if refusal != nil {
			mb.logUndeliverable(refusal)
		}
		return nil
	case protocol.OpPull:
		mb.onPullResponse(refusal)
	case protocol.OpCredit:
		mb.credit.onResponse(refusal)
	case protocol.OpHeartbeat:
		mb.sub.pendingHeartbeatCount--
		if mb.sub.pendingHeartbeatCount == 0 && mb.sub.leftForHungHandler { // this was the response to LEAVE
			return link.ErrReconnect
		}
		leaveRefused := mb.sub.closing && mb.sub.leaveSent && refusal != nil
		if leaveRefused && mb.client.link.NeedsNewConnection(refusal) {
			return refusal // LEAVE is not committed, so it is sent again to the next leader
		}
		if leaveRefused && refusal.Code == protocol.CodeBackpressure && mb.sub.pendingHeartbeatCount <= 0 {
			mb.sub.leaveSent = false // the broker has not seen it: the next tick sends it again
			return nil
		}
		if mb.sub.closing && mb.sub.pendingHeartbeatCount <= 0 { // LEAVE is always the last heartbeat
			if mb.sub.leaveSent {
				mb.sub.memberID = 0 // this was the response to LEAVE
			}
			mb.changed.Broadcast()
		}
	default: // CONTROL_ACK: nothing depends on its response
	}
	if refusal != nil {
		mb.log.Debug("request refused", "error", refusal)
	}
	return nil
}

// OnDown implements link.Session. It ends the member if the broker has refused its SUB permanently. Before the member
// has joined for the first time, any refusal that is not retriable counts as permanent.
func (mb *member) OnDown(err error) error {
	mb.mu.Lock()
	mb.lastConnectErr = link.MoreInformativeError(mb.lastConnectErr, err)
	mb.mu.Unlock()
	code, refused := protocol.CodeOf(err)
	if !refused || link.IsFatal(err) || link.IsRedirect(err) { // another node may accept it
		return nil
	}
	if !mb.hasJoined() && !code.Retriable() {
		return err
	}
	switch code {
	case protocol.CodeUnknownTopic, protocol.CodeMalformedPayload, protocol.CodeGroupExistsMismatch,
		protocol.CodeUnknownGroup, protocol.CodeSharedGroup:
		return err
	default:
		return nil
	}
}

// LogAttrs implements link.Session.
func (mb *member) LogAttrs() []any { return []any{"topic", mb.topic.Name, "group", mb.consumerGroup} }

// IsReconnectUrgent implements link.Session. Reconnecting is urgent for a member with a broadcast position or with
// leases to resume, because the broker keeps those for only a few seconds.
func (mb *member) IsReconnectUrgent() bool {
	mb.mu.Lock()
	defer mb.mu.Unlock()
	return (mb.opts.Broadcast || mb.resumption.awaitsConnection()) && mb.sub.memberID != 0
}

// OnEnded implements link.Session.
func (mb *member) OnEnded(err error) {
	mb.mu.Lock()
	if !errors.Is(err, ErrClosed) {
		mb.err = err
	}
	if mb.placementInfo.isOnlyMember {
		mb.dispatcher.inbox.stopWithError(mb.err) // before OnRevoke or a cancelled handler can ask for Consumer.Err
	}
	mb.markClosingLocked()
	mb.resumption.abandon()
	mb.callbacks.queueRevokeAll(mb.partitionsByID, true)
	if mb.slotAccount != nil {
		mb.slotAccount.close()
	}
	mb.sessionEnded = true
	mb.callbacks.end()
	mb.mu.Unlock()
	mb.cancelHandlersCtx()
	mb.credit.creditReturnTimer.Stop()
	mb.markJoined()
}

// logUndeliverable logs that the broker has messages it cannot deliver. An operator must repair that; the member
// continues with the other messages.
func (mb *member) logUndeliverable(cause error) {
	if text := cause.Error(); text != mb.lastUndeliverableText {
		mb.lastUndeliverableText = text
		mb.log.Error("messages can't be delivered", "cause", cause)
	}
}

// raiseByteWindow enlarges the window for a message that exceeds it.
func (mb *member) raiseByteWindow(cause error) {
	mb.log.Warn("raising the credit window for a large message", "cause", cause)
	mb.credit.replaceWindow(mb.credit.windowCount, max(mb.credit.windowBytes, largestMessageBytes))
}

// OutlastsDenial implements link.DenialTolerantSession.
func (mb *member) OutlastsDenial(err error) bool {
	return mb.placementInfo.isForeignDeadLetterPlacement && mb.hasJoined() && isAuthOrAccessError(err)
}

func (mb *member) onPullResponse(refusal *protocol.Error) {
	mb.credit.pullInFlight = false
	switch {
	case refusal == nil:
		mb.credit.sendPullIfNeeded()
	case refusal.Code == protocol.CodeNoCredit && mb.credit.inflight.Len() > 0:
		// credit was returned while this PULL was in flight, so nothing else would ask again
		mb.credit.sendPullIfNeeded()
	case refusal.Code == protocol.CodeMessageExceedsCredit:
		mb.raiseByteWindow(refusal)
		mb.credit.sendPullIfNeeded()
	case refusal.Code == protocol.CodeInternal:
		mb.logUndeliverable(refusal) // the next tick asks again
	default: // no credit, or a stale view of the group: credit, a NOTICE or the next tick will ask again
	}
}
