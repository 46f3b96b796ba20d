package client

// maxScanSteps is how many messages the linear searches may visit within one tick before sequenceIndex builds its map.
const maxScanSteps = 64 << 10

// sequenceIndex finds a partition's unfinished messages by sequence. Redeliveries are usually rare, so it scans the
// list, and keeps a map only while they come in bulk. The member resets it every tick.
type sequenceIndex struct {
	scanSteps  int
	bySequence map[uint64]*Message
}

// find searches the list that begins with head, and returns the Message that holds a lease on sequence, or nil.
func (x *sequenceIndex) find(head *Message, sequence uint64) *Message {
	if x.bySequence == nil && x.scanSteps >= maxScanSteps {
		x.bySequence = map[uint64]*Message{}
		for m := head; m != nil; m = m.next {
			x.add(m)
		}
	}
	if x.bySequence != nil {
		if m := x.bySequence[sequence]; m != nil && m.holdsLease(sequence) {
			return m
		}
		return nil
	}
	for m := head; m != nil; m = m.next {
		x.scanSteps++
		if m.holdsLease(sequence) {
			return m
		}
	}
	return nil
}

func (x *sequenceIndex) add(m *Message) {
	for i := 0; x.bySequence != nil && i < m.count(); i++ {
		sequence := m.Sequence + uint64(i)
		if other := x.bySequence[sequence]; other == nil || other.Attempt <= m.Attempt { // keep the latest delivery
			x.bySequence[sequence] = m
		}
	}
}

func (x *sequenceIndex) remove(m *Message) {
	for i := 0; x.bySequence != nil && i < m.count(); i++ {
		if sequence := m.Sequence + uint64(i); x.bySequence[sequence] == m {
			delete(x.bySequence, sequence)
		}
	}
}
