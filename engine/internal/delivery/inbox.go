package delivery

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/logread"
	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/mpsc"
	"github.com/mortarmq/mortarmq/wal"
)

// intake is a loop's inbox. Any goroutine may call the exported methods of Loop in this file.
type intake struct {
	inbox   *mpsc.Queue[event]
	spare   []event
	backlog port.Backlog
	// freeing: an evFreeMemory is queued.
	freeing atomic.Bool
}

type eventKind uint8

const (
	evWake eventKind = iota
	evRequests
	evRound
	evWritten
	evFreeMemory
	evRead
	evWritable
	evInterrupt
	evServe
	evLetterStored
	evDo
)

type event struct {
	kind     eventKind
	requests *port.Batch
	round    *wal.Round
	stamp    time.Duration // of round, see deliveryTimer
	number   wal.RoundNumber
	read     *wal.ReadRequest
	client   Client
	con      *consumer
	letter   letterKey
	do       func()
}

// Inbox is how the driver of a loop waits for it and wakes it; see mpsc.Queue.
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

// Submit queues a batch of requests; see port.Inboxes.
func (d *Loop) Submit(b *port.Batch) (lend bool) {
	_, lend = port.Submit(d.inbox, &d.backlog, event{kind: evRequests, requests: b}, b, true)
	return lend
}

// CommitRound queues a committed round, with one reference, without waking the loop. It reports whether somebody waits for the round.
func (d *Loop) CommitRound(r *wal.Round) (urgent bool) {
	urgent = slices.ContainsFunc(r.Entries, func(e wal.Entry) bool { return e.Stream.Kind != wal.Messages })
	if !d.inbox.PushQuietly(event{kind: evRound, round: r, stamp: d.timer.stamp(d.watching.Load())}) {
		r.Release()
	}
	return urgent || d.watching.Load() // after the push: a loop that starts to watch later finds the round
}

// Do runs f in the loop's next turn, or in a pause before that. It reports false if the loop has stopped.
func (d *Loop) Do(f func()) bool { return d.inbox.Push(event{kind: evDo, do: f}) }

// Written reports that the rounds up to n are in their segments.
func (d *Loop) Written(n wal.RoundNumber) { d.inbox.Push(event{kind: evWritten, number: n}) }

// FreeMemory has the loop give back some of its journal's memory.
func (d *Loop) FreeMemory() {
	if !d.freeing.Swap(true) {
		d.inbox.Push(event{kind: evFreeMemory})
	}
}

// Writable reports that a client's outstanding bytes fell below port.OutboundPause.
func (d *Loop) Writable(c Client) { d.inbox.Push(event{kind: evWritable, client: c}) }

// Interrupt ends a client's waiting PULLs. The loop must be the client's Home, so that the PULLs come first.
func (d *Loop) Interrupt(c Client) { d.inbox.Push(event{kind: evInterrupt, client: c}) }

func (d *Loop) queueRead(req *wal.ReadRequest) {
	if !d.inbox.Push(event{kind: evRead, read: req}) {
		Discard(req)
	}
}

// Discard releases what a finished read holds.
func Discard(req *wal.ReadRequest) { logread.Discard(req) }

// receive handles the queued events.
func (d *Loop) receive() {
	d.spare = d.inbox.Drain(d.spare)
	d.readClock()
	d.pulse.Beat()
	for i := range d.spare {
		d.pulse.Beat()
		switch ev := &d.spare[i]; ev.kind {
		case evWake:
		case evRequests:
			d.requests(ev.requests)
		case evRound:
			d.noteLoad(roundLoad(ev.round))
			d.timer.arrived(ev.round.Entries, ev.stamp)
			d.round(ev.round)
			ev.round.Release()
		case evWritten:
			d.written(ev.number)
		case evFreeMemory:
			d.freeing.Store(false)
			d.freeMemory()
		case evRead:
			if c := ev.read.Chunk; c != nil {
				d.noteLoad(len(c.Bytes()))
			}
			d.readDone(ev.read)
		case evWritable:
			d.writable(ev.client)
		case evInterrupt:
			d.interrupt(ev.client)
		case evServe:
			d.turn.Push(ev.con)
		case evLetterStored:
			d.letters.committed(ev.letter)
		case evDo:
			ev.do()
		}
	}
}

// round applies a committed round, which is borrowed.
func (d *Loop) round(r *wal.Round) {
	switch st := &d.s.state; {
	case st.Detached:
	case st.Standby:
		d.follow(r)
	default:
		d.fold(r)
		d.addTail(r)
	}
}

func (d *Loop) written(n wal.RoundNumber) {
	d.tail.Written = max(d.tail.Written, n)
	d.trimTail()
}

// Round is Loop.CommitRound for a round that came through the coordinator. It is borrowed.
func (s *Service) Round(journal int, r *wal.Round) { s.loops[journal].round(r) }

// Request handles a request that came through the coordinator. payload is borrowed.
func (s *Service) Request(r *Request, payload []byte) {
	s.loops[s.layout.LoopOf(r.Client, r.Op, payload)].request(r, payload)
}

// Read starts a read that came through the coordinator.
func (s *Service) Read(r *port.Read) { s.loopOf(uint16(r.Fetch.TopicID), r.Fetch.Partition).onRead(r) }

// Interrupt is Loop.Interrupt for PULLs that came through the coordinator.
func (s *Service) Interrupt(c Client) { s.Home(c).interrupt(c) }

// ReadDone takes a finished read that came through the coordinator.
func (s *Service) ReadDone(req *wal.ReadRequest) {
	for _, d := range s.loops {
		if d.reads.Awaits(req) {
			d.readDone(req)
			return
		}
	}
}
