package coord

import (
	"context"
	"errors"
	"fmt"

	"github.com/mortarmq/mortarmq/engine/internal/delivery"
	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// ErrClosed is returned by what needs the coordinator's goroutine after it has ended.
var ErrClosed = errors.New("the coordinator has stopped")

type eventKind uint8

const (
	evBatch eventKind = iota
	evRound
	evSummon
	evNoRoom
	evRead
	evClosed
	evInterrupt
	evStats
	evLogFailed
	evRefused
	evLead
	evDepose
	evFreeze
	evSnapshot
	evSilence
	evExpired
	evBeginnings
	evRelieve
	evDo
)

// event is one item of the inbox.
type event struct {
	kind    eventKind
	barrier bool // it is counted in Coordinator.barriers
	journal int
	batch   *Batch
	round   *wal.Round
	read    *wal.ReadRequest
	client  Client
	stats   *question
	text    string
	id      uint64
	epoch   wal.Epoch
	served  func(error)
	do      func()

	snapshot func(Snapshots, error)
	expiry   *wal.Expiry

	beginnings     []Beginning
	withBeginnings func([]Beginning)
}

// question asks for a picture of the state.
type question struct {
	query  Query
	answer chan<- *Stats
}

// do runs f on the coordinator's goroutine.
func (c *Coordinator) do(f func()) { c.post(event{kind: evDo, do: f}) }

// NoRoom tells that a journal has no room for a record of the coordinator's, and none will be made before there is space on the disk. ACKs and
// NACKs that wait are refused with 0x4004 and the text, since a connection's later answers wait behind them; they may count all the same.
func (c *Coordinator) NoRoom(journal int, text string) {
	if !c.noRoom[journal].Swap(true) {
		c.post(event{kind: evNoRoom, journal: journal, text: text})
	}
}

// ReadDone brings back a finished cold read.
func (c *Coordinator) ReadDone(req *wal.ReadRequest) {
	if !c.post(event{kind: evRead, read: req}) {
		delivery.Discard(req)
	}
}

// Closed tells that a connection is gone. Nothing of that client may be submitted afterwards.
func (c *Coordinator) Closed(client Client) { c.inbox.Push(event{kind: evClosed, client: client}) }

// Stopping tells that the broker is about to close all connections: what is in flight on them returns as after a restart,
// without using up an attempt. Call it before the first of them is closed. Any goroutine.
func (c *Coordinator) Stopping() {
	c.stopping.Store(true)
	c.loops.Stopping()
}

// LogFailed tells that a journal has failed: nothing that is proposed will be committed any more. Who waits for a
// commit gets 0x2003.
func (c *Coordinator) LogFailed(reason string) {
	c.post(event{kind: evLogFailed, text: reason})
}

// Refused tells that a proposed message was not stored and won't be.
func (c *Coordinator) Refused(proposal uint64, reason string) {
	c.post(event{kind: evRefused, id: proposal, text: reason})
}

// Stats returns a picture of the present state, with what q asks for.
func (c *Coordinator) Stats(ctx context.Context, q Query) (*Stats, error) {
	answer := make(chan *Stats, 1)
	if !c.inbox.Push(event{kind: evStats, stats: &question{q, answer}}) {
		return nil, ErrClosed
	}
	select {
	case s := <-answer:
		return s, nil
	case <-ctx.Done():
		return nil, fmt.Errorf("waiting for the coordinator's statistics: %w", ctx.Err())
	}
}

func (c *Coordinator) handle(ev *event) {
	switch ev.kind {
	case evBatch:
		c.batch(ev.batch)
	case evRound:
		switch {
		case c.deposed:
			ev.round.Release()
		case c.standby:
			c.follow(ev.journal, ev.round)
		default:
			c.round(ev.journal, ev.round)
		}
	case evSummon:
		c.attend()
	case evNoRoom:
		c.noRoom[ev.journal].Store(false)
		c.crowded(ev.journal, ev.text)
	case evRead:
		c.paused().ReadDone(ev.read)
	case evClosed:
		c.closed(ev.client)
	case evInterrupt:
		c.paused().Interrupt(ev.client)
	case evStats:
		ev.stats.answer <- c.statistics(ev.stats.query)
	case evLogFailed:
		c.logHasFailed(ev.text)
	case evRefused:
		c.paused().Refused(ev.id, ev.text)
	case evLead:
		c.lead(ev.epoch, ev.served)
	case evDepose:
		c.depose(ev.text)
	case evSilence:
		c.silenced[ev.journal] = true
		c.paused().Silence(ev.journal)
	case evSnapshot:
		ev.snapshot(c.snapshots(ev.journal))
	case evFreeze:
		c.freeze(ev.text)
	case evExpired:
		c.trim(ev.expiry)
	case evBeginnings:
		ev.withBeginnings(c.beginnings())
	case evDo:
		ev.do()
	case evRelieve:
		c.relieve(ev.beginnings)
	}
}

func (c *Coordinator) batch(b *Batch) {
	for i := range b.Requests {
		r := &b.Requests[i]
		if c.read(r, b.Payload(r)) {
			continue
		}
		if c.standby || c.deposed {
			c.answerErr(r.Client, r.Req, r.Op, protocol.CodeStaleLeaderEpoch, port.NotLeaderText)
			continue
		}
		c.request(r, b.Payload(r))
		if c.frozen != "" {
			c.refuseWaiter(c.lastRef, c.writable())
			c.refuseJoiner(c.lastHandle, c.writable())
		}
	}
	for i := range b.Reads {
		c.paused().Read(&b.Reads[i])
	}
	c.backlog.Done(b)
}

// round feeds a committed round to delivery first: a topic's deletion in the same round comes after its messages.
func (c *Coordinator) round(journal int, r *wal.Round) {
	c.paused().Round(journal, r)
	for i := range r.Entries {
		if e := &r.Entries[i]; e.Stream.Kind == wal.Metadata {
			c.foldEntry(r, e)
		}
	}
	c.attend()
	r.Release()
}

// request handles one request. payload is borrowed.
func (c *Coordinator) request(r *Request, payload []byte) {
	c.open(r.Client)
	switch r.Op {
	case protocol.OpDeclare:
		c.handleDeclare(r, payload)
	case protocol.OpSetRoute:
		c.handleSetRoute(r, payload)
	case protocol.OpDefinition:
		c.definitions.handle(r, payload)
	case protocol.OpSub:
		c.handleSub(r, payload)
	case protocol.OpHeartbeat:
		c.handleHeartbeat(r, payload)
	case protocol.OpTrace:
		c.handleTrace(r, payload)
	case protocol.OpTransfer: // a cluster node handles it itself
		c.answerErr(r.Client, r.Req, r.Op, protocol.CodeTransferRefused, "this is a standalone broker, so there is no other node to transfer the leadership to")
	case protocol.OpControlAck:
		c.handleControlAck(r, payload)
	default:
		if owner := port.OwnerOf(r.Op); owner == port.Loop || owner == port.PausedLoop {
			c.paused().Request(r, payload)
		} else {
			c.misrouted(r)
		}
	}
}

func (c *Coordinator) misrouted(r *Request) {
	c.answerErr(r.Client, r.Req, r.Op, protocol.CodeInternal, "diagnostic: coord-op")
	c.logger.Error("the coordinator received an unexpected operation", logevent.UnexpectedOperation.Attr(), "op", r.Op)
}

// refuseErr answers with the code that err wraps (0x000A if none); a code that closes the connection does so behind it.
func (c *Coordinator) refuseErr(client Client, req uint64, op protocol.Op, err error) {
	code, ok := protocol.CodeOf(err)
	if !ok {
		c.logger.Error("a request failed without an error code", logevent.MissingErrorCode.Attr(), "op", op, "err", err)
		c.answerErr(client, req, op, protocol.CodeInternal, "diagnostic: coord-code")
		return
	}
	if code.Closes() {
		c.frame = protocol.AppendErr(c.frame[:0], code, op, port.ErrorText(err, code))
		client.CompleteLast(req, c.frame)
		c.flushLater(client)
		return
	}
	c.answerErr(client, req, op, code, port.ErrorText(err, code))
}
