package client

import (
	"cmp"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// defaultLease is the broker's default, which is assumed until the group's lease is known.
const defaultLease = 30 * time.Second

// leaseTerms is what a consumer knows of its group's lease. It is guarded by the consumer's lock.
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

// leaseConnected forgets what an earlier broker told if the new one tells nothing, as during a rolling upgrade.
func (t *leaseTerms) leaseConnected(negotiated bool, option time.Duration) {
	if t.negotiated && !negotiated {
		t.assumeLease(option)
	}
	t.negotiated = negotiated
}

// leaseTold applies a LEASE. Messages in hand have deadlines from the previous lease, so they are renewed at once.
func (k *Consumer) leaseTold(lease time.Duration) {
	k.assumeLease(min(lease, cmp.Or(k.opts.Lease, lease)))
	k.renewAll()
	if k.fast = nil; lease >= minLease {
		return
	}
	interval := time.Duration(float64(k.client.cfg.Tick) * lease.Seconds() / 4)
	var timer *time.Timer
	timer = time.AfterFunc(interval, func() {
		k.mu.Lock()
		defer k.mu.Unlock()
		if k.fast == timer {
			k.renewAll()
			timer.Reset(interval)
		}
	})
	k.fast = timer
}

func (k *Consumer) stopFastRenewal() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.fast = nil
}

// renewAll renews every lease that is still wanted, unless the broker is far behind with its responses.
func (k *Consumer) renewAll() {
	if k.answers.Len() >= maxUnanswered {
		return
	}
	for _, part := range k.parts {
		for m := part.head; m != nil; m = m.next {
			if k.waits(m) || !k.overdue(m) {
				k.renew(m)
			}
		}
	}
}

// overdue reports whether the application has had m for ConsumerOptions.MaxProcessing.
func (k *Consumer) overdue(m *Message) bool {
	return k.tick-m.born >= uint64(k.opts.MaxProcessing/time.Second)
}

// expired is told that the broker had ended a delivery that counted as under its lease here: the lease has run out, or the group was reset.
// Where a renewal after a third of the lease has found that out, it is taken for the first. What a late ACK has found shows when the message
// comes again, see message; those of broadcast groups never do.
func (k *Consumer) expired(a *answer) {
	k.end(a.m, k.opts.Broadcast) // a broadcast group never redelivers it
	if a.flags&protocol.AckFlagProgress != 0 && a.held >= k.lease/3 || k.opts.Broadcast && !a.again {
		k.learnLease(a.held)
		return
	}
	if a.again { // it may have counted
		return
	}
	part := a.m.part
	if part.ranOut == nil || len(part.ranOut) >= maxRanOut {
		part.ranOut = map[uint64]uint64{}
	}
	part.ranOut[a.m.Sequence] = a.held
}

// maxRanOut bounds what is remembered of deliveries that the broker had ended.
const maxRanOut = 256

// learnLease is told that the lease of a message has run out, after it was held for so many ticks at most. If that is
// less than the group's lease is taken to be, it would run out under everything that takes as long. This is only for
// brokers that do not tell the lease.
func (k *Consumer) learnLease(held uint64) {
	shorter := max(held, uint64(minLease/time.Second))
	if k.negotiated || shorter >= k.lease {
		return
	}
	text := "a lease expired early; renewing more often. Set ConsumerOptions.Lease to the group's lease"
	if held < shorter {
		text = "the group's lease is too short to be renewed in time, so messages may be redelivered during processing; set it to 3 s or more"
	}
	k.client.cfg.Logger.Warn(text,
		"topic", k.topic.Name, "group", k.group, "expected", time.Duration(k.lease)*time.Second, "now", time.Duration(shorter)*time.Second)
	k.lease, k.renewAfter = shorter, min(k.renewAfter, shorter/3)
}

// renewLeases sends PROGRESS for what waits or is worked on, and ends what the broker has given up by now.
func (k *Consumer) renewLeases(part *assigned) {
	for m := part.head; m != nil; {
		next := m.next
		waits := k.waits(m)
		if waits {
			m.born = k.tick
		}
		switch idle := k.tick - m.renewed; {
		case idle >= k.lease:
			if !waits {
				k.client.cfg.Logger.Warn("processing exceeded ConsumerOptions.MaxProcessing; the broker will redeliver the message",
					"topic", m.Topic, "group", k.group, "partition", m.Partition, "sequence", m.Sequence, "attempt", m.Attempt)
			}
			k.end(m, k.opts.Broadcast)
		case idle >= k.renewAfter && (waits || !k.overdue(m)):
			k.renew(m)
		}
		m = next
	}
	part.dropEnded()
}

// dropEnded removes ended messages from the front of the queues, where nobody takes them while the handlers are busy.
func (part *assigned) dropEnded() {
	for i := range part.lanes {
		for queue := &part.lanes[i].queue; queue.Len() > 0 && !(*queue.Front()).Active(); {
			queue.Take()
		}
	}
}
