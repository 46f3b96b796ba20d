package client

import (
	"cmp"
	"log/slog"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// defaultLease is the broker's default, which is assumed until the group's lease is known.
const defaultLease = 30 * time.Second

// leaseTerms is what a member knows of its group's lease.
type leaseTerms struct {
	log           *slog.Logger
	brokerReports bool   // the broker reports the lease
	maxProcessing uint64 // in ticks
	// length and renewAfter are in ticks, and at least 3 and 1.
	length, renewAfter uint64
	// fastRenewTimer renews a lease that is too short for ticks. It is nil otherwise.
	fastRenewTimer *time.Timer
}

// setLength sets the lease and the renewal interval. A lease of 0 means unknown: defaultLease is then assumed, and
// renewed every tick.
func (t *leaseTerms) setLength(lease time.Duration) {
	t.length = uint64(max(cmp.Or(lease, defaultLease), minLease) / time.Second)
	t.renewAfter = t.length / 3
	if lease == 0 {
		t.renewAfter = 1
	}
}

// overdue reports whether the application has had m for ConsumerOptions.MaxProcessing.
func (t *leaseTerms) overdue(m *Message, tick uint64) bool {
	return tick-m.startedAt >= t.maxProcessing
}

// shortenAfterExpiry lowers the assumed lease after one expired within held ticks. Otherwise every message that takes
// as long would expire too. It does nothing if the broker reports the lease.
func (t *leaseTerms) shortenAfterExpiry(held uint64) {
	shorter := max(held, uint64(minLease/time.Second))
	if t.brokerReports || shorter >= t.length {
		return
	}
	text := "a lease expired early; renewing more often. Set ConsumerOptions.Lease to the group's lease"
	if held < shorter {
		text = "the group's lease is too short to be renewed in time, " +
			"so messages may be redelivered during processing; set it to 3 s or more"
	}
	t.log.Warn(text, "expected", time.Duration(t.length)*time.Second, "now", time.Duration(shorter)*time.Second)
	t.length, t.renewAfter = shorter, min(t.renewAfter, shorter/3)
}

// onLease applies a LEASE. Unfinished messages have deadlines from the previous lease, so they are renewed at once.
func (mb *member) onLease(lease time.Duration) {
	mb.lease.setLength(min(lease, cmp.Or(mb.opts.Lease, lease)))
	mb.renewAll()
	mb.lease.fastRenewTimer = nil
	if lease >= minLease {
		return
	}
	interval := time.Duration(float64(mb.client.cfg.Tick) * lease.Seconds() / 4)
	var timer *time.Timer
	timer = lockedTimer(&mb.mu, func() {
		if mb.lease.fastRenewTimer == timer {
			mb.renewAll()
			timer.Reset(interval)
		}
	})
	mb.lease.fastRenewTimer = timer
	timer.Reset(interval)
}

// renewAll renews every lease that is still wanted.
func (mb *member) renewAll() {
	for _, part := range mb.parts {
		for m := part.head; m != nil; m = m.next {
			if mb.dispatch.isWaiting(m) || !mb.lease.overdue(m, mb.tick) {
				mb.renewLease(m)
			}
		}
	}
}

// onExpired handles a delivery that the broker had ended although the member thought it was leased: the lease expired,
// or the group was reset. If a renewal after a third of the lease found that out, expiry is assumed. If a late ACK did,
// deliver decides when the message is redelivered, which never happens in a broadcast group.
func (mb *member) onExpired(a *ackRequest) {
	m, part, sequence := a.m, a.m.part, a.sequence()
	// The message may have left its run since.
	if a.isRenewal() && m.extraCount > 0 && !(m.Active() && m.holdsLease(sequence)) {
		m = part.index.find(part.head, sequence)
	}
	if m != nil && m.leasedWith(a.m) {
		mb.expireSequence(m, sequence, mb.opts.Broadcast) // a broadcast group never redelivers it
	}
	if (a.flags&protocol.AckFlagProgress != 0 && a.heldTicks >= mb.lease.length/3) || (mb.opts.Broadcast && !a.retried) {
		mb.lease.shortenAfterExpiry(a.heldTicks)
		return
	}
	if a.retried { // the earlier attempt may have been committed
		return
	}
	if part.expiredAfter == nil || len(part.expiredAfter) >= maxExpiredLeases {
		part.expiredAfter = map[uint64]uint64{}
	}
	part.expiredAfter[sequence] = a.heldTicks
}

// maxExpiredLeases bounds assignedPartition.expiredAfter.
const maxExpiredLeases = 256

// renewLeases sends PROGRESS for waiting and running messages, and ends those whose lease has expired.
func (mb *member) renewLeases(part *assignedPartition) {
	for m := part.head; m != nil; {
		next := m.next
		waits := mb.dispatch.isWaiting(m)
		if waits {
			m.startedAt = mb.tick
		}
		switch idle := mb.tick - m.renewedAt; {
		case idle >= mb.lease.length:
			if !waits {
				mb.log.Warn("processing exceeded ConsumerOptions.MaxProcessing; the broker will redeliver the message",
					"partition", m.Partition, "sequence", m.Sequence,
					"attempt", m.Attempt)
			}
			mb.endDelivery(m, mb.opts.Broadcast)
		case idle >= mb.lease.renewAfter && (waits || !mb.lease.overdue(m, mb.tick)):
			mb.renewLease(m)
		}
		m = next
	}
	part.dropEnded()
}

// dropEnded removes ended messages from the front of the lanes, where they would pile up while the handlers are busy.
func (part *assignedPartition) dropEnded() {
	for i := range part.lanes {
		for queue := &part.lanes[i].queue; queue.Len() > 0 && !(*queue.Front()).Active(); {
			queue.Take()
		}
	}
}
