package client

import (
	"math"
	"slices"

	"github.com/mortarmq/mortarmq/internal/batch"
)

// A run is one Message value that represents two or more messages of a stored batch. They have consecutive sequences
// and delivery ids, and were leased together. A run is queued and renewed as a unit, and RunBatch also acknowledges it
// as a unit. Other workers split a few messages at a time off the run. That keeps those messages in the CPU's cache
// until they are acknowledged, and gives the garbage collector fewer objects to scan. Applications never see a run.

// These are the sizes of the smallest stored batches that are queued as a single Message, called a run. RunBatch has a
// lower minimum, because it only borrows the batch's pooled memory. The other workers give that memory to the
// application.
const (
	minWholeBatchForRunBatch = 2
	minWholeBatchForOthers   = claimBatchSize + 1
)

// count returns how many messages m stands for.
func (m *Message) count() int { return 1 + int(m.extraMessageCount) }

// lastSequence returns the sequence of m's last message.
func (m *Message) lastSequence() uint64 { return m.Sequence + uint64(m.extraMessageCount) }

// deliveryIDOf returns the delivery id of a message that was leased together with m.
func (m *Message) deliveryIDOf(sequence uint64) uint64 { return m.deliveryID + sequence - m.Sequence }

// leasedWith reports whether m and other were leased together: they have the same ownership epoch, and their delivery
// ids are as far apart as their sequences.
func (m *Message) leasedWith(other *Message) bool {
	return m.deliveryID == other.deliveryIDOf(m.Sequence) && m.ownershipEpoch == other.ownershipEpoch
}

// holdsLease reports whether sequence is one of m's messages and its lease has not expired.
func (m *Message) holdsLease(sequence uint64) bool {
	return m.Sequence <= sequence && sequence <= m.lastSequence() && !m.expiredSeqs[sequence]
}

// expireSequence ends the delivery of the message of m that has the given sequence. If m stands for several messages,
// the others keep their leases. A worker may be reading m, so the sequence is only marked here, and splitStoredBatch
// ends its delivery later.
func (mb *member) expireSequence(m *Message, sequence uint64) {
	if m.extraMessageCount > 0 && m.Active() {
		if m.expiredSeqs == nil {
			m.expiredSeqs = map[uint64]bool{}
		}
		m.expiredSeqs[sequence] = true
		if len(m.expiredSeqs) < m.count() {
			return
		}
	}
	mb.endDelivery(m)
}

// splitFrontStoredBatch splits m, which stands for several messages and was taken from the front of l. Normally it
// fills batch with m's first messages, puts m back in l with the rest, and returns len(batch). If fewer than two
// messages would remain, or a lease has expired, it puts all of them back in l individually and returns 0.
func (mb *member) splitFrontStoredBatch(l *messageLane, m *Message, batch []*Message) int {
	// Take the content out of its pooled buffer, where it still is if it arrived for RunBatch.
	m.storedBatch.Detach()
	if m.expiredSeqs != nil || m.count() < len(batch)+2 {
		for _, single := range slices.Backward(mb.splitStoredBatch(make([]*Message, 0, claimBatchSize+1), m)) {
			l.queue.PushFront(single)
		}
		return 0
	}
	l.queue.PushFront(m)
	return len(mb.splitOffFirstMessages(batch[:0], m, len(batch)))
}

// prepareStoredBatchDelivery returns how many messages a stored batch of delivery d needs to be queued as a run, which
// is a single Message that stands for all of them. It also widens the credit window if RunBatch is running. There are
// no runs for retries or at a gateway. Nor are there any in a shared group or with ParallelKeys, where each message
// needs its own slot or lane.
func (mb *member) prepareStoredBatchDelivery(d *delivery) (least int) {
	switch in := mb.dispatcher.inbox; {
	case mb.dispatcher.isSharedGroup || mb.dispatcher.lanesPerPartition > 1 || d.attempt != 1 || mb.gateway != nil:
		return math.MaxInt
	case in.activeRunBatchCalls.Load() == 0:
		return minWholeBatchForOthers
	case in.mayWidenCreditWindow:
		mb.credit.widenWindow()
	}
	return minWholeBatchForRunBatch
}

// nextStoredBatch returns the next stored batch as a whole, or nil if its number of messages is below the argument
// least. Unless the run is for RunBatch, nextStoredBatch releases the member's lock while it verifies and copies the
// batch, because the other workers need that lock every few microseconds.
func (mb *member) nextStoredBatch(s *batch.Scanner, least int) *batch.Run {
	if s.NextCount() < least {
		return nil
	}
	if least == minWholeBatchForRunBatch {
		return s.NextRun()
	}
	mb.mu.Unlock()
	defer mb.mu.Lock()
	run := s.NextRun()
	if run != nil {
		run.Detach()
	}
	return run
}

// deliverStoredBatch is like deliver, but queues a whole stored batch as a single Message.
func (mb *member) deliverStoredBatch(d *delivery, run *batch.Run, cost int) error {
	part, err := mb.admitDelivery(d, run.Count(), cost)
	if part == nil {
		run.Release()
		return err
	}
	m := &Message{Sequence: run.Sequence(), storedBatch: run, extraMessageCount: uint16(run.Count() - 1)}
	mb.enqueue(part, d, m, cost)
	return nil
}

// copyDelivery copies the delivery state of m's message at index i into the empty Message to, and returns to. It does
// not copy the content.
func (m *Message) copyDelivery(i int, to *Message) *Message {
	to.Topic, to.Partition, to.Sequence, to.Attempt = m.Topic, m.Partition, m.Sequence+uint64(i), m.Attempt
	to.assignedPartition, to.deliveryID, to.ownershipEpoch =
		m.assignedPartition, m.deliveryID+uint64(i), m.ownershipEpoch
	to.startedTick, to.renewedTick, to.connectionLost = m.startedTick, m.renewedTick, m.connectionLost
	return to
}

// splitStoredBatch appends the individual messages of m to list. If m stands for several, they take over its buffer,
// which then never returns to its pool.
func (mb *member) splitStoredBatch(list []*Message, m *Message) []*Message {
	if m.extraMessageCount == 0 {
		return append(list, m)
	}
	if m.storedBatch == nil { // it was malformed
		return list
	}
	return mb.splitOffFirstMessages(list, m, m.count())
}

// splitOffFirstMessages appends the first n messages that m stands for to list, as individual messages. They inherit
// m's state, their part of its credit cost, and its place in the list of unfinished messages. m keeps any remaining
// messages.
func (mb *member) splitOffFirstMessages(list []*Message, m *Message, n int) []*Message {
	s := m.storedBatch.Scanner()
	first, cost, stage, active := len(list), m.creditBytes, m.processingStage.Load(), m.Active()
	for i := 0; i < n && s.Next(); i++ {
		single := m.copyDelivery(i, allocFromBlock(&mb.arena.messages))
		mb.arena.setContent(single, &s.Stored)
		single.creditBytes = min(uint32(s.Size), cost)
		if i == int(m.extraMessageCount) {
			// The last message takes what is left, because a prefetched batch is charged by an average message size.
			single.creditBytes = cost
		}
		if stage != 0 || !active {
			single.processingStage.Store(stage)
			single.ended.Store(!active)
		}
		list, cost = append(list, single), cost-single.creditBytes
	}
	if s.Err() != nil {
		mb.dropMalformedBatch(m, s.Err())
		clear(list[first:])
		return list[:first]
	}
	if !active {
		m.storedBatch = nil
		return list
	}
	singles := list[first:]
	m.assignedPartition.insertUnfinished(m, singles...)
	if n < m.count() {
		m.storedBatch.Advance(&s)
		m.Sequence, m.deliveryID = m.Sequence+uint64(n), m.deliveryID+uint64(n)
		m.extraMessageCount, m.creditBytes = m.extraMessageCount-uint16(n), cost
	} else {
		m.storedBatch = nil
		m.ended.Store(true)
		m.assignedPartition.removeUnfinished(m)
	}
	for sequence := range m.expiredSeqs {
		mb.endDelivery(singles[sequence-m.Sequence])
	}
	for i := 0; m.inRenewalQueue && i < len(singles); i++ {
		mb.renewLease(singles[i])
	}
	return list
}

// dropMalformedBatch ends the delivery of a stored batch whose checksums match but whose messages cannot be decoded. It
// sends no ACK or NACK, so the leases expire at the broker.
func (mb *member) dropMalformedBatch(m *Message, cause error) {
	mb.log.Error("corrupt delivery", "partition", m.Partition, "error", cause)
	m.storedBatch, m.connectionLost = nil, false
	mb.endDelivery(m)
}

// insertUnfinished inserts messages into the list of unfinished messages, before the element next. If next is nil, it
// appends them.
func (part *assignedPartition) insertUnfinished(next *Message, messages ...*Message) {
	back := &part.unfinishedTail
	if next != nil {
		back = &next.prev
	}
	last := *back
	for _, m := range messages {
		part.unfinishedIndex.add(m)
		m.prev = last
		if last == nil {
			part.unfinishedHead = m
		} else {
			last.next = m
		}
		last = m
	}
	last.next, *back = next, last
}

// removeUnfinished takes m out of the unfinished messages.
func (part *assignedPartition) removeUnfinished(m *Message) {
	part.unfinishedIndex.remove(m)
	if m.prev == nil {
		part.unfinishedHead = m.next
	} else {
		m.prev.next = m.next
	}
	if m.next == nil {
		part.unfinishedTail = m.prev
	} else {
		m.next.prev = m.prev
	}
	m.prev, m.next = nil, nil
}

// hasNoUnfinishedMessages reports whether the partition has no unfinished messages.
func (part *assignedPartition) hasNoUnfinishedMessages() bool { return part.unfinishedHead == nil }
