package client

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/protocol"
)

// maxFrame is the room that a frame of the consumer's takes at most: SUB with a long group name.
const maxFrame = 512

// send appends a frame to the stream; encode gets the buffer to append to. Behind LEAVE nothing is sent: the broker doesn't
// know the member any more and would refuse it.
func (k *Consumer) send(encode func(dst []byte) []byte) {
	if k.gone {
		return
	}
	k.flushAcks()
	c, _ := k.out.Reserve(maxFrame)
	c.Buf = encode(c.Buf)
	k.out.Commit(c) // nothing is repeated on another connection
}

// serve is one connection's life: join or rejoin, then handle what the broker sends.
func (k *Consumer) Serve(ctx context.Context, l *link.Conn) (progress bool, err error) {
	if progress, err := k.detachment.serve(ctx, l); err != nil {
		return progress, err
	}
	if err := k.client.bindTopic(l, &k.topic, &k.binding, !k.hasJoined()); err != nil {
		return false, err
	}
	if err := k.subscribe(l); err != nil {
		if errors.Is(err, errLeft) {
			<-ctx.Done() // Close ends it
		}
		return false, err
	}
	k.joinOnce.Do(func() { close(k.joined) })
	l.Ready()
	k.conn = l // only read by this goroutine
	written := k.out.Start(l)
	ticker := newTicker(k.client.cfg.Tick, func() {
		if k.onTick() {
			k.client.link.Waiting(l)
		}
	})
	err = k.read(l)
	ticker.stop()
	k.stopFastRenewal()
	l.Close()
	k.stopPrefetching()
	k.disconnect()
	<-written
	if errors.Is(err, link.ErrReconnect) {
		k.forgetMember()
		k.awaitHandlers(ctx)
	}
	return true, err
}

// subscribe sends SUB and installs its answer.
func (k *Consumer) subscribe(l *link.Conn) error {
	settings := k.opts.GroupSettings
	batched := l.Broker.Features.Has(protocol.FeatureDeliver)
	leases := batched && l.Broker.Features.Has(protocol.FeatureLeases)
	for {
		m := k.subRequest(settings)
		if m == nil {
			return errLeft
		}
		if batched {
			m.Flags |= protocol.SubFlagBatches
		}
		if leases {
			m.Flags |= protocol.SubFlagLeases
		}
		if leases && k.opts.Proxy {
			m.Flags |= protocol.SubFlagProxy
		}
		if batched && l.Broker.Features.Has(protocol.FeatureFollowerReads) && k.client.options.reads != ReadLeader {
			m.Flags |= protocol.SubFlagRefs
		}
		if _, err := l.Write(m.AppendFrame(nil)); err != nil {
			return fmt.Errorf("subscribe: %w", err)
		}
		result, err := l.Await(protocol.OpSub)
		if err != nil {
			if k.becomeShared(err) {
				continue
			}
			if m.Flags&protocol.SubFlagRejoin != 0 && errors.Is(err, protocol.CodeUnknownMember) {
				if k.opts.Broadcast {
					k.client.cfg.Logger.Warn("broadcast group membership expired; restarting from ConsumerOptions.Start",
						"topic", k.topic.Name, "group", k.group)
				}
				k.forgetMember() // too late: join as a new member
				continue
			}
			if m.Flags&protocol.SubFlagSettings != 0 && k.hasJoined() && errors.Is(err, protocol.CodeGroupExistsMismatch) {
				k.client.cfg.Logger.Warn("the group's settings have changed; rejoining with its current settings",
					"topic", k.topic.Name, "group", k.group, "refusal", err)
				settings = nil
				continue
			}
			return fmt.Errorf("subscribe: %w", err)
		}
		var r protocol.SubResult
		if err := r.Decode(result); err != nil {
			return err
		}
		k.mu.Lock()
		defer k.mu.Unlock()
		k.out.Reset()
		k.acks.enabled = batched
		k.leaseConnected(leases, k.opts.Lease)
		k.credit.reset()
		k.subID, k.member, k.joinEp, k.assEp = r.SubscriptionID, r.MemberID, r.MembershipEpoch, r.AssignmentEpoch
		k.live, k.gone, k.aside, k.pulling, k.beats = true, false, false, false, 0
		k.takers.Broadcast() // Close may wait for a connection
		if k.opts.Broadcast && !k.closing {
			clear(k.lost) // the broker does not tell the position of a member: they would count as lost for ever
		}
		if k.shared {
			k.credit.fit() // a shared group sends nothing before
		}
		k.pull() // after a rejoin there is something to pull at once
		return nil
	}
}

// hasJoined reports whether a SUB of this consumer was accepted before.
func (k *Consumer) hasJoined() bool {
	select {
	case <-k.joined:
		return true
	default:
		return false
	}
}

// errLeft ends a connection on which a consumer that is being closed would join anew, only to leave.
var errLeft = errors.New("client: the consumer has left its group")

// subRequest makes the SUB that fits the membership, nil where there is none any more and none is wanted. settings are for a group that is new;
// one that has this member exists.
func (k *Consumer) subRequest(settings []byte) *protocol.Sub {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.closing && k.member == 0 {
		return nil
	}
	m := &protocol.Sub{Group: []byte(k.group), TopicID: k.topic.ID, Partition: protocol.AnyPartition,
		StartPolicy: k.opts.Start, CreditCount: uint16(k.credit.windowCount), CreditBytes: uint32(k.credit.windowBytes),
	}
	if k.share.fromOldest && !k.hasJoined() {
		m.StartPolicy = protocol.StartEarliest
	}
	if k.share.consumerID != 0 {
		m.Flags, m.ConsumerID = m.Flags|protocol.SubFlagConsumerID, k.share.consumerID
	}
	if !k.opts.Pull {
		m.Flags |= protocol.SubFlagStream
	}
	if k.opts.Broadcast {
		m.Flags |= protocol.SubFlagBroadcast
	}
	if k.shared {
		m.Flags |= protocol.SubFlagShared | protocol.SubFlagBatches
	}
	switch {
	case k.member != 0:
		m.Flags |= protocol.SubFlagRejoin
		m.MemberID = k.member
	case len(settings) > 0:
		m.Flags |= protocol.SubFlagSettings
		m.Settings = settings
	}
	return m
}

// forgetMember drops the membership with everything that is assigned.
func (k *Consumer) forgetMember() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.dropMembership()
	k.cancelOrphans()
}

// dropMembership is forgetMember under the lock.
func (k *Consumer) dropMembership() {
	k.member = 0
	for _, part := range k.parts {
		part.owned = false
	}
	k.callRevokeAll(true)
	k.takers.Broadcast()
}

// disconnect ends every delivery: ids and credit belong to the connection. The broker delivers again what was not
// acknowledged.
func (k *Consumer) disconnect() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.flushAcks() // into answers, where they count as lost
	k.live = false
	k.out.Halt()
	for _, part := range k.parts {
		for m := part.head; m != nil; m = m.next {
			m.cut = true
		}
		k.clear(part)
		part.setRevoke(nil)
		part.rejects, part.ranOut = 0, nil
	}
	k.emptyChannel()
	k.cancelOrphans()
	for k.answers.Len() > 0 {
		k.retry = append(k.retry, k.answers.Take())
	}
	for _, a := range k.retry {
		if a.final() {
			k.lose(a.m)
		}
		a.tell(ErrConnectionLost)
	}
	k.retry, k.stuck = nil, 0
	k.takers.Broadcast()
}

// read handles frames until the connection breaks. The lock is taken once per batch of received frames.
func (k *Consumer) read(l *link.Conn) error {
	for {
		op, payload, err := l.Next()
		if err != nil {
			return err
		}
		k.mu.Lock()
		for {
			if err = k.frame(op, payload); err != nil || !l.Buffered() {
				break
			}
			if op, payload, err = l.Next(); err != nil {
				break
			}
		}
		k.mu.Unlock()
		if err != nil {
			return err
		}
	}
}

// frame handles one frame from the broker. An error means that the connection is of no further use.
func (k *Consumer) frame(op protocol.Op, payload []byte) error {
	switch op {
	case protocol.OpMsg:
		var m protocol.Msg
		if err := m.Decode(payload); err != nil {
			return err
		}
		return k.message(&m)
	case protocol.OpMsgBatch:
		var b protocol.MsgBatch
		if err := b.Decode(payload); err != nil {
			return err
		}
		return k.messageBatch(&b)
	case protocol.OpMsgRef:
		return k.messageRef(payload)
	case protocol.OpLease:
		var m protocol.Lease
		if err := m.Decode(payload); err != nil {
			return err
		}
		k.leaseTold(time.Duration(m.LeaseMs) * time.Millisecond)
		return nil
	case protocol.OpNotice:
		var n protocol.Notice
		if err := n.Decode(payload); err != nil {
			return err
		}
		k.notice(&n)
		return nil
	case protocol.OpOK:
		var ok protocol.OKFrame
		if err := ok.Decode(payload); err != nil {
			return err
		}
		if ok.RequestOp == protocol.OpAckRanges {
			return k.rangesAcknowledged(ok.Result)
		}
		return k.answered(ok.RequestOp, nil)
	case protocol.OpErr:
		var refusal protocol.ErrFrame
		if err := refusal.Decode(payload); err != nil {
			return err
		}
		return k.answered(refusal.RequestOp, refusal.Err())
	default:
		return nil // not for a consumer
	}
}

// answered handles OK (refusal is nil) and ERR.
func (k *Consumer) answered(op protocol.Op, refusal *protocol.Error) error {
	if refusal != nil {
		switch refusal.Code {
		case protocol.CodeUnknownMember: // removed: join anew
			if k.gone && op == protocol.OpPull {
				return nil // LEAVE comes before the PULL that it ends
			}
			k.dropMembership()
			return refusal
		case protocol.CodeUnknownGroup, protocol.CodeUnknownTopic: // deleted
			return refusal
		default:
			if refusal.Code.Closes() || link.IsRedirect(refusal) || link.IsFatal(refusal) {
				return refusal
			}
		}
		k.client.link.Refused(k.conn, refusal.Code)
		k.detachment.refused(k.conn, refusal)
	}
	switch op {
	case protocol.OpAck, protocol.OpNack, protocol.OpAckRanges:
		return k.acknowledged(op, refusal)
	case protocol.OpMsg, protocol.OpMsgBatch:
		switch {
		case refusal == nil:
		case refusal.Code == protocol.CodeMessageExceedsCredit:
			k.raiseCredit(refusal)
			return nil
		default:
			k.undelivered(refusal)
			return nil
		}
	case protocol.OpPull:
		k.pulled(refusal)
	case protocol.OpCredit:
		k.credit.told(refusal)
	case protocol.OpHeartbeat:
		k.beats--
		if k.beats == 0 && k.aside { // no heartbeat follows LEAVE
			return link.ErrReconnect
		}
		if k.closing && k.gone && refusal != nil && k.client.link.ShouldLeave(refusal) {
			return refusal // LEAVE is not on record: whoever leads next is told again
		}
		if k.closing && k.gone && refusal != nil && refusal.Code == protocol.CodeBackpressure && k.beats <= 0 {
			k.gone = false // the broker has not seen it: it goes out again with the next tick
			return nil
		}
		if k.closing && k.beats <= 0 { // likewise
			if k.gone {
				k.member = 0 // that was LEAVE's answer
			}
			k.takers.Broadcast()
		}
	default: // CONTROL_ACK: nothing depends on its answer
	}
	if refusal != nil {
		k.client.cfg.Logger.Debug("request refused", "topic", k.topic.Name, "group", k.group, "error", refusal)
	}
	return nil
}

// down is told that there is no connection. A refusal of SUB that does not pass by itself ends the consumer; a new one
// takes any refusal that waiting does not help against as an answer.
func (k *Consumer) Down(err error) error {
	k.mu.Lock()
	k.trouble = link.MostInformative(k.trouble, err)
	k.mu.Unlock()
	code, refused := protocol.CodeOf(err)
	if !refused || link.IsFatal(err) || link.IsRedirect(err) { // another node may take it
		return nil
	}
	if !k.hasJoined() && !code.Retriable() {
		return err
	}
	switch code {
	case protocol.CodeUnknownTopic, protocol.CodeMalformedPayload, protocol.CodeGroupExistsMismatch, protocol.CodeUnknownGroup, protocol.CodeSharedGroup:
		return err
	default:
		return nil
	}
}

// owner implements session.
func (k *Consumer) LogAttrs() []any { return []any{"topic", k.topic.Name, "group", k.group} }

// urgent implements session: a broadcast group's position is its member's, whom the broker keeps for seconds.
func (k *Consumer) Urgent() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.opts.Broadcast && k.member != 0
}

// ended is the end of the session.
func (k *Consumer) Ended(err error) {
	k.mu.Lock()
	if !errors.Is(err, ErrClosed) {
		k.err = err
	}
	k.stopLocked()
	k.callRevokeAll(true)
	if k.seat != nil {
		k.seat.close()
	}
	k.over = true
	k.called.Broadcast()
	k.mu.Unlock()
	k.abandon()
	k.credit.timer.Stop()
	k.joinOnce.Do(func() { close(k.joined) })
}

// undelivered notes that the broker has messages which it can't deliver. That is for its operator to repair; the consumer goes on
// with what comes.
func (k *Consumer) undelivered(cause error) {
	if text := cause.Error(); text != k.said {
		k.said = text
		k.client.cfg.Logger.Error("messages can't be delivered", "topic", k.topic.Name, "group", k.group, "cause", cause)
	}
}

// raiseCredit makes room for a message that is larger than the whole window.
func (k *Consumer) raiseCredit(cause error) {
	k.client.cfg.Logger.Warn("raising the credit window for a large message", "topic", k.topic.Name, "group", k.group,
		"cause", cause)
	k.credit.raise()
}
