package sim

import (
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/protocol"
)

// consumer is a member of a group. It handles what it gets in one way or another, and joins again when its connection ends.
type consumer struct {
	leases []*lease // in a shared group, those that may still be live

	w     *world
	r     *record
	g     *group
	s     *session
	sub   protocol.SubResult
	owns  map[uint16]uint64 // ownership epochs by partition
	timer int
	got   int
	// reader: it records each message in seen and acknowledges it.
	reader  bool
	seen    map[place][2]uint64
	stopped bool
	pulling bool
	// mute: it doesn't confirm what is taken from it, which is in unconfirmed.
	mute        bool
	unconfirmed map[uint16]bool
	// referrals are the backlogs that this connection reads from followers, by partition.
	referrals map[uint16]*referral
}

func newConsumer(w *world, r *record, g *group) *consumer {
	return &consumer{w: w, r: r, g: g, seen: map[place][2]uint64{}}
}

// stop ends the member.
func (c *consumer) stop() {
	c.stopped = true
	c.timer++
	c.s.close()
}

// speak ends a silence: what was taken meanwhile is given up once the notice comes again.
func (c *consumer) speak() { c.mute = false }

// leave ends the member in order.
func (c *consumer) leave() {
	if c.s != nil && c.sub.MemberID != 0 {
		c.s.ask(protocol.OpHeartbeat, (&protocol.Heartbeat{
			SubscriptionID: c.sub.SubscriptionID, MemberID: c.sub.MemberID, MembershipEpoch: c.sub.MembershipEpoch,
			AssignmentEpoch: c.sub.AssignmentEpoch, State: protocol.MemberLeave,
		}).AppendFrame(nil), func([]byte, error) { c.s.close() })
	}
	c.stopped = true
	c.timer++
}

// begin connects and joins.
func (c *consumer) begin(to replica.NodeID) {
	if c.s != nil {
		c.s.close()
	}
	if c.stopped {
		return
	}
	if to == 0 {
		to = replica.NodeID(c.w.rng.IntN(len(c.w.hosts)) + 1)
	}
	c.timer++
	mine := c.timer
	c.pulling = false
	c.s = c.w.dial(c.w.hosts[to-1])
	if c.s == nil {
		c.again(0)
		return
	}
	c.s.onEnd = func() { c.again(0) }
	c.s.push = func(op protocol.Op, payload []byte, sent sending) {
		if c.timer == mine {
			c.pushed(op, payload, sent)
		}
	}
	// The window holds all that a run publishes, so that no credit has to be given back.
	sub := protocol.Sub{Group: []byte(c.g.name), TopicID: c.g.topic, Partition: protocol.AnyPartition, CreditCount: 65535, CreditBytes: 64 << 20}
	if c.sub.MemberID != 0 {
		sub.Flags, sub.MemberID = protocol.SubFlagRejoin, c.sub.MemberID // it keeps what it owns
	} else {
		c.owns, c.unconfirmed = map[uint16]uint64{}, map[uint16]bool{}
	}
	if c.w.chance(0.5) {
		sub.Flags |= protocol.SubFlagBatches
		c.acceptReferrals(&sub)
		if c.w.chance(0.25) {
			sub.Flags |= protocol.SubFlagPlain
		}
	}
	if c.g.streams {
		sub.Flags |= protocol.SubFlagBatches | protocol.SubFlagStream
		c.pulling = true // so that it never does
	}
	if c.g.asStored {
		sub.Flags &^= protocol.SubFlagRefs | protocol.SubFlagPlain
	}
	if j := c.g.jobs; j != nil {
		sub.Flags, sub.Settings = sub.Flags|protocol.SubFlagSettings, j.settings()
	}
	if c.g.isShared() {
		sub.Flags |= protocol.SubFlagShared | protocol.SubFlagBatches | protocol.SubFlagLeases
		if c.w.chance(0.7) {
			sub.Flags |= protocol.SubFlagStream
			c.pulling = true // so that it never does
		}
	}
	answered := false
	c.s.ask(protocol.OpSub, sub.AppendFrame(nil), func(b []byte, err error) {
		if c.timer != mine {
			return
		}
		answered = true
		if err == nil {
			err = c.sub.Decode(b)
		}
		if err != nil {
			c.sub = protocol.SubResult{}
			c.again(leaderOf(err))
			return
		}
		if c.g.isShared() {
			c.grant(protocol.CreditSet, uint16(1+c.w.rng.IntN(8)))
		}
		c.beat(mine)
	})
	c.w.after(3*time.Second, func() {
		if c.timer == mine && !answered {
			c.begin(0) // the node died with the request on its way, or hangs
		}
	})
}

func (c *consumer) again(to replica.NodeID) {
	c.timer++
	mine := c.timer
	c.w.after(c.w.between(10*time.Millisecond, 100*time.Millisecond), func() {
		if c.timer == mine {
			c.begin(to)
		}
	})
}

// beat keeps the membership, and pulls.
func (c *consumer) beat(mine int) {
	if c.timer != mine {
		return
	}
	if !c.s.alive() {
		c.again(0)
		return
	}
	c.s.ask(protocol.OpHeartbeat, (&protocol.Heartbeat{
		SubscriptionID: c.sub.SubscriptionID, MemberID: c.sub.MemberID, MembershipEpoch: c.sub.MembershipEpoch,
		AssignmentEpoch: c.sub.AssignmentEpoch, State: protocol.MemberActive,
	}).AppendFrame(nil), func(_ []byte, err error) {
		if err != nil && c.timer == mine {
			c.again(leaderOf(err))
		}
	})
	c.pull(mine)
	c.w.after(c.w.idle(300*time.Millisecond), func() { c.beat(mine) })
}

func (c *consumer) pull(mine int) {
	if c.pulling || (len(c.owns) == 0 && !c.g.isShared()) {
		return
	}
	c.pulling = true
	p := protocol.Pull{
		SubscriptionID: c.sub.SubscriptionID, MemberID: c.sub.MemberID, MembershipEpoch: c.sub.MembershipEpoch,
		AssignmentEpoch: c.sub.AssignmentEpoch, MaxMsgs: 64, MaxBytes: 1 << 20, MinBytes: 1,
		WaitMs: uint16(c.w.idle(200 * time.Millisecond).Milliseconds()),
	}
	for part := range uint16(partitions) {
		if e, ok := c.owns[part]; ok && !slices.Contains(p.OwnershipEpochs, e) {
			p.OwnershipEpochs = append(p.OwnershipEpochs, e)
		}
	}
	c.s.ask(protocol.OpPull, p.AppendFrame(nil), func(_ []byte, err error) {
		if c.timer != mine {
			return
		}
		c.pulling = false
		if err != nil {
			if id := leaderOf(err); id != 0 {
				c.again(id)
			} else if code, _ := protocol.CodeOf(err); code == protocol.CodeStaleGeneration || code == protocol.CodeNotOwner {
				for part := range c.unconfirmed {
					delete(c.owns, part) // it was taken without this member's word
				}
			}
			return // the next beat pulls again
		}
		c.pull(mine)
	})
}

func (c *consumer) pushed(op protocol.Op, payload []byte, sent sending) {
	switch op {
	case protocol.OpNotice:
		var n protocol.Notice
		if err := n.Decode(payload); err != nil {
			c.w.fail("a malformed NOTICE: %v", err)
			return
		}
		c.notice(&n, sent)
	case protocol.OpMsg:
		var m protocol.Msg
		if err := m.Decode(payload); err != nil {
			c.w.fail("a malformed MSG: %v", err)
			return
		}
		c.message(&m, sent, c.acknowledge)
	case protocol.OpMsgRef:
		c.referred(payload, sent)
	case protocol.OpMsgBatch:
		var b protocol.MsgBatch
		if err := b.Decode(payload); err != nil {
			c.w.fail("a malformed MSG_BATCH: %v", err)
			return
		}
		c.batchDelivered(&b, sent)
		if c.g.isShared() {
			c.grant(protocol.CreditAdd, uint16(b.Count))
		}
	default:
	}
}

func (c *consumer) notice(n *protocol.Notice, sent sending) {
	if !c.reader {
		c.g.assigned(c, n, sent)
	}
	switch n.Kind {
	case protocol.NoticeAssign:
		delete(c.unconfirmed, n.Partition)
		c.owns[n.Partition] = n.OwnershipEpoch
		c.sub.AssignmentEpoch, c.sub.MembershipEpoch = max(c.sub.AssignmentEpoch, n.AssignmentEpoch), max(c.sub.MembershipEpoch, n.MembershipEpoch)
	case protocol.NoticeRevoke:
		if c.mute {
			c.unconfirmed[n.Partition] = true
			return
		}
		if c.owns[n.Partition] <= n.OwnershipEpoch { // otherwise it is about an earlier time
			delete(c.owns, n.Partition)
		}
		delete(c.unconfirmed, n.Partition)
	default:
	}
	mine := c.timer
	c.s.ask(protocol.OpControlAck, (&protocol.ControlAck{
		NoticeID: n.NoticeID, Kind: n.Kind, GroupID: n.GroupID, MembershipEpoch: n.MembershipEpoch,
		AssignmentEpoch: n.AssignmentEpoch, OwnershipEpoch: n.OwnershipEpoch, Result: protocol.ControlOK,
	}).AppendFrame(nil), func([]byte, error) {
		if c.timer == mine {
			c.pull(mine)
		}
	})
}

// deliveryCounterBits is the size of the counter below the leader epoch in a delivery id.
const deliveryCounterBits = 40

// message checks a delivery that was sent at a time, and answers it.
func (c *consumer) message(m *protocol.Msg, sent sending, acknowledge func(*protocol.Msg, *delivered)) {
	if c.g.unrecorded != nil {
		c.g.unrecorded(c, *m, sent)
		return
	}
	if c.g.check != nil {
		c.g.check(m)
		acknowledge(m, &delivered{})
		return
	}
	p := place{m.TopicID, m.Partition, m.Sequence}
	if c.r.keyed != nil {
		c.r.keyed(m)
	}
	if len(m.Value) < 16 {
		c.w.fail("partition %d delivers %d bytes at %d that nobody has published", p.partition, len(m.Value), p.seq)
		return
	}
	id := idOf(m.Value)
	if !c.r.sent(id) || !isValueOf(m.Value, id[0], id[1]) || m.ProducerID != id[0] || m.ProducerSeq != id[1] {
		c.w.fail("partition %d delivers message %v at %d, which was not published like that", p.partition, id, p.seq)
		return
	}
	if was, ok := c.r.who[p]; ok && was != id {
		c.w.fail("partition %d delivers message %v at %d, which was acknowledged as %v", p.partition, id, p.seq, was)
	}
	if delay := c.w.delayOf(id); delay > 0 {
		if c.w.early(sent.at, c.r.first[id], delay) {
			c.w.fail("partition %d delivers message %v at %d after %v of true time, although its delay is %v",
				p.partition, id, p.seq, sent.at-c.r.first[id], delay)
		}
		c.w.count(delayedMessage)
	}
	c.r.read(p, sent.at)
	if !c.r.fades {
		c.w.visible(p, id)
	}
	c.seen[p] = id
	c.got++
	if c.reader {
		acknowledge(m, &delivered{}) // retries of expired leases would hold back messages that it has yet to see
		return
	}
	if _, ok := c.owns[p.partition]; !ok && !c.unconfirmed[p.partition] && !c.g.isShared() {
		c.owns[p.partition] = m.OwnershipEpoch // the notice was lost with an earlier connection
	}
	// A node learns of a new epoch before its delivery loops stop. The delivery id holds the epoch in which a loop acted.
	if leased := replica.Epoch(m.DeliveryID >> deliveryCounterBits); sent.follower && leased < sent.epoch {
		sent.epoch = leased
	}
	if c.g.handle != nil {
		c.g.handle(c, *m, sent)
		return
	}
	d := c.g.delivery(c.sub.MemberID, m, p, id, sent)
	if c.g.jobs != nil {
		c.jobDelivered(p, id, m.Attempt, sent)
	}
	refused, permanent := poisonous(id)
	switch refused = refused && c.g.picky; {
	case refused && permanent:
		c.refuse(m, d, protocol.NackReject)
	case refused && m.Attempt%2 == 1:
		c.refuse(m, d, protocol.NackRetryNow)
	case refused:
		c.refuse(m, d, protocol.NackRetryLater)
	case c.w.chance(0.01):
		// It is forgotten, and its lease runs out.
	case c.w.chance(0.01):
		c.refuse(m, d, protocol.NackRetryNow)
	case c.g.isShared() && c.w.chance(0.05):
		c.release(m)
	case c.g.isShared() && m.Attempt == maxAttempts-1 && c.w.chance(0.3):
		// Forgotten too, which makes it a suspect.
	case c.g.isShared() && c.w.chance(0.3):
		c.work(*m, d)
	default:
		c.answering(m)
		acknowledge(m, d)
	}
}

func (c *consumer) acknowledge(m *protocol.Msg, d *delivered) {
	c.answering(m)
	d.tried = true
	c.ask(protocol.OpAck, (&protocol.Ack{
		SubscriptionID: c.sub.SubscriptionID, TopicID: m.TopicID, Partition: m.Partition, Sequence: m.Sequence,
		DeliveryID: m.DeliveryID, OwnershipEpoch: m.OwnershipEpoch,
	}).AppendFrame(nil), func([]byte) { d.confirm(c.w.now) })
}

// confirm notes that the broker has confirmed the message's acknowledgement.
func (d *delivered) confirm(now time.Duration) {
	if !d.acked {
		d.acked, d.ackedAt = true, now
	}
}

func (c *consumer) refuse(m *protocol.Msg, d *delivered, reason protocol.NackReason) {
	if c.g.isShared() && m.Attempt == maxAttempts-1 {
		c.g.jobs.refusedBeforeLast[place{m.TopicID, m.Partition, m.Sequence}] = true
	}
	c.answering(m)
	c.ask(protocol.OpNack, (&protocol.Nack{
		SubscriptionID: c.sub.SubscriptionID, TopicID: m.TopicID, Partition: m.Partition, Sequence: m.Sequence,
		DeliveryID: m.DeliveryID, OwnershipEpoch: m.OwnershipEpoch, Reason: reason,
	}).AppendFrame(nil), func([]byte) {
		d.refusals, d.refusedAt = max(d.refusals, int(m.Attempt)), c.w.now
		d.rejected = d.rejected || reason == protocol.NackReject
	})
}

// ask sends an answer to a delivery; done is called if it is taken.
func (c *consumer) ask(op protocol.Op, frame []byte, done func(result []byte)) {
	mine := c.timer
	c.s.ask(op, frame, func(result []byte, err error) {
		if err == nil {
			done(result)
			return
		}
		if c.timer == mine {
			if id := leaderOf(err); id != 0 {
				c.again(id)
			}
		}
	})
}
