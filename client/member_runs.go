package client

import (
	"math"
	"slices"

	"github.com/mortarmq/mortarmq/internal/batch"
)

// A stored batch is kept as a run: one Message that stands for two or more, which have consecutive sequences and
// delivery ids and were leased together. It is queued and renewed as a unit, and RunBatch acknowledges it as one. Other
// workers split off a few messages at a time, so these are still in the CPU's cache when they are acknowledged, and the
// garbage collector sees few of them. Applications never see a run.

// The smallest batches that are kept as runs: for RunBatch, which borrows their pooled memory, and for other workers,
// which give it to the application.
const (
	minBorrowedRun = 2
	minOwnedRun    = claimBatchSize + 1
)

// count returns how many messages m stands for.
func (m *Message) count() int { return 1 + int(m.extraCount) }

// lastSequence returns the sequence of m's last message.
func (m *Message) lastSequence() uint64 { return m.Sequence + uint64(m.extraCount) }

// deliveryIDOf returns the delivery id of a message that was leased together with m.
func (m *Message) deliveryIDOf(sequence uint64) uint64 { return m.deliveryID + sequence - m.Sequence }

// leasedWith reports whether the delivery ids of m and other are as far apart as their sequences.
func (m *Message) leasedWith(other *Message) bool {
	return m.deliveryID == other.deliveryIDOf(m.Sequence) && m.ownershipEpoch == other.ownershipEpoch
}

// holdsLease reports whether sequence is one of m's messages and its lease has not expired.
func (m *Message) holdsLease(sequence uint64) bool {
	return m.Sequence <= sequence && sequence <= m.lastSequence() && !m.expiredSeqs[sequence]
}

// expireSequence ends the delivery of one message of m. The others of a run keep their leases. A worker may be reading
// the run, so the message is only marked, and splitRun ends it.
func (mb *member) expireSequence(m *Message, sequence uint64, done bool) {
	if m.extraCount > 0 && m.Active() {
		if m.expiredSeqs == nil {
			m.expiredSeqs = map[uint64]bool{}
		}
		m.expiredSeqs[sequence] = true
		if len(m.expiredSeqs) < m.count() {
			return
		}
	}
	mb.endDelivery(m, done)
}

// splitFront splits a run that was taken from the front of a lane. If it can fill batch and remain a run, it does so.
// Otherwise its messages replace it in the lane. The result is the number of messages in batch.
func (mb *member) splitFront(l *lane, m *Message, batch []*Message) int {
	m.run.Detach() // if it arrived for RunBatch
	if m.expiredSeqs != nil || m.count() < len(batch)+2 {
		for _, single := range slices.Backward(mb.splitRun(make([]*Message, 0, claimBatchSize+1), m)) {
			l.queue.PushFront(single)
		}
		return 0
	}
	l.queue.PushFront(m)
	return len(mb.splitOff(batch[:0], m, len(batch)))
}

// prepareForRuns returns the size of the smallest batch of a delivery that is kept whole, and widens the window for
// RunBatch. A shared group counts slots, and ParallelKeys chooses lanes, for each message.
func (mb *member) prepareForRuns(d *delivery) (least int) {
	switch in := mb.dispatch.inbox; {
	case mb.dispatch.shared || mb.dispatch.laneCount > 1 || d.attempt != 1 || mb.gateway != nil:
		return math.MaxInt
	case in.batchRunners.Load() == 0:
		return minOwnedRun
	case in.mayWidenWindow:
		mb.credit.widenWindow()
	}
	return minBorrowedRun
}

// nextRun returns the next record as a run, or nil if it has fewer than least messages. For workers other than
// RunBatch, which need the lock every few microseconds, it releases the lock while it verifies and copies the batch.
func (mb *member) nextRun(s *batch.Scanner, least int) *batch.Run {
	if s.NextCount() < least {
		return nil
	}
	if least == minBorrowedRun {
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

// deliverRun is deliver for a run.
func (mb *member) deliverRun(d *delivery, run *batch.Run, cost int) error {
	part, err := mb.admitDelivery(d, run.Count(), cost)
	if part == nil {
		run.Release()
		return err
	}
	m := &Message{Sequence: run.Sequence(), run: run, extraCount: uint16(run.Count() - 1)}
	mb.enqueue(part, d, m, cost)
	return nil
}

// copyDelivery copies the delivery state of the run's message i, but not its content, into the empty message to, and
// returns that.
func (m *Message) copyDelivery(i int, to *Message) *Message {
	to.Topic, to.Partition, to.Sequence, to.Attempt = m.Topic, m.Partition, m.Sequence+uint64(i), m.Attempt
	to.part, to.deliveryID, to.ownershipEpoch = m.part, m.deliveryID+uint64(i), m.ownershipEpoch
	to.startedAt, to.renewedAt, to.connectionLost = m.startedAt, m.renewedAt, m.connectionLost
	return to
}

// splitRun appends the messages of m to list. If m is a run they take over its buffer, which is then never reused.
func (mb *member) splitRun(list []*Message, m *Message) []*Message {
	if m.extraCount == 0 {
		return append(list, m)
	}
	if m.run == nil { // it was malformed
		return list
	}
	return mb.splitOff(list, m, m.count())
}

// splitOff appends to list the first n messages of the run m. They take over its state, their part of its
// cost and its place among the unfinished messages. m keeps the rest, if there is any.
func (mb *member) splitOff(list []*Message, m *Message, n int) []*Message {
	s := m.run.Scanner()
	first, cost, stage, active := len(list), m.cost, m.stage.Load(), m.Active()
	for i := 0; i < n && s.Next(); i++ {
		single := m.copyDelivery(i, allocFromBlock(&mb.arena.messages))
		mb.arena.setContent(single, &s.Stored)
		single.cost = min(uint32(s.Size), cost)
		if i == int(m.extraCount) {
			single.cost = cost // a referred run is charged by an average size
		}
		if stage != 0 || !active {
			single.stage.Store(stage)
			single.ended.Store(!active)
		}
		list, cost = append(list, single), cost-single.cost
	}
	if s.Err() != nil {
		mb.dropMalformed(m, s.Err())
		clear(list[first:])
		return list[:first]
	}
	if !active {
		m.run = nil
		return list
	}
	singles := list[first:]
	m.part.insert(m, singles...)
	if n < m.count() {
		m.run.Advance(&s)
		m.Sequence, m.deliveryID = m.Sequence+uint64(n), m.deliveryID+uint64(n)
		m.extraCount, m.cost = m.extraCount-uint16(n), cost
	} else {
		m.run = nil
		m.ended.Store(true)
		m.part.remove(m)
	}
	for sequence := range m.expiredSeqs {
		mb.endDelivery(singles[sequence-m.Sequence], mb.opts.Broadcast)
	}
	for i := 0; m.renewalDue && i < len(singles); i++ {
		mb.renewLease(singles[i])
	}
	return list
}

// dropMalformed ends a run whose checksums match but whose messages cannot be decoded. Their leases expire.
func (mb *member) dropMalformed(m *Message, cause error) {
	mb.log.Error("corrupt delivery", "partition", m.Partition, "error", cause)
	m.run, m.connectionLost = nil, false
	mb.endDelivery(m, false)
}

// insert adds messages to the unfinished ones before next, or at the end if that is nil.
func (part *assignedPartition) insert(next *Message, messages ...*Message) {
	back := &part.tail
	if next != nil {
		back = &next.prev
	}
	last := *back
	for _, m := range messages {
		part.index.add(m)
		m.prev = last
		if last == nil {
			part.head = m
		} else {
			last.next = m
		}
		last = m
	}
	last.next, *back = next, last
}

// remove takes m out of the unfinished messages.
func (part *assignedPartition) remove(m *Message) {
	part.index.remove(m)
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
}

// idle reports whether the partition has no unfinished messages.
func (part *assignedPartition) idle() bool { return part.head == nil }
