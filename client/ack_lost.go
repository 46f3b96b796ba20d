package client

// lostAck identifies a message whose ACK may not be committed.
type lostAck struct {
	partition uint16
	sequence  uint64
}

// maxLostAcks bounds the size of lostAcks to the largest credit window. If more ACKs are lost, Close reports too low a
// number.
const maxLostAcks = maxCreditCount

// lostAcks is the set of ACKs that the broker may not have committed. They were in flight when a connection broke, or
// were made after it broke, and the broker has not confirmed them since.
type lostAcks map[lostAck]struct{}

// add records that the ACKs of count consecutive messages, beginning with m, may not be committed.
func (l lostAcks) add(m *Message, count int) {
	for name := range l {
		if len(l)+count <= maxLostAcks {
			break
		}
		delete(l, name)
	}
	for i := range count {
		l[lostAck{m.assignedPartition.id, m.Sequence + uint64(i)}] = struct{}{}
	}
}

// addIfDisconnected records the ACK of m as lost if m's delivery ended because its connection broke.
func (l lostAcks) addIfDisconnected(m *Message) {
	if m.connectionLost {
		m.connectionLost = false
		l.add(m, m.count())
	}
}

// countNotLost returns how many of the count messages starting at m are not in l.
func (l lostAcks) countNotLost(m *Message, count int) (n int) {
	for i := range count {
		if _, lost := l[lostAck{m.assignedPartition.id, m.Sequence + uint64(i)}]; !lost {
			n++
		}
	}
	return n
}
