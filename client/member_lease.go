package client

import (
	"cmp"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// defaultLease is the broker's default, which is assumed until the group's lease is known.
const defaultLease = 30 * time.Second

// leaseTerms is what a member knows of its group's lease.
type leaseTerms struct {
	// negotiated: the connection has protocol.FeatureLeases.
	negotiated bool
	// lease and renewAfter are in ticks, and at least 3 and 1.
	lease, renewAfter uint64
	// fast renews a lease that is too short for ticks. It is nil otherwise.
	fast *time.Timer
}

// assumeLease sets the lease, or the default with the most frequent renewals if it is 0 for unknown.
func (t *leaseTerms) assumeLease(lease time.Duration) {
	t.lease = uint64(max(cmp.Or(lease, defaultLease), minLease) / time.Second)
	if t.renewAfter = t.lease / 3; lease == 0 {
		t.renewAfter = 1
	}
}

// leaseConnected forgets the lease that an earlier broker reported if the new one reports none, as can happen during a
// rolling upgrade.
func (t *leaseTerms) leaseConnected(negotiated bool, option time.Duration) {
	if t.negotiated && !negotiated {
		t.assumeLease(option)
	}
	t.negotiated = negotiated
}

// onLease applies a LEASE. Unfinished messages have deadlines from the previous lease, so they are renewed at once.
func (mb *member) onLease(lease time.Duration) {
	mb.assumeLease(min(lease, cmp.Or(mb.opts.Lease, lease)))
	mb.renewAll()
	if mb.fast = nil; lease >= minLease {
		return
	}
	interval := time.Duration(float64(mb.client.cfg.Tick) * lease.Seconds() / 4)
	var timer *time.Timer
	timer = time.AfterFunc(interval, func() {
		mb.mu.Lock()
		defer mb.mu.Unlock()
		if mb.fast == timer {
			mb.renewAll()
			timer.Reset(interval)
		}
	})
	mb.fast = timer
}

func (mb *member) stopFastRenewal() {
	mb.mu.Lock()
	defer mb.mu.Unlock()
	mb.fast = nil
}

// renewAll renews every lease that is still wanted.
func (mb *member) renewAll() {
	for _, part := range mb.parts {
		for m := part.head; m != nil; m = m.next {
			if mb.waits(m) || !mb.overdue(m) {
				mb.renewals.add(m)
			}
		}
	}
}

// overdue reports whether the application has had m for ConsumerOptions.MaxProcessing.
func (mb *member) overdue(m *Message) bool {
	return mb.tick-m.startedAt >= uint64(mb.opts.MaxProcessing/time.Second)
}

// onExpired handles a delivery that the broker had ended although the member thought it was leased: the lease expired,
// or the group was reset. If a renewal after a third of the lease found that out, expiry is assumed. If a late ACK did,
// deliver decides when the message is redelivered, which never happens in a broadcast group.
func (mb *member) onExpired(a *ackRequest) {
	mb.lapse(a.m, int(a.index), mb.opts.Broadcast) // a broadcast group never redelivers it
	if a.flags&protocol.AckFlagProgress != 0 && a.held >= mb.lease/3 || mb.opts.Broadcast && !a.retried {
		mb.learnLease(a.held)
		return
	}
	if a.retried { // the earlier attempt may have been committed
		return
	}
	part := a.m.part
	if part.expiredAfter == nil || len(part.expiredAfter) >= maxExpired {
		part.expiredAfter = map[uint64]uint64{}
	}
	part.expiredAfter[a.m.Sequence] = a.held
}

// maxExpired bounds assigned.expiredAfter.
const maxExpired = 256

// learnLease shortens the assumed lease after one expired within held ticks. Otherwise every message that takes as long
// would expire too. This is only for brokers that do not report the lease.
func (mb *member) learnLease(held uint64) {
	shorter := max(held, uint64(minLease/time.Second))
	if mb.negotiated || shorter >= mb.lease {
		return
	}
	text := "a lease expired early; renewing more often. Set ConsumerOptions.Lease to the group's lease"
	if held < shorter {
		text = "the group's lease is too short to be renewed in time, " +
			"so messages may be redelivered during processing; set it to 3 s or more"
	}
	mb.log.Warn(text, "topic", mb.topic.Name, "group", mb.group,
		"expected", time.Duration(mb.lease)*time.Second, "now", time.Duration(shorter)*time.Second)
	mb.lease, mb.renewAfter = shorter, min(mb.renewAfter, shorter/3)
}

// renewLeases sends PROGRESS for waiting and running messages, and ends those whose lease has expired.
func (mb *member) renewLeases(part *assigned) {
	for m := part.head; m != nil; {
		next := m.next
		waits := mb.waits(m)
		if waits {
			m.startedAt = mb.tick
		}
		switch idle := mb.tick - m.renewed; {
		case idle >= mb.lease:
			if !waits {
				mb.log.Warn("processing exceeded ConsumerOptions.MaxProcessing; the broker will redeliver the message",
					"topic", m.Topic, "group", mb.group, "partition", m.Partition, "sequence", m.Sequence,
					"attempt", m.Attempt)
			}
			mb.end(m, mb.opts.Broadcast)
		case idle >= mb.renewAfter && (waits || !mb.overdue(m)):
			mb.renewals.add(m)
		}
		m = next
	}
	part.dropEnded()
}

// dropEnded removes ended messages from the front of the lanes, where they would pile up while the handlers are busy.
func (part *assigned) dropEnded() {
	for i := range part.lanes {
		for queue := &part.lanes[i].queue; queue.Len() > 0 && !(*queue.Front()).Active(); {
			queue.Take()
		}
	}
}
