package delivery

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/delivery/dlq"
	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/engine/internal/mpsc"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/wal"
)

// loopInbox is a loop's inbox. Any goroutine may call the exported methods of Loop in this file.
type loopInbox struct {
	inbox         *mpsc.Queue[event]
	drainedEvents []event
	inboxLoad     port.InboxLoad
	// freeMemoryQueued is set while an evFreeMemory is in the inbox.
	freeMemoryQueued atomic.Bool
}

type eventKind uint8

const (
	evWake eventKind = iota
	evRequests
	evRound
	evRoundsWritten
	evFreeMemory
	evReadDone
	evClientWritable
	evFetchesWritable
	evInterruptPulls
	evServeConsumer
	evDeadLetterStored
	evEndLedgerWait
	evRunFunc
)

type event struct {
	kind               eventKind
	requests           *port.Batch
	round              *wal.Round
	committedAt        time.Duration // when round was committed; see deliveryLatencyMeter
	writtenRoundNumber wal.RoundNumber
	finishedRead       *wal.ReadRequest
	client             port.Client
	con                *consumer
	deadLetterKey      dlq.Key
	funcToRun          func()
}

// Inbox has the methods with which the code that runs a loop puts it to sleep and wakes it; see mpsc.Queue.
type Inbox interface {
	Sleep() bool
	Asleep() bool
	Awake()
	Nudge()
	Empty() bool
	Close()
}

// Inbox returns the loop's inbox.
func (d *Loop) Inbox() Inbox { return d.inbox }

// Submit queues a batch of requests; see port.Inboxes. If the result lend is true, the loop was not woken. The caller
// must then soon call Lend, which runs a turn on the caller's thread.
func (d *Loop) Submit(b *port.Batch) (lend bool) {
	_, lend = port.Submit(d.inbox, &d.inboxLoad, event{kind: evRequests, requests: b}, b, true)
	return lend
}

// CommitRound queues a committed round without waking the loop, and takes over one reference to it. It reports whether
// the caller should wake the loop, because a request or a consumer may be waiting for the round.
func (d *Loop) CommitRound(r *wal.Round) (urgent bool) {
	urgent = slices.ContainsFunc(r.Entries, func(e wal.Entry) bool { return e.Stream.Kind != wal.Messages })
	if !d.inbox.PushQuietly(event{
		kind: evRound, round: r,
		committedAt: d.deliveryLatencyMeter.commitTimeIfMeasured(d.hasConsumersOrFetches.Load()),
	}) {
		r.Release()
	}
	// The flag is read again after the push. If the loop gets its first consumer or fetch after this read, the round is
	// already in its inbox.
	return urgent || d.hasConsumersOrFetches.Load()
}

// Do runs f in the loop's next turn, or in a pause before that. It reports false if the loop has stopped.
func (d *Loop) Do(f func()) bool { return d.inbox.Push(event{kind: evRunFunc, funcToRun: f}) }

// OnRoundsWrittenBack tells the loop that the rounds up to n have been written back to their segments.
func (d *Loop) OnRoundsWrittenBack(n wal.RoundNumber) {
	d.inbox.Push(event{kind: evRoundsWritten, writtenRoundNumber: n})
}

// FreeMemory asks the loop to release some of the rounds and disk reads that it caches.
func (d *Loop) FreeMemory() {
	if !d.freeMemoryQueued.Swap(true) {
		d.inbox.Push(event{kind: evFreeMemory})
	}
}

// OnClientWritable tells the loop that a client's unsent data has fallen below port.OutboundPause.
func (d *Loop) OnClientWritable(c port.Client) {
	d.inbox.Push(event{kind: evClientWritable, client: c})
	// Any loop can resume a consumer, but a fetch belongs to the loop of its partition.
	for _, other := range d.service.loops {
		if other.fetcher.HasBlockedFetches() {
			other.inbox.Push(event{kind: evFetchesWritable, client: c})
		}
	}
}

// InterruptPulls ends a client's waiting PULLs. It must be called on the loop that Service.HomeLoopOf returns for the
// client, so that it cannot overtake PULLs that are still in that loop's inbox.
func (d *Loop) InterruptPulls(c port.Client) { d.inbox.Push(event{kind: evInterruptPulls, client: c}) }

func (d *Loop) queueFinishedRead(req *wal.ReadRequest) {
	if !d.inbox.Push(event{kind: evReadDone, finishedRead: req}) {
		ReleaseUnhandledRead(req)
	}
}

// ReleaseUnhandledRead releases the memory or file range of a finished read that no loop will handle.
func ReleaseUnhandledRead(req *wal.ReadRequest) { logread.ReleaseRead(req) }

// drainInbox handles the queued events.
func (d *Loop) drainInbox() {
	d.drainedEvents = d.inbox.Drain(d.drainedEvents)
	d.readClock()
	d.pulse.Beat()
	for i := range d.drainedEvents {
		d.pulse.Beat()
		switch ev := &d.drainedEvents[i]; ev.kind {
		case evWake:
		case evRequests:
			d.handleRequests(ev.requests)
		case evRound:
			d.recordTrafficBytes(roundTrafficBytes(ev.round))
			d.deliveryLatencyMeter.onRound(ev.round.Entries, ev.committedAt)
			d.applyRound(ev.round)
			ev.round.Release()
		case evRoundsWritten:
			d.onRoundsWritten(ev.writtenRoundNumber)
		case evFreeMemory:
			d.freeMemoryQueued.Store(false)
			d.freeMemory()
		case evReadDone:
			if c := ev.finishedRead.Chunk; c != nil {
				d.recordTrafficBytes(len(c.Bytes()))
			}
			d.onReadDone(ev.finishedRead)
		case evClientWritable:
			d.resumeCongestedConsumers(ev.client)
		case evFetchesWritable:
			d.fetcher.OnWritable(d.frameSinkOf(ev.client))
		case evInterruptPulls:
			d.interruptPulls(ev.client)
		case evServeConsumer:
			d.sendQueue.Push(ev.con.topic, ev.con)
		case evDeadLetterStored:
			d.deadLetterWriter.OnCommitted(ev.deadLetterKey)
		case evEndLedgerWait:
			d.ledger.endWait()
		case evRunFunc:
			ev.funcToRun()
		}
	}
}

// applyRound applies a committed round, which is borrowed.
func (d *Loop) applyRound(r *wal.Round) {
	switch st := &d.service.state; {
	case st.IgnoresRounds:
	case st.IsFollower:
		d.applyFollowerRound(r)
	default:
		if slices.ContainsFunc(r.Entries, func(e wal.Entry) bool { return e.Stream.Kind == wal.Messages }) {
			d.ledger.wait.onPublishCommitted(d.leaseNow)
		}
		d.applyLedgerEntries(r)
		d.addTail(r)
	}
}

func (d *Loop) onRoundsWritten(n wal.RoundNumber) {
	d.tail.LastRoundInSegments = max(d.tail.LastRoundInSegments, n)
	d.trimTail()
}

// ApplyRound applies a committed round that came through the coordinator instead of the loop's inbox. r is borrowed.
func (s *Service) ApplyRound(journal int, r *wal.Round) { s.loops[journal].applyRound(r) }

// HandleRequest handles a request that came through the coordinator. payload is borrowed.
func (s *Service) HandleRequest(r *port.Request, payload []byte) {
	s.loops[s.journalLayout.LoopOf(r.Client, r.Op, payload)].handleRequest(r, payload)
}

// StartFetch starts a fetch that came through the coordinator.
func (s *Service) StartFetch(r *port.Read) {
	s.loopOf(uint16(r.Fetch.TopicID), r.Fetch.Partition).onDirectFetch(r)
}

// InterruptPulls ends a client's waiting PULLs, for an interruption that came through the coordinator.
func (s *Service) InterruptPulls(c port.Client) { s.HomeLoopOf(c).interruptPulls(c) }

// HandleFinishedRead handles a finished disk read that came through the coordinator.
func (s *Service) HandleFinishedRead(req *wal.ReadRequest) {
	for _, d := range s.loops {
		if d.diskReads.IsInFlight(req) {
			d.onReadDone(req)
			return
		}
	}
}
