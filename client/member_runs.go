package client

import (
	"slices"

	"github.com/mortarmq/mortarmq/internal/batch"
)

// While RunBatch is running, a stored batch is kept as a run: one Message that stands for all of its messages, which
// have consecutive sequences and delivery ids and were leased together. It is queued, renewed, acknowledged and ended
// as a unit. When its messages must go separate ways, split replaces it with ordinary ones. Applications never see one.

// count returns how many messages m stands for.
func (m *Message) count() int { return 1 + int(m.more) }

// hasLapsed reports whether the broker has ended the delivery of message i of a run that goes on.
func (m *Message) hasLapsed(i int) bool { return m.lapsed[i] }

// holds reports whether sequence is one of m's messages and has not lapsed.
func (m *Message) holds(sequence uint64) bool {
	return m.Sequence <= sequence && sequence <= m.Sequence+uint64(m.more) && !m.hasLapsed(int(sequence-m.Sequence))
}

// lapse is end for message i of m. The others of a run keep their leases. A worker may be reading the run, so the
// message is only marked, and split ends it.
func (mb *member) lapse(m *Message, i int, done bool) {
	if m.more > 0 && m.Active() {
		if m.lapsed == nil {
			m.lapsed = map[int]bool{}
		}
		if m.lapsed[i] = true; len(m.lapsed) < m.count() {
			return
		}
	}
	mb.end(m, done)
}

// splitFront replaces a run that was taken from the front of a lane with its messages.
func (mb *member) splitFront(l *lane, m *Message) {
	for _, single := range slices.Backward(mb.split(nil, m)) {
		l.queue.PushFront(single)
	}
}

// keepsRuns reports whether a delivery's batches are kept whole. A shared group counts slots, and ParallelKeys chooses
// lanes, for each message.
func (mb *member) keepsRuns(d *delivery) bool {
	return mb.dispatch.inbox.borrowers.Load() > 0 && !mb.dispatch.shared && mb.dispatch.lanes == 1 && d.attempt == 1
}

// deliverRun is deliver for a run.
func (mb *member) deliverRun(d *delivery, run *batch.Run) error {
	part, err := mb.receive(d, run.Count(), run.Size())
	if part == nil {
		run.Release()
		return err
	}
	m := &Message{Sequence: run.Sequence(), run: run, more: uint16(run.Count() - 1)}
	mb.enqueue(part, d, m, run.Size())
	return nil
}

// nth returns the delivery of a run's message i, without its content.
func (m *Message) nth(i int) *Message {
	return &Message{
		Topic: m.Topic, Partition: m.Partition, Sequence: m.Sequence + uint64(i), Attempt: m.Attempt,
		member: m.member, part: m.part, deliveryID: m.deliveryID + uint64(i), ownershipEpoch: m.ownershipEpoch,
		startedAt: m.startedAt, renewed: m.renewed, cut: m.cut,
	}
}

// split appends the messages of m to list. If m is a run they take over its state, its place among the unfinished
// messages and its buffer, which is then never reused.
func (mb *member) split(list []*Message, m *Message) []*Message {
	if m.more == 0 {
		return append(list, m)
	}
	if m.run == nil { // it was malformed
		return list
	}
	first, s := len(list), m.run.Scanner()
	for i := 0; s.Next(); i++ {
		single := m.nth(i)
		mb.arena.setContent(single, &s.Stored)
		single.cost = uint32(s.Size)
		single.turn.Store(m.turn.Load())
		single.ended.Store(m.ended.Load())
		list = append(list, single)
	}
	if s.Err() != nil {
		mb.dropMalformed(m, s.Err())
		return list[:first]
	}
	if m.run = nil; !m.ended.Swap(true) {
		for _, single := range list[first:] {
			m.part.insert(single, m)
		}
		m.part.remove(m)
		for i := range m.lapsed {
			mb.end(list[first+i], mb.opts.Broadcast)
		}
	}
	return list
}

// dropMalformed ends a run whose checksums match but whose messages cannot be decoded. Their leases expire.
func (mb *member) dropMalformed(m *Message, cause error) {
	mb.log.Error("corrupt delivery", "partition", m.Partition, "error", cause)
	m.run, m.cut = nil, false
	mb.end(m, false)
}

// insert adds m to the unfinished messages before next, or at the end if that is nil.
func (part *assigned) insert(m, next *Message) {
	part.index.add(m)
	if m.next = next; next == nil {
		m.prev, part.tail = part.tail, m
	} else {
		m.prev, next.prev = next.prev, m
	}
	if m.prev == nil {
		part.head = m
	} else {
		m.prev.next = m
	}
}

// remove takes m out of the unfinished messages.
func (part *assigned) remove(m *Message) {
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
func (part *assigned) idle() bool { return part.head == nil }
