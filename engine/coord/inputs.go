package coord

import (
	"context"
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/wal"
)

// Any goroutine may call the methods in this file.

// NewRouter returns a router for the requests of one goroutine.
func (c *Coordinator) NewRouter() *port.Router { return port.NewRouter(c.layout, c.mailbox) }

// Submit routes a batch of requests and takes ownership of it. If runInline is true, the batch is small and nobody was
// woken for it, so the caller must call Lend soon.
func (c *Coordinator) Submit(b *port.Batch) (runInline bool) {
	router := c.NewRouter()
	for _, r := range b.Requests {
		router.Add(r.Client, r.Req, r.Op, b.Payload(&r))
	}
	port.RecycleBatch(b)
	return router.Submit()
}

// CommitRound queues a journal's next committed round, and takes over one reference to it. It does not wake the
// delivery loop, because a wake-up for every round would slow publishers down. The caller must call Nudge or
// NudgeJournal: at once if urgent is true, and otherwise within a few milliseconds.
func (c *Coordinator) CommitRound(journal int, r *wal.Round) (urgent bool) {
	isMetadata := func(e wal.Entry) bool { return e.Stream.Kind == wal.Metadata }
	if !c.mailbox.HoldsBarrier() && !slices.ContainsFunc(r.Entries, isMetadata) {
		return c.loops.Loops()[journal].CommitRound(r)
	}
	if !c.mailbox.postBarrier(event{kind: evCommittedRound, journal: journal, round: r}) {
		r.Release()
	}
	return true
}

// Interrupt ends a client's waiting PULLs, because another request arrived after them. Submit earlier requests first.
func (c *Coordinator) Interrupt(client port.Client) {
	if c.mailbox.HoldsBarrier() {
		c.mailbox.postBarrier(event{kind: evInterruptPulls, client: client})
		return
	}
	c.loops.HomeLoopOf(client).InterruptPulls(client)
}

// Nudge wakes the coordinator and each delivery loop that has input waiting. Call it after queuing input that did not
// wake them.
func (c *Coordinator) Nudge() {
	for _, in := range c.inboxes {
		in.Nudge()
	}
}

// NudgeJournal wakes one journal's delivery loop for the rounds that CommitRound has queued.
func (c *Coordinator) NudgeJournal(journal int) { c.loops.Loops()[journal].Inbox().Nudge() }

// Written tells a journal's delivery loop that the journal's rounds up to number n have been written to their segments.
func (c *Coordinator) Written(journal int, n wal.RoundNumber) {
	c.loops.Loops()[journal].OnRoundsWrittenBack(n)
}

// FreeMemory asks a journal's delivery loop to release memory, because an append to the journal could not allocate any.
func (c *Coordinator) FreeMemory(journal int) { c.loops.Loops()[journal].FreeMemory() }

// Writable tells the coordinator that a client's unsent bytes have fallen below OutboundPause, so delivery may resume.
func (c *Coordinator) Writable(client port.Client) {
	c.loops.HomeLoopOf(client).OnClientWritable(client)
}

// ReadDone hands the result of a finished disk read to the coordinator.
func (c *Coordinator) ReadDone(req *wal.ReadRequest) { c.mailbox.postReadResult(req) }

// Closed tells the coordinator that a connection has closed. No request of that client may be submitted afterwards.
func (c *Coordinator) Closed(client port.Client) {
	c.mailbox.queue.Push(event{kind: evClientClosed, client: client})
}

// Stopping tells the coordinator that the broker is about to close all connections. Their unacknowledged messages will
// be delivered again, and the interrupted deliveries do not count as attempts. Call it before the first connection is
// closed.
func (c *Coordinator) Stopping() {
	c.stopping.Store(true)
	c.loops.BeginShutdown()
}

// SaveLeases calls delivery.Service.SaveLeases, and returns a buffered channel that receives its outcome.
func (c *Coordinator) SaveLeases() <-chan error {
	outcome := make(chan error, 1)
	c.loops.SaveLeases(func(err error) { outcome <- err })
	return outcome
}

// Refused tells the coordinator that a message which a delivery loop proposed was not stored, and never will be.
func (c *Coordinator) Refused(proposal uint64, reason string) {
	c.mailbox.postBarrier(event{kind: evProposalRefused, proposalID: proposal, reason: reason})
}

// Stats returns the state that q asks for.
func (c *Coordinator) Stats(ctx context.Context, q Query) (*Stats, error) {
	result := make(chan *Stats, 1)
	if !c.statsScheduler.submit(&statsJob{ctx: ctx, query: q, done: func(s *Stats) { result <- s }}) {
		return nil, ErrClosed
	}
	select {
	case s := <-result:
		return s, nil
	case <-ctx.Done():
		return nil, fmt.Errorf("waiting for the coordinator's statistics: %w", ctx.Err())
	}
}
