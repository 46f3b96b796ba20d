package client

// lostAck names the message of an ACK that may not be committed.
type lostAck struct {
	partition uint16
	sequence  uint64
}

// maxLost bounds lostAcks to the largest window. Beyond it, Close reports too low a number.
const maxLost = maxCreditCount

// lostAcks are the ACKs that were lost with a connection, or missed it, and were not repeated.
type lostAcks map[lostAck]struct{}

// add records that the ACKs of count messages from m on may not be committed.
func (l lostAcks) add(m *Message, count int) {
	for name := range l {
		if len(l)+count <= maxLost {
			break
		}
		delete(l, name)
	}
	for i := range count {
		l[lostAck{m.part.id, m.Sequence + uint64(i)}] = struct{}{}
	}
}

// addLate counts an ACK as lost if the message's connection broke before it.
func (l lostAcks) addLate(m *Message) {
	if m.cut {
		m.cut = false
		l.add(m, m.count())
	}
}

// missing returns how many of count messages from m on have no ACK in l, not even one of an earlier delivery.
func (l lostAcks) missing(m *Message, count int) (n int) {
	for i := range count {
		if _, lost := l[lostAck{m.part.id, m.Sequence + uint64(i)}]; !lost {
			n++
		}
	}
	return n
}
