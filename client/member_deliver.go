package client

import (
	"fmt"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

// delivery holds the fields of a MSG or MSG_BATCH that describe the delivery rather than the stored message.
type delivery struct {
	partition, attempt uint16
	id, ownershipEpoch uint64
}

// onMessage handles a MSG.
func (mb *member) onMessage(m *protocol.Msg) error {
	keep := mb.arena.bytes.copyBytes
	return mb.deliver(&delivery{m.Partition, m.Attempt, m.DeliveryID, m.OwnershipEpoch}, &batch.Stored{
		Message:  batch.Message{Key: keep(m.Key), Value: keep(m.Value), Size: len(m.Key) + len(m.Value)},
		Sequence: m.Sequence, ProducerID: m.ProducerID, ProducerSeq: m.ProducerSeq,
		Redriven: m.Flags&protocol.MsgFlagRedriven != 0,
	})
}

// onBatch handles a MSG_BATCH. No message of a record is delivered unless its checksums match.
func (mb *member) onBatch(b *protocol.MsgBatch, from batch.Owner) error {
	d := delivery{partition: b.Partition, attempt: b.Attempt, id: b.DeliveryID, ownershipEpoch: b.OwnershipEpoch}
	s := batch.Scanner{Keep: mb.arena.bytes.copyBytes, Owner: from}
	if mb.gateway != nil {
		s.Keep = nil // gatewayState.newMessage copies each message
	}
	s.Reset(b.Records)
	defer s.Close()
	n, least := uint32(0), mb.prepareStoredBatchDelivery(&d)
	for n < b.Count {
		run := mb.nextStoredBatch(&s, least)
		var err error
		count := 1
		if next := b.Sequence + uint64(n); run == nil && s.Next() && s.Sequence == next {
			err = mb.deliver(&d, &s.Stored)
		} else if run != nil && run.Sequence() == next && uint32(run.Count()) <= b.Count-n {
			count = run.Count()
			err = mb.deliverStoredBatch(&d, run, run.Size())
		} else {
			break
		}
		if err != nil {
			return err
		}
		n, d.id = n+uint32(count), d.id+uint64(count)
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
	part, err := mb.admitDelivery(d, 1, m.Size)
	if part == nil {
		return err
	}
	if d.attempt > 1 {
		mb.endOlderDelivery(part, m.Sequence)
	}
	if mb.gateway != nil {
		mb.enqueue(part, d, mb.gateway.newMessage(m), m.Size)
		return nil
	}
	// Its fields are set one by one, because copying a whole struct would cost write barriers.
	msg := allocFromBlock(&mb.arena.messages)
	mb.arena.setContent(msg, m)
	mb.enqueue(part, d, msg, m.Size)
	return nil
}

// admitDelivery charges count messages to the credit window. It returns their partition, or nil if they are not to be
// kept.
//
// A closing member keeps the messages without handing them out. Their leases must last until LEAVE, and returning their
// credit would only make the broker send more.
func (mb *member) admitDelivery(d *delivery, count, cost int) (*assignedPartition, error) {
	if err := mb.credit.spend(count, cost); err != nil {
		return nil, err
	}
	part := mb.ensurePartition(d.partition)
	if !part.owned && d.ownershipEpoch > part.revokedEpoch {
		// A member that has rejoined gets no ASSIGN for the partitions that it keeps.
		part.owned, part.ownershipEpoch = true, d.ownershipEpoch
		mb.callbacks.queueAssign(part)
	}
	if !part.owned || d.ownershipEpoch < part.ownershipEpoch || part.pendingRevoke != nil {
		// The partition was revoked after these were sent. The broker delivers them to the new owner.
		mb.credit.addOwed(count, cost, mb.credit.choosePace(part, count))
		return nil, nil
	}
	return part, nil
}

// enqueue makes msg an unfinished message of part and offers it to the workers.
func (mb *member) enqueue(part *assignedPartition, d *delivery, msg *Message, cost int) {
	msg.Topic, msg.Partition, msg.Attempt = mb.topic.Name, part.globalID, d.attempt
	msg.assignedPartition = part
	msg.deliveryID, msg.ownershipEpoch = d.id, d.ownershipEpoch
	msg.creditBytes, msg.startedTick, msg.renewedTick = uint32(cost), mb.connectedTicks, mb.connectedTicks
	part.insertUnfinished(nil, msg)
	mb.active.add(part)
	if mb.slotAccount != nil {
		mb.slotAccount.takeSlot()
	}
	l := mb.dispatcher.laneFor(part, msg)
	l.queue.Push(msg)
	mb.dispatcher.offerLaneIfReady(l)
}

// endOlderDelivery ends the older delivery of a redelivered message, whose lease has expired at the broker.
func (mb *member) endOlderDelivery(part *assignedPartition, sequence uint64) {
	if m := part.unfinishedIndex.find(part.unfinishedHead, sequence); m != nil {
		mb.expireSequence(m, sequence)
	}
}

// ensurePartition returns the member's state for a partition, and creates it if necessary.
func (mb *member) ensurePartition(id uint16) *assignedPartition {
	if mb.lastUsedPartition != nil && mb.lastUsedPartition.id == id { // consecutive messages usually share a partition
		return mb.lastUsedPartition
	}
	part := mb.partitionsByID[id]
	if part == nil {
		part = &assignedPartition{member: mb, id: id, globalID: mb.placementInfo.placementPartitionBase + id}
		for range mb.dispatcher.lanesPerPartition {
			part.lanes = append(part.lanes, &messageLane{part: part})
		}
		mb.partitionsByID[id] = part
		mb.partitionCount.raise(id + 1)
	}
	mb.lastUsedPartition = part
	return part
}

// endAllDeliveries ends every delivery of a partition.
func (mb *member) endAllDeliveries(part *assignedPartition) {
	for part.unfinishedHead != nil {
		mb.endDelivery(part.unfinishedHead)
	}
	part.dropEndedFromLanes()
}

// endDelivery ends the delivery of m and returns its credit. It is idempotent.
func (mb *member) endDelivery(m *Message) {
	if m.ended.Load() {
		return
	}
	carried := mb.resumption.isCarriedOver(m)
	mb.endDeliveryWithoutCredit(m)
	if mb.sub.connected && !carried {
		mb.credit.addOwed(m.count(), int(m.creditBytes), mb.credit.choosePace(m.assignedPartition, m.count()))
	}
}

// endDeliveryWithoutCredit ends the delivery of an active message. The caller returns its credit.
func (mb *member) endDeliveryWithoutCredit(m *Message) {
	m.ended.Store(true)
	m.assignedPartition.removeUnfinished(m)
	if mb.slotAccount != nil {
		mb.slotAccount.onDeliveryEnded(m)
	}
	mb.leaderlessMode.onDeliveryEnded(m)
	mb.gateway.onDeliveryEnded(m)
	if mb.resumption.isCarriedOver(m) {
		delete(mb.resumption.carriedOver, m)
		if mb.sub.connected {
			mb.credit.returnCreditSoon() // the application can take one more message
		}
	}
}
