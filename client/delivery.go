package client

import (
	"bytes"
	"fmt"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

func (a *answer) tell(err error) {
	if a.waiter != nil {
		a.waiter <- err // has room for it
	}
}

// clear ends every delivery of a partition.
func (k *Consumer) clear(part *assigned) {
	for part.head != nil {
		k.end(part.head, false)
	}
	for i := range part.lanes {
		for queue := &part.lanes[i].queue; queue.Len() > 0; {
			queue.Take()
		}
	}
}

// end takes m off the books; done says that nobody needs to see it again. Ending it twice does nothing.
func (k *Consumer) end(m *Message, done bool) {
	if m.ended.Load() {
		return
	}
	m.ended.Store(true)
	if k.opts.CumulativeAcks {
		m.part.unsettled.ended(m.Sequence, done)
	}
	part := m.part
	if m.prev == nil {
		part.head = m.next
	} else {
		m.prev.next = m.next
	}
	if m.next == nil {
		part.tail = m.prev
	} else {
		m.next.prev = m.prev
	}
	m.prev, m.next = nil, nil
	if k.seat != nil {
		k.seat.ended(m)
	}
	if k.live {
		k.credit.add(int(m.cost))
	}
	k.detachment.ended(m)
}

// finish ends m for the application and tells the broker.
func (k *Consumer) finish(m *Message, op protocol.Op, reason protocol.NackReason, waiter chan error) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if m.ended.Load() || k.gone { // the group was left: what was at hand is delivered to another member
		if op == protocol.OpAck {
			k.late(m)
		}
		return ErrDeliveryEnded
	}
	if reason == protocol.NackReject {
		m.part.rejects++
	}
	if op == protocol.OpAck && waiter == nil {
		k.ack(m)
	} else {
		k.request(answer{m: m, op: op, reason: reason, waiter: waiter})
	}
	k.end(m, op == protocol.OpAck || reason == protocol.NackReject || k.opts.Broadcast)
	k.settleRevoke(m.part)
	return nil
}

// late takes note of an ACK that finds its connection lost.
func (k *Consumer) late(m *Message) {
	if m.cut {
		m.cut = false
		k.lose(m)
	}
}

// isLost reports whether an ACK of m, perhaps of an earlier delivery, may not be on record.
func (k *Consumer) isLost(m *Message) bool {
	_, lost := k.lost[lostAck{m.part.id, m.Sequence}]
	return lost
}

// lose takes note of an ACK that may not be on record. If it is not, the message comes again, here or elsewhere, and has another one.
func (k *Consumer) lose(m *Message) {
	for name := range k.lost {
		if len(k.lost) < maxLost {
			break
		}
		delete(k.lost, name)
	}
	k.lost[lostAck{m.part.id, m.Sequence}] = struct{}{}
}

// request sends an ACK or NACK and remembers that its answer is to come.
func (k *Consumer) request(a answer) {
	if k.detachment.takes(&a) {
		return
	}
	if k.gone {
		a.tell(ErrConnectionLost) // as for what is still in hand when it is closed
		return
	}
	k.flushAcks()
	m := a.m
	c, _ := k.out.Reserve(maxFrame)
	if a.op == protocol.OpAck {
		ack := protocol.Ack{SubscriptionID: k.subID, TopicID: k.topic.ID, Partition: m.part.id, Sequence: m.Sequence,
			DeliveryID: m.deliveryID, OwnershipEpoch: m.ownershipEpoch, Flags: a.flags}
		c.Buf = ack.AppendFrame(c.Buf)
	} else {
		nack := protocol.Nack{SubscriptionID: k.subID, TopicID: k.topic.ID, Partition: m.part.id, Sequence: m.Sequence,
			DeliveryID: m.deliveryID, OwnershipEpoch: m.ownershipEpoch, Reason: a.reason}
		if a.release {
			nack.Flags = protocol.NackFlagRelease
		}
		c.Buf = nack.AppendFrame(c.Buf)
	}
	k.out.Commit(c)
	a.held, a.ranged = k.tick-m.renewed, 0
	k.answers.Push(a)
}

func (k *Consumer) progress(m *Message) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if m.ended.Load() {
		return ErrDeliveryEnded
	}
	m.born = k.tick
	k.renew(m)
	return nil
}

func (k *Consumer) renew(m *Message) {
	k.request(answer{m: m, op: protocol.OpAck, flags: protocol.AckFlagProgress})
	m.renewed = k.tick
}

func (k *Consumer) acknowledged(op protocol.Op, refusal *protocol.Error) error {
	if k.answers.Len() == 0 || k.answers.Front().requestOp() != op {
		return fmt.Errorf("client: unexpected response to %v: no such request is in flight", op)
	}
	for range max(k.answers.Front().ranged, 1) {
		k.settleAnswer(k.answers.Take(), refusal)
	}
	k.credit.answered()
	return nil
}

func (a *answer) requestOp() protocol.Op {
	if a.ranged > 0 {
		return protocol.OpAckRanges
	}
	return a.op
}

// settleAnswer applies the broker's response to one message.
func (k *Consumer) settleAnswer(a answer, refusal *protocol.Error) {
	if len(k.lost) > 0 && a.m != nil && a.flags&protocol.AckFlagProgress == 0 && (refusal == nil || refusal.Code == protocol.CodeDLQUnavailable) {
		delete(k.lost, lostAck{a.m.part.id, a.m.Sequence})
	}
	switch {
	case a.m == nil: // inquire's: a refusal for want of a majority was noted before
	case refusal == nil:
		delete(a.m.part.ranOut, a.m.Sequence)
		a.tell(nil)
	case refusal.Code == protocol.CodeDLQUnavailable:
		// The message is given up, which is on record; the broker itself goes on trying to write its dead letter.
		k.client.cfg.Logger.Warn("dead-letter write failed; the broker will retry", "topic", k.topic.Name, "partition", a.m.Partition,
			"sequence", a.m.Sequence, "error", refusal)
		a.tell(refusal)
	case refusal.Code.Retriable() && a.flags&protocol.AckFlagProgress == 0:
		if !a.again {
			a.again = true
			k.stuck++
		}
		a.refusal = refusal
		k.retry = append(k.retry, a) // the credit account bounds it
		return
	default:
		k.client.cfg.Logger.Debug("delivery not ended", "topic", k.topic.Name, "partition", a.m.Partition,
			"sequence", a.m.Sequence, "error", refusal)
		if a.again { // a cluster that has lost its majority may still commit what it refuses
			a.tell(fmt.Errorf("an earlier attempt got a temporary error and may still have been committed: %w", refusal))
		} else {
			a.tell(refusal)
		}
		if refusal.Code == protocol.CodeUnknownDelivery {
			k.expired(&a)
		}
	}
	if a.again {
		k.stuck--
	}
	if a.reason == protocol.NackReject {
		a.m.part.rejects--
	}
	if k.closing && k.answers.Len() == 0 {
		k.takers.Broadcast()
	}
}

// delivery is what a MSG or MSG_BATCH adds to a stored message.
type delivery struct {
	partition, attempt uint16
	id, ownershipEpoch uint64
}

// message takes in a MSG.
func (k *Consumer) message(m *protocol.Msg) error {
	return k.deliver(&delivery{m.Partition, m.Attempt, m.DeliveryID, m.OwnershipEpoch}, &batch.Stored{
		Message:  batch.Message{Key: k.keep(m.Key), Value: k.keep(m.Value), Size: len(m.Key) + len(m.Value)},
		Sequence: m.Sequence, ProducerID: m.ProducerID, ProducerSeq: m.ProducerSeq, Redriven: m.Flags&protocol.MsgFlagRedriven != 0,
	})
}

// deliver queues a message for the application, which keeps the memory that m refers to.
func (k *Consumer) deliver(d *delivery, m *batch.Stored) error {
	cost := m.Size
	if err := k.credit.spend(cost); err != nil {
		return err
	}
	part := k.part(d.partition)
	if !part.owned && d.ownershipEpoch > part.fenced {
		part.owned, part.epoch = true, d.ownershipEpoch // a member that rejoined gets no notice for what it keeps
		k.callAssign(part)
	}
	if !part.owned || d.ownershipEpoch < part.epoch || part.revoke != nil {
		k.credit.add(cost) // sent before the broker knew; it delivers the message to the new owner
		return nil
	}
	// While closing it is not handed out any more, but kept: its lease must last until LEAVE, and its credit brings no others.
	if d.attempt > 1 {
		k.supersede(part, m.Sequence)
		if held, ranOut := part.ranOut[m.Sequence]; ranOut {
			delete(part.ranOut, m.Sequence)
			k.learnLease(held)
		}
	}
	msg := carve(&k.msgs) // zeroed; set field by field, which spares the write barriers of copying the whole
	msg.Topic, msg.Partition, msg.Sequence = k.topic.Name, k.share.first+d.partition, m.Sequence
	if len(m.Key) > 0 {
		msg.Key = m.Key
	}
	if len(m.Value) > 0 {
		msg.Value = m.Value
	}
	msg.Attempt, msg.ProducerID, msg.ProducerSeq = d.attempt, m.ProducerID, m.ProducerSeq
	msg.Redriven = m.Redriven
	msg.storedAtMs = m.StoredAtMs
	if raw := rawPropertiesOf(&m.Message); m.Batched && raw.any() {
		msg.properties = carve(&k.properties)
		*msg.properties = raw
	}
	msg.consumer, msg.part = k, part
	msg.deliveryID, msg.ownershipEpoch = d.id, d.ownershipEpoch
	msg.cost, msg.born, msg.renewed = uint32(cost), k.tick, k.tick
	if part.tail == nil {
		part.head = msg
	} else {
		part.tail.next, msg.prev = msg, part.tail
	}
	part.tail = msg
	if k.seat != nil {
		k.seat.arrived()
	}
	l := k.lane(part, msg)
	l.queue.Push(msg)
	if k.opts.CumulativeAcks {
		part.unsettled.arrived(m.Sequence)
	}
	k.offer(l)
	return nil
}

// supersede ends an older delivery of a message that has come again: its lease has run out at the broker.
func (k *Consumer) supersede(part *assigned, sequence uint64) {
	for m := part.head; m != nil; m = m.next {
		if m.Sequence == sequence {
			k.end(m, false)
			k.learnLease(k.tick - m.renewed)
			return
		}
	}
}

func (k *Consumer) part(id uint16) *assigned {
	if k.recent != nil && k.recent.id == id { // messages of a partition come in runs
		return k.recent
	}
	part := k.parts[id]
	if part == nil {
		part = k.newAssigned(id)
		k.parts[id] = part
	}
	k.recent = part
	return part
}

// carve returns a zeroed element of *block, and allocates a new block when that is used up.
func carve[T any](block *[]T) *T {
	if len(*block) == 0 {
		*block = make([]T, messageBlock)
	}
	v := &(*block)[0]
	*block = (*block)[1:]
	return v
}

// keep copies b out of the receive buffer.
func (k *Consumer) keep(b []byte) []byte {
	if len(b) == 0 {
		return nil
	}
	if len(b) > valueBlock/4 {
		return bytes.Clone(b)[:len(b):len(b)]
	}
	if len(k.bytes) < len(b) {
		k.bytes = make([]byte, valueBlock)
	}
	own := k.bytes[:len(b):len(b)]
	k.bytes = k.bytes[len(b):]
	copy(own, b)
	return own
}
