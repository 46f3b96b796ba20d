package client

import (
	"cmp"
	"time"
)

// defaultLease is the broker's default, which is assumed until the group's lease is known.
const defaultLease = 30 * time.Second

// leaseTerms holds what a member knows about the length of its group's lease, and when to renew it.
type leaseTerms struct {
	maxProcessingTicks uint64 // ConsumerOptions.MaxProcessing
	// lengthTicks is the length of the lease, at least 3. renewAfterTicks is the age at which a lease is renewed, at
	// least 1.
	lengthTicks, renewAfterTicks uint64
	// fastRenewTimer renews the leases if they are too short to be renewed once per tick. Otherwise it is nil.
	fastRenewTimer *time.Timer
}

// setLength sets the lease and the renewal interval. A lease of 0 means unknown: defaultLease is then assumed, and
// renewed every tick.
func (t *leaseTerms) setLength(lease time.Duration) {
	t.lengthTicks = uint64(max(cmp.Or(lease, defaultLease), minLease) / time.Second)
	t.renewAfterTicks = t.lengthTicks / 3
	if lease == 0 {
		t.renewAfterTicks = 1
	}
}

// exceedsMaxProcessing reports whether the application has had m for ConsumerOptions.MaxProcessing.
func (t *leaseTerms) exceedsMaxProcessing(m *Message, tick uint64) bool {
	return tick-m.startedTick >= t.maxProcessingTicks
}

// onLease applies a LEASE. Unfinished messages have deadlines from the previous lease, so they are renewed at once.
func (mb *member) onLease(lease time.Duration) {
	mb.leaseTerms.setLength(min(lease, cmp.Or(mb.opts.Lease, lease)))
	mb.renewAllLeases()
	mb.leaseTerms.fastRenewTimer = nil
	if lease >= minLease {
		return
	}
	interval := time.Duration(float64(mb.client.cfg.TickInterval) * lease.Seconds() / 4)
	var timer *time.Timer
	timer = newLockingTimer(&mb.mu, func() {
		if mb.leaseTerms.fastRenewTimer == timer {
			mb.renewAllLeases()
			timer.Reset(interval)
		}
	})
	mb.leaseTerms.fastRenewTimer = timer
	timer.Reset(interval)
}

// renewAllLeases renews the leases of all unfinished messages, except those that have exceeded MaxProcessing.
func (mb *member) renewAllLeases() {
	for _, part := range mb.partitionsByID {
		for m := part.unfinishedHead; m != nil; m = m.next {
			if mb.dispatcher.isUnseenByApplication(m) || !mb.leaseTerms.exceedsMaxProcessing(m, mb.connectedTicks) {
				mb.renewLease(m)
			}
		}
	}
}

// onDeliveryExpired handles a request that the broker refused because it had already ended the delivery. Either the
// lease expired or the group was reset.
func (mb *member) onDeliveryExpired(a *ackRequest) {
	m, part, sequence := a.msg, a.msg.assignedPartition, a.sequence()
	// m stood for several messages, and this one may have been split off since the renewal was sent. Look it up.
	if a.isRenewal() && m.extraMessageCount > 0 && !(m.Active() && m.holdsLease(sequence)) {
		m = part.unfinishedIndex.find(part.unfinishedHead, sequence)
	}
	if m != nil && m.leasedWith(a.msg) {
		mb.expireSequence(m, sequence)
	}
}

// renewLeases sends PROGRESS for waiting and running messages, and ends those whose lease has expired.
func (mb *member) renewLeases(part *assignedPartition) {
	for m := part.unfinishedHead; m != nil; {
		next := m.next
		waits := mb.dispatcher.isUnseenByApplication(m)
		if waits {
			m.startedTick = mb.connectedTicks
		}
		switch idle := mb.connectedTicks - m.renewedTick; {
		case idle >= mb.leaseTerms.lengthTicks:
			if !waits {
				mb.log.Warn("processing exceeded ConsumerOptions.MaxProcessing; the broker will redeliver the message",
					"partition", m.Partition, "sequence", m.Sequence,
					"attempt", m.Attempt)
			}
			mb.endDelivery(m)
		case idle >= mb.leaseTerms.renewAfterTicks &&
			(waits || !mb.leaseTerms.exceedsMaxProcessing(m, mb.connectedTicks)):
			mb.renewLease(m)
		}
		m = next
	}
	part.dropEndedFromLanes()
}

// dropEndedFromLanes removes ended messages from the front of the lanes, where they would pile up while the handlers
// are busy.
func (part *assignedPartition) dropEndedFromLanes() {
	for i := range part.lanes {
		for queue := &part.lanes[i].queue; queue.Len() > 0 && !(*queue.Front()).Active(); {
			queue.Take()
		}
	}
}
