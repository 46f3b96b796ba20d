package sim

import (
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/protocol"
)

// auditGroup is created at the end, so it gets exactly the messages that are stored and not cancelled.
const auditGroup = "auditors"

// The situations of a cluster with reminders.
const (
	idKept            = "duplicate id reported by a later leader"
	idReused          = "id published again after a cancellation"
	retryCancelled    = "message cancelled after a delivery"
	delayCancelled    = "delayed message cancelled"
	cancelTooLate     = "cancellation refused for a running job"
	remindersReset    = "group with cancelled messages reset"
	queueLimitReached = "work queue at its max_in_flight"
)

var reminderSituations = []string{
	idKept, idReused, retryCancelled, delayCancelled, cancelTooLate, remindersReset, queueLimitReached,
}

// reminder is a message id. The values of its messages begin with its index.
type reminder struct {
	index            int
	topic, partition uint16
	delay            time.Duration
	failures         uint16
	copies           []*reminderCopy
	// cancelsInDoubt counts the requests that may have cancelled a copy without saying so.
	cancelsInDoubt int
}

func (r *reminder) id() []byte { return fmt.Append(nil, "reminder-", r.index) }

// reminderCopy is a stored message.
type reminderCopy struct {
	of  *reminder
	seq uint64
	// stored and cancelled are the first confirmations, and lastSent the latest delivery. Each is zero without one.
	stored, cancelled, lastSent sending
	receivedBy                  map[string]bool
	queueLease                  *lease
}

// reminderRules checks what the publishers and the groups are told.
type reminderRules struct {
	w         *world
	reminders []*reminder
	copies    map[place]*reminderCopy

	maxInFlight int // of the work queue; 0 means no limit
	queueLeases []*lease
	// queueWasReset means that leases may have ended without their holders' knowledge.
	queueWasReset bool
}

func (x *reminderRules) add(topic, partition uint16) *reminder {
	r := &reminder{index: len(x.reminders), topic: topic, partition: partition}
	x.reminders = append(x.reminders, r)
	return r
}

func (x *reminderRules) copyAt(r *reminder, seq uint64) *reminderCopy {
	at := place{r.topic, r.partition, seq}
	c := x.copies[at]
	if c == nil {
		c = &reminderCopy{of: r, seq: seq, receivedBy: map[string]bool{}}
		x.copies[at], r.copies = c, append(r.copies, c)
	}
	if c.of != r {
		x.w.fail("reminders %d and %d both have sequence %d", c.of.index, r.index, seq)
	}
	return c
}

func (x *reminderRules) published(r *reminder, o protocol.OnceOutcome, askedAt time.Duration, sent sending) {
	switch c := x.copyAt(r, o.Sequence); {
	case o.Status == protocol.OnceTableFull:
		x.w.fail("reminder %d finds the table of ids full", r.index)
	case c.cancelled.at != 0 && c.cancelled.at < askedAt:
		x.w.fail("the id of reminder %d is still held after its cancellation", r.index)
	case o.Status == protocol.OnceStored && c.stored.at != 0:
		x.w.fail("two publishers were told that they stored reminder %d at %d", r.index, c.seq)
	case o.Status == protocol.OnceStored:
		c.stored = sent
	case c.stored.at != 0 && sent.epoch > c.stored.epoch:
		x.w.count(idKept)
	}
}

func (x *reminderRules) cancelled(r *reminder, seq uint64, sent sending) {
	r.cancelsInDoubt--
	c := x.copyAt(r, seq)
	if c.cancelled.at != 0 {
		return
	}
	c.cancelled = sent
	x.checkNotSentLater(c)
	switch {
	case c.queueLease != nil && c.queueLease.live(sent) && !x.queueWasReset:
		x.w.fail("reminder %d was cancelled while a worker had it", r.index)
	case c.lastSent.at != 0:
		x.w.count(retryCancelled)
	case r.delay > 0:
		x.w.count(delayCancelled)
	}
}

func (x *reminderRules) cancelRefused(r *reminder, err error) {
	switch code, _ := protocol.CodeOf(err); code {
	case protocol.CodeMessageInFlight:
		x.w.count(cancelTooLate)
		r.cancelsInDoubt--
	case protocol.CodeUnknownMessage, protocol.CodeMessageFinished, protocol.CodeBackpressure:
		r.cancelsInDoubt--
	default: // its write may still commit
	}
}

func (x *reminderRules) checkNotSentLater(c *reminderCopy) {
	if c.cancelled.at != 0 && c.lastSent.at > c.cancelled.at {
		x.w.fail("reminder %d is delivered %v after it was cancelled, in epochs %d and %d", c.of.index,
			c.lastSent.at-c.cancelled.at, c.lastSent.epoch, c.cancelled.epoch)
	}
}

// received checks a delivery to any group.
func (x *reminderRules) received(worker *consumer, m *protocol.Msg, sent sending) *reminderCopy {
	c := x.copyAt(x.reminders[binary.BigEndian.Uint16(m.Value)], m.Sequence)
	c.receivedBy[worker.g.name] = true
	if sent.at > c.lastSent.at {
		c.lastSent = sent
	}
	x.checkNotSentLater(c)
	return c
}

// delivered is received that also checks the leases of the first work queue.
func (x *reminderRules) delivered(worker *consumer, m *protocol.Msg, sent sending) (*reminder, *lease) {
	sent.epoch = replica.Epoch(m.DeliveryID >> deliveryCounterBits) // see consumer.message
	c := x.received(worker, m, sent)
	held := &lease{holder: worker, session: worker.s, sent: sent}
	if worker.g.isShared() {
		c.queueLease = held
		x.checkLimit(held)
	}
	return c.of, held
}

func (x *reminderRules) checkLimit(newest *lease) {
	x.queueLeases = slices.DeleteFunc(append(x.queueLeases, newest), func(l *lease) bool { return !l.live(newest.sent) })
	switch n := len(x.queueLeases); {
	case x.maxInFlight == 0 || x.queueWasReset:
	case n > x.maxInFlight:
		x.w.fail("the work queue has %d jobs in flight, but its limit is %d", n, x.maxInFlight)
	case n == x.maxInFlight:
		x.w.count(queueLimitReached)
	}
}

// checkEnd checks that every copy was either cancelled or given to all groups, and the latter at most once per id.
func (x *reminderRules) checkEnd(groups []*group) {
	for _, r := range x.reminders {
		kept, vanished := 0, 0
		for _, c := range r.copies {
			switch {
			case c.cancelled.at != 0:
			case !c.receivedBy[auditGroup]:
				vanished++
			case len(c.receivedBy) < len(groups):
				x.w.fail("reminder %d is not cancelled, but has reached only %v", r.index, c.receivedBy)
			default:
				kept++
			}
		}
		switch {
		case kept > 1:
			x.w.fail("reminder %d is stored %d times under one id", r.index, kept)
		case vanished > r.cancelsInDoubt:
			x.w.fail("reminder %d is missing, although no request can have cancelled it", r.index)
		case len(r.copies) > 1:
			x.w.count(idReused)
		}
	}
}
