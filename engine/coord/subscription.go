package coord

import (
	"fmt"
	"maps"
	"slices"

	"github.com/mortarmq/mortarmq/engine/coord/group"
	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/delivery"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/protocol"
)

// subscription is one SUB of one connection: a member of a group, as its connection sees it.
type subscription struct {
	// The delivery loops also read the embedded Subscription once the SUB has succeeded. From then on the coordinator
	// may change it only while they are paused.
	delivery.Subscription
	client              port.Client
	uniqueID            uint64               // identifies the subscription to the group's machine; never reused
	requestID           uint64               // the id of the SUB request, until that has a response
	rejoinMemberID      uint64               // the member id to resume with REJOIN, or 0
	consumerID          uint64               // protocol.Sub.ConsumerID
	startPolicy         protocol.StartPolicy // where a member of a broadcast group starts
	reservedCursorCount int                  // its part of membership.reservedCursorCount
	established         bool                 // the SUB has succeeded, and the delivery loops know of it
	abandoned           bool                 // its connection has closed, or its SUB was refused while it waited
}

func (s *subscription) pendingRequest() pendingRequest {
	return pendingRequest{client: s.client, requestID: s.requestID, op: protocol.OpSub, sub: s}
}

// findAndTouchSub returns the established subscription with the given id, or nil. It records activity on the
// subscription, which postpones the member's session timeout. The subscription may have ended.
func (m *membership) findAndTouchSub(client port.Client, id uint16) *subscription {
	ss := m.sessions.lookup(client)
	if ss == nil || id == 0 || int(id) > len(ss.subs) {
		return nil
	}
	s := ss.subs[id-1]
	if s == nil || !s.established {
		return nil // the client guessed the id before its SUB had a response
	}
	s.RecordActivity(m.nodeStatus.leaseNow)
	return s
}

// addSub registers the subscription of a new SUB.
func (m *membership) addSub(s *subscription) error {
	if !m.sessions.getOrCreate(s.client).addSub(s) {
		return fmt.Errorf("the connection has reached the limit of %d subscriptions: %w",
			maxSubscriptions, protocol.CodeQuotaExceeded)
	}
	m.subsByUniqueID[s.uniqueID] = s
	return nil
}

// reserveCursors reserves n cursors against the broker's limit for a subscription that is joining a broadcast group.
// releaseReservedCursors releases them when the join ends.
func (m *membership) reserveCursors(s *subscription, n int) error {
	if err := m.meta.CheckCursors(n, m.reservedCursorCount); err != nil {
		return err
	}
	s.reservedCursorCount = n
	m.reservedCursorCount += n
	return nil
}

func (m *membership) releaseReservedCursors(s *subscription) {
	m.reservedCursorCount -= s.reservedCursorCount
	s.reservedCursorCount = 0
}

// join asks a group's state machine to admit a subscription as a member.
func (m *membership) join(s *subscription, id uint16) {
	h := m.groupsByID[id]
	if h == nil {
		// The group was created while its topic's deletion was in flight, so it got no state machine. The journal then
		// failed before that deletion committed.
		m.refuseSub(s, errDeletedTopic(s.Topic))
		return
	}
	s.Group = id
	h.subs[s.uniqueID] = s
	h.machine.SetShare(m.spreadPositionOf(h.topic))
	ev := group.Event{
		Kind: group.Join, Session: s.uniqueID, Consumer: s.consumerID, Ref: m.sessions.park(s.pendingRequest()),
	}
	if s.rejoinMemberID != 0 {
		ev.Kind, ev.Member = group.Rejoin, s.rejoinMemberID
	}
	m.deliverGroupEvent(h, &ev)
}

// sendGroupResponse sends the response that a group's state machine has produced for a SUB or HEARTBEAT.
func (m *membership) sendGroupResponse(e *group.Effect) {
	from, ok := m.sessions.unpark(e.Ref)
	if !ok {
		return
	}
	s := from.sub
	if s != nil {
		m.releaseReservedCursors(s)
	}
	switch {
	case s != nil && s.abandoned:
	case e.Code != 0:
		if s != nil {
			m.removeSubAndFreeID(s)
		}
		if err := m.nodeStatus.checkWritable(); e.Code == protocol.CodeMetadataReadOnly && err != nil {
			m.sessions.refuse(from, err) // this error includes the reason
		} else if err := m.nodeStatus.notFoundError(nil); e.Code == protocol.CodeUnknownMember &&
			s != nil && err != nil {
			m.sessions.refuse(from, err) // for a REJOIN, the member may exist at a newer leader
		} else {
			m.sessions.respondErr(from, e.Code, e.Text)
		}
	case s != nil:
		s.Member, s.MembershipEpoch, s.AssignmentEpoch, s.established =
			e.Member, e.MembershipEpoch, e.AssignmentEpoch, true
		s.RecordActivity(m.nodeStatus.leaseNow)
		m.loopPauser.pauseAndGetControl().OpenSub(&s.Subscription)
		result := protocol.SubResult{SubscriptionID: s.ID, MemberID: s.Member,
			MembershipEpoch: s.MembershipEpoch, AssignmentEpoch: s.AssignmentEpoch}
		m.sessions.respond(from, result.AppendOK(m.sessions.frameBuffer()))
		m.loopPauser.ensurePaused().SendLeaseTime(&s.Subscription)
	default:
		m.sessions.respondOK(from)
	}
}

func (m *membership) handleHeartbeat(from pendingRequest, payload []byte) error {
	var hb protocol.Heartbeat
	if err := hb.Decode(payload); err != nil {
		return err
	}
	switch s := m.findAndTouchSub(from.client, hb.SubscriptionID); {
	case s == nil:
		m.sessions.respondErr(from, protocol.CodeUnknownMember,
			fmt.Sprintf("the connection has no subscription %d: SUB first", hb.SubscriptionID))
	case s.EndedCode != 0:
		m.sessions.respondErr(from, s.EndedCode, s.EndedText)
	case hb.MemberID != s.Member:
		m.sessions.respondErr(from, protocol.CodeUnknownMember,
			fmt.Sprintf("subscription %d does not belong to member %d", hb.SubscriptionID, hb.MemberID))
	default:
		ev := group.Event{Kind: group.Heartbeat, Session: s.uniqueID, Member: s.Member, Ref: m.sessions.park(from),
			MembershipEpoch: hb.MembershipEpoch, AssignmentEpoch: hb.AssignmentEpoch}
		if hb.State == protocol.MemberLeave {
			ev.Kind = group.Leave
		}
		m.deliverGroupEvent(m.groupsByID[s.Group], &ev)
	}
	return nil
}

// handleControlAck handles a member's confirmation of a notice, such as a new assignment. The response is always OK,
// because a confirmation that matches no notice is harmless: it is a duplicate, is out of date, or is for a deleted
// group. The response is sent first, so that it precedes any messages whose delivery waited for the confirmation.
func (m *membership) handleControlAck(from pendingRequest, payload []byte) error {
	var ack protocol.ControlAck
	if err := ack.Decode(payload); err != nil {
		return err
	}
	m.sessions.respondOK(from)
	if h := m.groupsByID[ack.GroupID]; h != nil {
		// Find the subscription by the notice's id, because the connection may have several members in the group.
		if s := m.subsByUniqueID[h.machine.Noticed(ack.NoticeID)]; s != nil && s.client == from.client {
			s.RecordActivity(m.nodeStatus.leaseNow)
			m.deliverGroupEvent(h, &group.Event{Kind: group.Confirm, Session: s.uniqueID, Ack: ack})
		}
	}
	return nil
}

// refuseSub refuses a SUB that has not been passed to its group's state machine yet.
func (m *membership) refuseSub(s *subscription, err error) {
	m.releaseReservedCursors(s)
	m.removeSubAndFreeID(s)
	m.sessions.refuse(s.pendingRequest(), err)
}

// refuseWaitingSub refuses a SUB that is still waiting for a commit. Its join may commit anyway. The next leader then
// has a member that owns no partition and never connects.
func (m *membership) refuseWaitingSub(handle uint64, err error) {
	if s := m.subsByUniqueID[handle]; s != nil && !s.established {
		s.abandoned = true
		m.notifySessionClosed(s)
		m.removeSubAndFreeID(s)
		m.sessions.refuse(s.pendingRequest(), err)
	}
}

// disconnect ends the subscriptions of a closed connection. Their members stay in their groups for a while, so that
// they can rejoin.
func (m *membership) disconnect(ss *session) {
	for _, s := range ss.subs {
		if s == nil || s.EndedCode != 0 {
			continue
		}
		s.abandoned, s.EndedCode, s.EndedText = true, protocol.CodeUnknownMember, "the connection closed"
		if s.established {
			m.loopPauser.pauseAndGetControl().CloseSub(&s.Subscription, false)
		}
		m.removeSubFromGroup(s)
		m.notifySessionClosed(s)
	}
}

func (m *membership) notifySessionClosed(s *subscription) {
	if h := m.groupsByID[s.Group]; h != nil {
		m.deliverGroupEvent(h, &group.Event{Kind: group.SessionClosed, Session: s.uniqueID})
	}
}

// endSub ends a subscription whose member has been removed from its group while the connection stays open. code is 0 if
// the member left at its own request.
func (m *membership) endSub(s *subscription, code protocol.ErrorCode, text string, graceful bool) {
	m.loopPauser.ensurePaused()
	s.EndedCode, s.EndedText = code, text
	if code == 0 {
		s.EndedCode, s.EndedText = protocol.CodeUnknownMember, "the member has left the group: SUB again"
	}
	if s.established {
		m.loopPauser.pauseAndGetControl().CloseSub(&s.Subscription, graceful)
	}
	if code == 0 {
		m.removeSubAndFreeID(s)
	} else {
		m.removeSubFromGroup(s)
	}
}

// removeSubAndFreeID removes a subscription from its group, and frees its id on the connection.
func (m *membership) removeSubAndFreeID(s *subscription) {
	m.removeSubFromGroup(s)
	if s.established {
		m.loopPauser.ensurePaused().ForgetSub(&s.Subscription)
	}
	if ss := m.sessions.lookup(s.client); ss != nil && int(s.ID) <= len(ss.subs) && ss.subs[s.ID-1] == s {
		ss.subs[s.ID-1] = nil
	}
}

// removeSubFromGroup removes a subscription from its group. It keeps the subscription's id on the connection, so that
// later requests with that id learn why it ended.
func (m *membership) removeSubFromGroup(s *subscription) {
	delete(m.subsByUniqueID, s.uniqueID)
	if h := m.groupsByID[s.Group]; h != nil {
		delete(h.subs, s.uniqueID)
	}
}

// checkKeySizeLimit returns an error if the topic allows keys that are too long to be delivered to s. A MSG frame
// cannot carry a key above protocol.MaxKeyLen, so such a topic accepts only subscriptions that receive whole batches.
func checkKeySizeLimit(t *metadata.Topic, s *subscription) error {
	if s.AcceptsBatches || t.Settings.KeyLimit() <= protocol.MaxKeyLen {
		return nil
	}
	return fmt.Errorf("topic %.64q allows keys of %d bytes (max_key_bytes), which protocol version 1 cannot deliver: "+
		"upgrade the client: %w", t.Name, t.Settings.KeyLimit(), protocol.CodeKeysTooLong)
}

// enforceKeySizeLimit ends the subscriptions to t that fail checkKeySizeLimit. It must run in the same pause of the
// delivery loops as the change of the settings, so that no long key reaches a loop first.
func (m *membership) enforceKeySizeLimit(t *metadata.Topic) {
	m.endSubsFailingCheck(t, protocol.CodeKeysTooLong, func(s *subscription) error { return checkKeySizeLimit(t, s) })
}

// endSubsFailingCheck calls check for each subscription to t, and ends those for which it returns an error. Each such
// error must wrap the given error code.
func (m *membership) endSubsFailingCheck(t *metadata.Topic, code protocol.ErrorCode, check func(*subscription) error) {
	for _, handle := range slices.Sorted(maps.Keys(m.subsByUniqueID)) {
		s := m.subsByUniqueID[handle]
		if s == nil || s.Topic != t.ID {
			continue
		}
		if err := check(s); err != nil && !s.established {
			m.refuseWaitingSub(handle, err)
		} else if err != nil {
			m.endSub(s, code, port.ErrorText(err, code), true)
			m.notifySessionClosed(s)
		}
	}
}
