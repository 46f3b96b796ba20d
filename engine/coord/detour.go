package coord

import (
	"slices"

	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/wal"
)

// Rounds, like requests, normally go straight to their delivery loop. They take a detour through the coordinator's
// inbox while it holds a barrier, such as a CONTROL_ACK, a metadata round or Depose. port.Router gives the rules.

func (c *Coordinator) detouring() bool { return c.barriers.Load() > 0 }

// barrier marks an event, before it is queued, as one that later input must not overtake.
func (c *Coordinator) barrier(ev event) event {
	c.barriers.Add(1)
	ev.barrier = true
	return ev
}

// post queues a barrier and reports false if the coordinator has ended.
func (c *Coordinator) post(ev event) bool { return c.inbox.Push(c.barrier(ev)) }

// NewRouter returns a router for the requests of one goroutine.
func (c *Coordinator) NewRouter() *port.Router {
	return port.NewRouter(port.Layout{Journals: c.journals, Place: c.placement}, requestInboxes{c})
}

// Submit routes a batch of requests and takes ownership of it. If it reports lend, the batch is small and nobody was
// woken for it, so the caller must call Lend soon.
func (c *Coordinator) Submit(b *Batch) (lend bool) {
	router := c.NewRouter()
	for _, r := range b.Requests {
		router.Add(r.Client, r.Req, r.Op, b.Payload(&r))
	}
	PutBatch(b)
	return router.Submit()
}

// requestInboxes implements port.Inboxes.
type requestInboxes struct{ c *Coordinator }

func (x requestInboxes) Detouring() bool { return x.c.detouring() }

func (x requestInboxes) ToLoop(journal int, b *Batch) bool {
	return x.c.loops.Loops()[journal].Submit(b)
}

// ToCoordinator never handles a barrier inline, because that would make the submitter's thread wait for a pause.
func (x requestInboxes) ToCoordinator(b *Batch, barrier bool) bool {
	c, ev := x.c, event{kind: evBatch, batch: b}
	if barrier {
		ev = c.barrier(ev)
	}
	queued, lend := port.Submit(c.inbox, &c.backlog, ev, b, !barrier)
	if barrier && !queued {
		c.barriers.Add(-1)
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
