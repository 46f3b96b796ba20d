package client

import (
	"fmt"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

// messageBlock and valueBlock are how many Message structs, and bytes of keys and values, are allocated at once.
const (
	messageBlock = 64
	valueBlock   = 64 << 10
)

// delivery is what a MSG or MSG_BATCH adds to a stored message.
type delivery struct {
	partition, attempt uint16
	id, ownershipEpoch uint64
}

// onMessage handles a MSG.
func (mb *member) onMessage(m *protocol.Msg) error {
	return mb.deliver(&delivery{m.Partition, m.Attempt, m.DeliveryID, m.OwnershipEpoch}, &batch.Stored{
		Message:  batch.Message{Key: mb.keep(m.Key), Value: mb.keep(m.Value), Size: len(m.Key) + len(m.Value)},
		Sequence: m.Sequence, ProducerID: m.ProducerID, ProducerSeq: m.ProducerSeq,
		Redriven: m.Flags&protocol.MsgFlagRedriven != 0,
	})
}

// onBatch handles a MSG_BATCH. No message of a record is delivered unless its checksums match.
func (mb *member) onBatch(b *protocol.MsgBatch) error {
	d := delivery{partition: b.Partition, attempt: b.Attempt, id: b.DeliveryID, ownershipEpoch: b.OwnershipEpoch}
	s := batch.Scanner{Keep: mb.keep}
	s.Reset(b.Records)
	n := uint32(0)
	for ; n < b.Count && s.Next() && s.Sequence == b.Sequence+uint64(n); n++ {
		if err := mb.deliver(&d, &s.Stored); err != nil {
			return err
		}
		d.id++
	}
	mismatch := n != b.Count || s.Next()
	if err := s.Err(); err != nil {
		return fmt.Errorf("client: corrupt delivery from partition %d: %w", b.Partition, err)
	}
	if mismatch {
		return fmt.Errorf("client: a MSG_BATCH from partition %d does not hold the announced %d messages "+
			"from sequence %d", b.Partition, b.Count, b.Sequence)
	}
	return nil
}

// deliver queues a message for the application, which keeps the memory that m refers to.
func (mb *member) deliver(d *delivery, m *batch.Stored) error {
	cost := m.Size
	if err := mb.credit.spend(cost); err != nil {
		return err
	}
	part := mb.part(d.partition)
	if !part.owned && d.ownershipEpoch > part.fenced {
		part.owned, part.epoch = true, d.ownershipEpoch // a member that rejoined gets no notice for what it keeps
		mb.callAssign(part)
	}
	if !part.owned || d.ownershipEpoch < part.epoch || part.revoke != nil {
		mb.credit.add(cost) // sent before the broker knew; it delivers the message to the new owner
		return nil
	}
	// A closing member keeps the message without handing it out: its lease must last until LEAVE, and returning its
	// credit would only bring more messages.
	if d.attempt > 1 {
		mb.supersede(part, m.Sequence)
		if held, ok := part.expiredAfter[m.Sequence]; ok {
			delete(part.expiredAfter, m.Sequence)
			mb.learnLease(held)
		}
	}
	msg := carve(&mb.msgs) // set field by field, to avoid the write barriers of copying the whole struct
	msg.Topic, msg.Partition, msg.Sequence = mb.topic.Name, mb.share.first+d.partition, m.Sequence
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
		msg.properties = carve(&mb.properties)
		*msg.properties = raw
	}
	msg.member, msg.part = mb, part
	msg.deliveryID, msg.ownershipEpoch = d.id, d.ownershipEpoch
	msg.cost, msg.startedAt, msg.renewed = uint32(cost), mb.tick, mb.tick
	if part.tail == nil {
		part.head = msg
	} else {
		part.tail.next, msg.prev = msg, part.tail
	}
	part.tail = msg
	if mb.seat != nil {
		mb.seat.arrived()
	}
	l := mb.lane(part, msg)
	l.queue.Push(msg)
	if mb.opts.CumulativeAcks {
		part.unsettled.arrived(m.Sequence)
	}
	mb.offer(l)
	return nil
}

// supersede ends the older delivery of a redelivered message, whose lease has expired at the broker.
func (mb *member) supersede(part *assigned, sequence uint64) {
	for m := part.head; m != nil; m = m.next {
		if m.Sequence == sequence {
			mb.end(m, false)
			mb.learnLease(mb.tick - m.renewed)
			return
		}
	}
}

func (mb *member) part(id uint16) *assigned {
	if mb.recent != nil && mb.recent.id == id { // messages of a partition come in runs
		return mb.recent
	}
	part := mb.parts[id]
	if part == nil {
		part = mb.newAssigned(id)
		mb.parts[id] = part
	}
	mb.recent = part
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
func (mb *member) keep(b []byte) []byte {
	if len(b) == 0 {
		return nil
	}
	return mb.bytes.keep(b)
}

// clear ends every delivery of a partition.
func (mb *member) clear(part *assigned) {
	for part.head != nil {
		mb.end(part.head, false)
	}
	for i := range part.lanes {
		for queue := &part.lanes[i].queue; queue.Len() > 0; {
			queue.Take()
		}
	}
}

// end ends the delivery of m and returns its credit. done says that it will not be redelivered. It is idempotent.
func (mb *member) end(m *Message, done bool) {
	if m.ended.Load() {
		return
	}
	m.ended.Store(true)
	if mb.opts.CumulativeAcks {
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
	if mb.seat != nil {
		mb.seat.ended(m)
	}
	if mb.connected {
		mb.credit.add(int(m.cost))
	}
	mb.detachment.ended(m)
}
