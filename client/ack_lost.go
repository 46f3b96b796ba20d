package client

// lostAck names the message of an ACK that may not be committed.
type lostAck struct {
	partition uint16
	sequence  uint64
}

// maxLost bounds lostAcks to the largest window, which is the most that one connection can lose.
const maxLost = maxCreditCount

// lostAcks are the ACKs that were lost with a connection, or missed it, and were not repeated.
type lostAcks map[lostAck]struct{}

// add records an ACK that may not be committed. If it is not, the message is redelivered and gets another.
func (l lostAcks) add(m *Message) {
	for name := range l {
		if len(l)+m.count() <= maxLost {
			break
		}
		delete(l, name)
	}
	for i := range m.count() {
		l[lostAck{m.part.id, m.Sequence + uint64(i)}] = struct{}{}
	}
}

// addLate counts an ACK as lost if the message's connection broke before it.
func (l lostAcks) addLate(m *Message) {
	if m.cut {
		m.cut = false
		l.add(m)
	}
}

// missing returns how many of m's messages have no ACK in l, not even one of an earlier delivery.
func (l lostAcks) missing(m *Message) (n int) {
	for i := range m.count() {
		if _, lost := l[lostAck{m.part.id, m.Sequence + uint64(i)}]; !lost {
			n++
		}
	}
	return n
}
