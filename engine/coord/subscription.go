package coord

import (
	"fmt"
	"maps"
	"slices"

	"github.com/mortarmq/mortarmq/engine/group"
	"github.com/mortarmq/mortarmq/engine/internal/delivery"
	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/protocol"
)

// subscription is one SUB of one connection: a member of a group, as its connection sees it.
type subscription struct {
	// Subscription is shared with the delivery loops once it is open, and then changes only while they are paused.
	delivery.Subscription
	client          Client
	handle          uint64               // never reused; the group's machine knows the subscription by it
	req             uint64               // the SUB, until it has a response
	rejoinMember    uint64               // the member that it wants to be again, or 0
	consumerID      uint64               // protocol.Sub.ConsumerID
	policy          protocol.StartPolicy // where a member of a broadcast group starts
	reservedCursors int                  // its part of membership.reservedCursors
	open            bool                 // the SUB has succeeded, and delivery knows it
	abandoned       bool                 // its connection has closed, or its SUB was refused while it waited
}

func (s *subscription) caller() caller {
	return caller{client: s.client, req: s.req, op: protocol.OpSub, sub: s}
}

// touchSub returns the open subscription that a request names, or nil, and counts the request as a sign of life. The
// subscription may have ended.
func (m *membership) touchSub(client Client, id uint16) *subscription {
	ss := m.sessions.lookup(client)
	if ss == nil || id == 0 || int(id) > len(ss.subs) {
		return nil
	}
	s := ss.subs[id-1]
	if s == nil || !s.open {
		return nil // the client guessed the id before its SUB had a response
	}
	s.Touch(m.status.now)
	return s
}

// addSub registers the subscription of a new SUB.
func (m *membership) addSub(s *subscription) error {
	if !m.sessions.open(s.client).addSub(s) {
		return fmt.Errorf("the connection has reached the limit of %d subscriptions: %w",
			maxSubscriptions, protocol.CodeQuotaExceeded)
	}
	m.byHandle[s.handle] = s
	return nil
}

// reserveCursors counts the cursors that a joiner will have in a broadcast group, until it is a member.
func (m *membership) reserveCursors(s *subscription, n int) error {
	if err := m.meta.CheckCursors(n, m.reservedCursors); err != nil {
		return err
	}
	s.reservedCursors = n
	m.reservedCursors += n
	return nil
}

func (m *membership) freeCursors(s *subscription) {
	m.reservedCursors -= s.reservedCursors
	s.reservedCursors = 0
}

// join asks a group's machine to admit a subscription.
func (m *membership) join(s *subscription, id uint16) {
	h := m.byID[id]
	if h == nil { // it was created while its topic's deletion was in flight, and then the journal failed
		m.refuseSub(s, errDeletedTopic(s.Topic))
		return
	}
	s.Group = id
	h.subs[s.handle] = s
	h.machine.SetShare(m.shareOf(h.topic))
	ev := group.Event{Kind: group.Join, Session: s.handle, Consumer: s.consumerID, Ref: m.sessions.park(s.caller())}
	if s.rejoinMember != 0 {
		ev.Kind, ev.Member = group.Rejoin, s.rejoinMember
	}
	m.step(h, &ev)
}

// respond sends a machine's response to a SUB or HEARTBEAT.
func (m *membership) respond(e *group.Effect) {
	from, ok := m.sessions.unpark(e.Ref)
	if !ok {
		return
	}
	s := from.sub
	if s != nil {
		m.freeCursors(s)
	}
	switch {
	case s != nil && s.abandoned:
	case e.Code != 0:
		if s != nil {
			m.dropSub(s)
		}
		if err := m.status.checkWritable(); e.Code == protocol.CodeMetadataReadOnly && err != nil {
			m.sessions.refuse(from, err) // this error includes the reason
		} else if err := m.status.notFoundError(nil); e.Code == protocol.CodeUnknownMember && s != nil && err != nil {
			m.sessions.refuse(from, err) // a REJOIN: the member may have joined at another leader
		} else {
			m.sessions.respondErr(from, e.Code, e.Text)
		}
	case s != nil:
		s.Member, s.MembershipEpoch, s.AssignmentEpoch, s.open = e.Member, e.MembershipEpoch, e.AssignmentEpoch, true
		s.Touch(m.status.now)
		m.loops.pausedDeliverer().OpenSub(&s.Subscription)
		result := protocol.SubResult{SubscriptionID: s.ID, MemberID: s.Member,
			MembershipEpoch: s.MembershipEpoch, AssignmentEpoch: s.AssignmentEpoch}
		m.sessions.respond(from, result.AppendOK(m.sessions.frameBuffer()))
		m.loops.ensurePaused().SendLeaseTime(&s.Subscription)
	default:
		m.sessions.respondOK(from)
	}
}

func (m *membership) handleHeartbeat(from caller, payload []byte) error {
	var hb protocol.Heartbeat
	if err := hb.Decode(payload); err != nil {
		return err
	}
	switch s := m.touchSub(from.client, hb.SubscriptionID); {
	case s == nil:
		m.sessions.respondErr(from, protocol.CodeUnknownMember,
			fmt.Sprintf("the connection has no subscription %d: SUB first", hb.SubscriptionID))
	case s.Ended != 0:
		m.sessions.respondErr(from, s.Ended, s.EndedText)
	case hb.MemberID != s.Member:
		m.sessions.respondErr(from, protocol.CodeUnknownMember,
			fmt.Sprintf("subscription %d does not belong to member %d", hb.SubscriptionID, hb.MemberID))
	default:
		ev := group.Event{Kind: group.Heartbeat, Session: s.handle, Member: s.Member, Ref: m.sessions.park(from),
			MembershipEpoch: hb.MembershipEpoch, AssignmentEpoch: hb.AssignmentEpoch}
		if hb.State == protocol.MemberLeave {
			ev.Kind = group.Leave
		}
		m.step(m.byID[s.Group], &ev)
	}
	return nil
}

// handleControlAck confirms a notice. One that matches none (repeated, overtaken, or for a deleted group) is harmless,
// so the response is always OK. It precedes the messages that the confirmation releases.
func (m *membership) handleControlAck(from caller, payload []byte) error {
	var ack protocol.ControlAck
	if err := ack.Decode(payload); err != nil {
		return err
	}
	m.sessions.respondOK(from)
	if h := m.byID[ack.GroupID]; h != nil {
		// The connection may have several members in the group, but the notice went to one.
		if s := m.byHandle[h.machine.Noticed(ack.NoticeID)]; s != nil && s.client == from.client {
			s.Touch(m.status.now)
			m.step(h, &group.Event{Kind: group.Confirm, Session: s.handle, Ack: ack})
		}
	}
	return nil
}

// refuseSub refuses a SUB that has not reached its group's machine.
func (m *membership) refuseSub(s *subscription, err error) {
	m.freeCursors(s)
	m.dropSub(s)
	m.sessions.refuse(s.caller(), err)
}

// refuseJoiner refuses a SUB that waits for a commit. If its join commits anyway, the next leader has a member that
// owns nothing and never connects.
func (m *membership) refuseJoiner(handle uint64, err error) {
	if s := m.byHandle[handle]; s != nil && !s.open {
		s.abandoned = true
		m.notifySessionClosed(s)
		m.dropSub(s)
		m.sessions.refuse(s.caller(), err)
	}
}

// disconnect ends the subscriptions of a closed connection. Their members keep their places for a while.
func (m *membership) disconnect(ss *session) {
	for _, s := range ss.subs {
		if s == nil || s.Ended != 0 {
			continue
		}
		s.abandoned, s.Ended, s.EndedText = true, protocol.CodeUnknownMember, "the connection closed"
		if s.open {
			m.loops.pausedDeliverer().CloseSub(&s.Subscription, false)
		}
		m.detachSub(s)
		m.notifySessionClosed(s)
	}
}

func (m *membership) notifySessionClosed(s *subscription) {
	if h := m.byID[s.Group]; h != nil {
		m.step(h, &group.Event{Kind: group.SessionClosed, Session: s.handle})
	}
}

// endSub ends a subscription whose member is gone while its connection is not. A code of 0 is a LEAVE.
func (m *membership) endSub(s *subscription, code protocol.ErrorCode, text string, graceful bool) {
	m.loops.ensurePaused()
	s.Ended, s.EndedText = code, text
	if code == 0 {
		s.Ended, s.EndedText = protocol.CodeUnknownMember, "the member has left the group: SUB again"
	}
	if s.open {
		m.loops.pausedDeliverer().CloseSub(&s.Subscription, graceful)
	}
	if code == 0 {
		m.dropSub(s)
	} else {
		m.detachSub(s)
	}
}

// dropSub detaches a subscription and frees its id.
func (m *membership) dropSub(s *subscription) {
	m.detachSub(s)
	if s.open {
		m.loops.ensurePaused().ForgetSub(&s.Subscription)
	}
	if ss := m.sessions.lookup(s.client); ss != nil && int(s.ID) <= len(ss.subs) && ss.subs[s.ID-1] == s {
		ss.subs[s.ID-1] = nil
	}
}

// detachSub removes a subscription from its group. The connection may still name it.
func (m *membership) detachSub(s *subscription) {
	delete(m.byHandle, s.handle)
	if h := m.byID[s.Group]; h != nil {
		delete(h.subs, s.handle)
	}
}

// checkKeyLimit returns an error if s could not be sent every message of its topic. A MSG frame cannot carry a key
// above protocol.MaxKeyLen, so a topic that allows such keys has only subscriptions that take batches.
func checkKeyLimit(t *metadata.Topic, s *subscription) error {
	if s.Batches || t.Settings.KeyLimit() <= protocol.MaxKeyLen {
		return nil
	}
	return fmt.Errorf("topic %.64q allows keys of %d bytes (max_key_bytes), which protocol version 1 cannot deliver: "+
		"upgrade the client: %w", t.Name, t.Settings.KeyLimit(), protocol.CodeKeysTooLong)
}

// enforceKeyLimit ends the subscriptions that the settings of t rule out. It runs in the same pause as the change,
// before a long key can reach a delivery loop.
func (m *membership) enforceKeyLimit(t *metadata.Topic) {
	m.endSubsFailing(t, protocol.CodeKeysTooLong, func(s *subscription) error { return checkKeyLimit(t, s) })
}

// endSubsFailing ends the subscriptions to t for which check returns an error, which wraps code.
func (m *membership) endSubsFailing(t *metadata.Topic, code protocol.ErrorCode, check func(*subscription) error) {
	for _, handle := range slices.Sorted(maps.Keys(m.byHandle)) {
		s := m.byHandle[handle]
		if s == nil || s.Topic != t.ID {
			continue
		}
		if err := check(s); err != nil && !s.open {
			m.refuseJoiner(handle, err)
		} else if err != nil {
			m.endSub(s, code, port.ErrorText(err, code), true)
			m.notifySessionClosed(s)
		}
	}
}
