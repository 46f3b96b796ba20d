package coord

import (
	"slices"

	"github.com/mortarmq/mortarmq/engine/internal/delivery"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// Rounds and delivery requests normally go straight to their loop. Two rules keep them in the order that a single inbox would give:
//
//   - The coordinator does not overtake the loops: before it touches delivery it pauses them, which handles what they have queued.
//   - The loops do not overtake the coordinator: while its inbox holds a barrier, such as a CONTROL_ACK, a metadata round or Depose, their
//     input takes a detour through that inbox, where it is a barrier in turn.

// Bounds of a batch that its submitter may handle in the coordinator's place, see Lend.
const (
	lentRequests = 32
	lentBytes    = 8 << 10
)

func (c *Coordinator) detouring() bool { return c.barriers.Load() > 0 }

// barrier marks an event, before it is queued, as one that later input must not overtake.
func (c *Coordinator) barrier(ev event) event {
	c.barriers.Add(1)
	ev.barrier = true
	return ev
}

// post queues a barrier and reports false if the coordinator has ended.
func (c *Coordinator) post(ev event) bool { return c.inbox.Push(c.barrier(ev)) }

// Submit hands over a batch of requests; the batch belongs to the coordinator afterwards. If it reports lend, the batch is
// small and nobody was woken for it: the caller calls Lend soon.
func (c *Coordinator) Submit(b *Batch) (lend bool) {
	ordered, router, kept := c.detouring(), c.loops.Router(), b.Requests[:0]
	for _, r := range b.Requests {
		if !ordered && delivery.Handles(r.Op) {
			router.Add(delivery.Request{Client: r.Client, Req: r.Req, Op: r.Op}, b.Payload(&r))
			continue
		}
		ordered = ordered || affectsDelivery(r.Op, b.Payload(&r))
		kept = append(kept, r)
	}
	clear(b.Requests[len(kept):])
	b.Requests = kept
	if lend = router.Submit(); len(kept) == 0 {
		PutBatch(b)
		return lend
	}
	return c.submit(b, ordered) || lend
}

// affectsDelivery is false for the requests that clients send routinely and that change nothing for the loops.
func affectsDelivery(op protocol.Op, payload []byte) bool {
	switch op {
	case protocol.OpHeartbeat:
		var m protocol.Heartbeat
		return m.Decode(payload) != nil || m.State != protocol.MemberActive
	case protocol.OpDeclare:
		var m protocol.Declare
		return m.Decode(payload) != nil || m.Flags&(protocol.DeclareFlagLookup|protocol.DeclareFlagLocate) == 0
	case protocol.OpDefinition:
		var m protocol.Definition
		return m.Decode(payload) != nil || len(m.Write) > 0
	case protocol.OpRoute:
		return false
	default:
		return true
	}
}

// submit queues requests for the coordinator itself.
func (c *Coordinator) submit(b *Batch, ordered bool) (lend bool) {
	requests, bytes := int64(len(b.Requests)), int64(len(b.Data))
	n, size := c.queuedRequests.Add(requests), c.queuedBytes.Add(bytes)
	if n > maxQueuedRequests || size > maxQueuedBytes {
		c.queuedRequests.Add(-requests)
		c.queuedBytes.Add(-bytes)
		refuse(b, protocol.CodeBackpressure, "")
		return false
	}
	ev := event{kind: evBatch, batch: b}
	if ordered {
		ev = c.barrier(ev)
	}
	var ok bool
	// Ordered requests usually wait for a pause, which the submitter's thread must not.
	if !ordered && requests <= lentRequests && bytes <= lentBytes {
		ok, lend = c.inbox.Offer(ev)
	} else {
		ok = c.inbox.Push(ev)
	}
	if !ok {
		refuse(b, protocol.CodeReadOnlyDegraded, "the broker is shutting down: reconnect and send again")
	}
	return lend
}

// CommitRound queues a committed round of a journal, with one reference, without waking its delivery loop. Rounds of a
// journal come in order. It reports whether somebody waits for what is in it: Nudge or NudgeJournal has to follow at once then, and
// otherwise within a few milliseconds. Waking another thread for every round would cost publishers more than it is worth.
func (c *Coordinator) CommitRound(journal int, r *wal.Round) (urgent bool) {
	if !c.detouring() && !slices.ContainsFunc(r.Entries, func(e wal.Entry) bool { return e.Stream.Kind == wal.Metadata }) {
		return c.loops.Loops()[journal].CommitRound(r)
	}
	if !c.post(event{kind: evRound, journal: journal, round: r}) {
		r.Release()
	}
	return true
}

// Interrupt ends a client's waiting PULLs: another request arrived behind them. Submit what came before first.
func (c *Coordinator) Interrupt(client Client) {
	if c.detouring() {
		c.post(event{kind: evInterrupt, client: client})
		return
	}
	c.loops.Home(client).Interrupt(client)
}

// Nudge wakes the coordinator and the delivery loops for what was queued without waking them.
func (c *Coordinator) Nudge() {
	for _, in := range c.inboxes {
		in.Nudge()
	}
}

// NudgeJournal is Nudge for the rounds of one journal.
func (c *Coordinator) NudgeJournal(journal int) { c.loops.Loops()[journal].Inbox().Nudge() }

// Written tells that a journal's rounds up to n are in their segments.
func (c *Coordinator) Written(journal int, n wal.RoundNumber) { c.loops.Loops()[journal].Written(n) }

// FreeMemory has delivery give back memory of a journal's, as an append found none.
func (c *Coordinator) FreeMemory(journal int) { c.loops.Loops()[journal].FreeMemory() }

// Writable tells that a client's outstanding bytes fell below OutboundPause.
func (c *Coordinator) Writable(client Client) { c.loops.Home(client).Writable(client) }
