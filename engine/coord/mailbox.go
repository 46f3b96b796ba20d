package coord

import (
	"errors"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/engine/delivery"
	"github.com/mortarmq/mortarmq/engine/internal/mpsc"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/wal"
)

// mailbox is the coordinator's inbox. Any goroutine may use it. It implements port.Inboxes.
//
// Rounds and requests normally go straight to their delivery loop. While this inbox holds a barrier, they are routed
// through it instead, which preserves their order. A barrier is an event that later input must not overtake, such as a
// CONTROL_ACK, a round with metadata or a call of Depose. port.Router gives the rules.
type mailbox struct {
	queue              *mpsc.Queue[event]
	loops              []*delivery.Loop
	inboxLoad          port.InboxLoad
	queuedBarrierCount atomic.Int64 // how many queued events later input must not overtake
	// queuedCallbackCount counts the queued evCallback events. They may take long, so no turn runs inline meanwhile.
	queuedCallbackCount atomic.Int64
}

type eventKind uint8

const (
	evRequestBatch eventKind = iota
	evCommittedRound
	evPauseRequested
	evJournalFull
	evReadDone
	evClientClosed
	evInterruptPulls
	evProposalRefused
	evCallback // calls event.callback; for events that are rare enough to afford a closure
)

// event is one item of the inbox.
type event struct {
	kind         eventKind
	isBarrier    bool // the event is counted in mailbox.queuedBarrierCount
	journal      int
	batch        *port.Batch
	round        *wal.Round
	finishedRead *wal.ReadRequest
	client       port.Client
	reason       string
	proposalID   uint64
	callback     func()
}

// ErrClosed is returned by calls that need the coordinator's goroutine after it has ended.
var ErrClosed = errors.New("the coordinator has stopped")

// postBarrier queues an event that later input must not overtake. It reports false if the coordinator has ended.
func (m *mailbox) postBarrier(ev event) bool {
	m.queuedBarrierCount.Add(1)
	ev.isBarrier = true
	return m.queue.Push(ev)
}

// postFunc queues f to run on the coordinator's goroutine. Input that arrives later does not overtake it.
func (m *mailbox) postFunc(f func()) { m.tryPostFunc(f) }

// tryPostFunc is like postFunc, and reports false if the coordinator has ended.
func (m *mailbox) tryPostFunc(f func()) bool {
	m.queuedCallbackCount.Add(1)
	return m.postBarrier(event{kind: evCallback, callback: f})
}

// postQuery is like tryPostFunc for a function that changes nothing, and that later input may overtake.
func (m *mailbox) postQuery(f func()) bool {
	m.queuedCallbackCount.Add(1)
	return m.queue.Push(event{kind: evCallback, callback: f})
}

func (m *mailbox) postReadResult(req *wal.ReadRequest) {
	if !m.postBarrier(event{kind: evReadDone, finishedRead: req}) {
		delivery.ReleaseUnhandledRead(req)
	}
}

func (m *mailbox) HoldsBarrier() bool { return m.queuedBarrierCount.Load() > 0 }

func (m *mailbox) ToLoop(journal int, b *port.Batch) bool { return m.loops[journal].Submit(b) }

// ToCoordinator queues a batch for the coordinator, and reports whether the caller should run the coordinator's turn on
// its own thread. It always reports false for a barrier, because the caller's thread would have to wait for the
// delivery loops to pause.
func (m *mailbox) ToCoordinator(b *port.Batch, barrier bool) bool {
	if barrier {
		m.queuedBarrierCount.Add(1)
	}
	queued, runInline := port.Submit(m.queue, &m.inboxLoad,
		event{kind: evRequestBatch, batch: b, isBarrier: barrier}, b, !barrier)
	if barrier && !queued {
		m.queuedBarrierCount.Add(-1)
	}
	return runInline
}
