package sim

import "github.com/mortarmq/mortarmq/protocol"

// Situations of the shared group's workers.
const (
	suspectDelivered = "last attempt after a lost consumer"
	messageReleased  = "message released"
)

// checkAlone checks that a member of a shared group never holds a suspect together with another message. l is the
// member's new lease.
func (c *consumer) checkAlone(p place, l *lease, attempt uint16) {
	j := c.g.jobs
	l.suspect = attempt == maxAttempts && !j.refusedBeforeLast[p]
	if l.suspect {
		c.w.count(suspectDelivered)
	}
	live := c.leases[:0]
	for _, other := range c.leases {
		if !other.live(l.sent) {
			continue
		}
		if live = append(live, other); l.suspect || other.suspect {
			c.w.fail("group %s: a member holds a suspect beside another message, on getting %d of partition %d",
				c.g.name, p.seq, p.partition)
		}
	}
	c.leases = append(live, l)
}

// release gives a message back, which must not use up an attempt, and resizes the window as a busy worker does.
func (c *consumer) release(m *protocol.Msg) {
	c.w.count(messageReleased)
	c.answering(m)
	c.grant(protocol.CreditResize, uint16(1+c.w.rng.IntN(8)))
	c.ask(protocol.OpNack, (&protocol.Nack{
		SubscriptionID: c.sub.SubscriptionID, TopicID: m.TopicID, Partition: m.Partition, Sequence: m.Sequence,
		DeliveryID: m.DeliveryID, OwnershipEpoch: m.OwnershipEpoch, Flags: protocol.NackFlagRelease,
	}).AppendFrame(nil), func([]byte) {})
}
