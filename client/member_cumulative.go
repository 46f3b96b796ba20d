package client

// ackHandledMessages acknowledges messages of a partition that were handled one after another, for
// ConsumerOptions.CumulativeAcks.
func (mb *member) ackHandledMessages(part *assignedPartition, batch []*Message) {
	if len(batch) == 0 {
		return
	}
	mb.mu.Lock()
	defer mb.mu.Unlock()
	if mb.tryAckAsRange(part, batch) {
		return
	}
	for _, m := range batch {
		if m.Active() {
			mb.ackWithoutWaiting(m)
			mb.endDelivery(m)
		} else if m.processingStage.Load() >= stageHandled {
			mb.acks.lostAcks.addIfDisconnected(m)
		}
	}
	mb.tryConfirmRevoke(part)
}

// tryAckAsRange acknowledges batch as one range, if its messages are consecutive and more are queued. It reports
// whether it did.
func (mb *member) tryAckAsRange(part *assignedPartition, batch []*Message) bool {
	first, cost := batch[0], 0
	if !mb.credit.hasBacklog(part) || !mb.canBufferAcks() {
		return false
	}
	for i, m := range batch {
		if !m.Active() || m.Sequence != first.Sequence+uint64(i) || !m.leasedWith(first) {
			return false
		}
		cost += int(m.creditBytes)
	}
	mb.acks.bufferAck(first, len(batch), true)
	for _, m := range batch {
		mb.endDeliveryWithoutCredit(m)
	}
	mb.credit.addOwed(len(batch), cost, mb.credit.choosePace(part, 1))
	return true
}
