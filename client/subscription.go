package client

import (
	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/protocol"
)

// maxMemberFrameBytes is the space that subscription.send reserves for a frame. SUB, ACK_RANGES and NACK can be larger,
// and are written separately.
const maxMemberFrameBytes = 512

// subscription holds a member's ids and epochs at the broker, and its stream of requests. The member's lock guards it.
type subscription struct {
	outbox link.Outbox
	acks   *ackStream // writes to outbox

	id                               uint16
	memberID                         uint64 // 0 while the member is not in the group
	membershipEpoch, assignmentEpoch uint32

	connected             bool
	closing               bool // the member wants no more messages
	leaveSent             bool // nothing may follow LEAVE on this connection
	leftForHungHandler    bool // LEAVE was sent because a handler hangs
	pendingHeartbeatCount int  // heartbeats in flight, including LEAVE
}

// onJoined resets the subscription for a new connection, on which SUB has succeeded.
func (s *subscription) onJoined(r *protocol.SubResult) {
	if s.acks.hasPending() {
		panic("client: an ACK has outlived its connection")
	}
	s.outbox.Reset()
	s.id, s.acks.subID, s.memberID = r.SubscriptionID, r.SubscriptionID, r.MemberID
	s.membershipEpoch, s.assignmentEpoch = r.MembershipEpoch, r.AssignmentEpoch
	s.connected, s.leaveSent, s.leftForHungHandler, s.pendingHeartbeatCount = true, false, false, 0
	s.acks.isLeaderless = false
}

func (s *subscription) sendLeave() {
	s.sendHeartbeat(protocol.MemberLeave)
	s.leaveSent = true
}

// send calls encode to append a frame to the outbox. Nothing is sent after LEAVE, because the broker no longer knows
// the member and would refuse it.
func (s *subscription) send(encode func(dst []byte) []byte) {
	if s.leaveSent {
		return
	}
	s.acks.sendBuffered()
	c, _ := s.outbox.Reserve(maxMemberFrameBytes)
	c.Buf = encode(c.Buf)
	s.outbox.FinishFrame(c) // a member never resends a frame, so it keeps no reference
}

func (s *subscription) confirmNotice(n *protocol.Notice, result protocol.ControlResult) {
	m := protocol.ControlAck{NoticeID: n.NoticeID, Kind: n.Kind, GroupID: n.GroupID, MembershipEpoch: n.MembershipEpoch,
		AssignmentEpoch: n.AssignmentEpoch, OwnershipEpoch: n.OwnershipEpoch, Result: result}
	s.send(m.AppendFrame)
}

func (s *subscription) sendHeartbeat(state protocol.MemberState) {
	m := protocol.Heartbeat{SubscriptionID: s.id, MemberID: s.memberID, MembershipEpoch: s.membershipEpoch,
		AssignmentEpoch: s.assignmentEpoch, State: state}
	s.pendingHeartbeatCount++
	s.send(m.AppendFrame)
}

// sendQuorumCheckAck sends an ACK that matches no delivery, unless another ACK is in flight. A leader that has lost its
// majority, and may have been replaced, still serves heartbeats and PULLs but refuses ACKs. Without the probe, an idle
// member would stay connected to that leader forever.
func (s *subscription) sendQuorumCheckAck() {
	if s.acks.inflight.Len() > 0 {
		return
	}
	m := protocol.Ack{SubscriptionID: s.id, TopicID: s.acks.topicID, Flags: protocol.AckFlagProgress}
	s.send(m.AppendFrame)
	s.acks.inflight.Push(ackRequest{op: protocol.OpAck})
}
