package engine

import (
	"errors"
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/shard"
	"github.com/mortarmq/mortarmq/engine/peerwire"
	"github.com/mortarmq/mortarmq/engine/replica"
	"github.com/mortarmq/mortarmq/internal/logevent"
)

// An elected node completes its logs from other nodes before it leads. It fetches the rounds that a peer has in memory
// (FETCH). If a log lacks older ones and is the cluster's only log, the election fails, so that the peer can lead. With
// several logs, different nodes may be far ahead in different ones, so the log first catches up in bulk from the peer.
// That is the last resort, because such a log discards rounds and depends on a single source meanwhile.

// fetch is one log that this node completes. It belongs to the control loop.
type fetch struct {
	out replica.FetchLog
	// id is the current transfer, and first that of the first attempt. heard is when its last frame arrived. again is
	// when to repeat the request, or 0.
	id, first    uint32
	heard, again time.Duration
	// opened is when the engine began to reopen after a catch-up, or 0 if it is open.
	opened time.Duration
}

const (
	// After fetchRetry of silence a FETCH is repeated, and after fetchPatience the fetch fails.
	fetchRetry    = 500 * time.Millisecond
	fetchPatience = 5 * time.Second
	// fetchOpening bounds how long an election waits for the engine to reopen after a catch-up.
	fetchOpening = time.Minute
)

var (
	errTooFar = errors.New("this node's log ends before the rounds that the peer has in memory: the peer must lead")
	errNoRoom = errors.New("this node's disk is too full to finish its catch-up: free space in its data directory")
)

func (n *Node) fetch(o replica.FetchLog) {
	f := &fetch{out: o, heard: n.now(), first: n.lastFetch + 1}
	n.logs.at(o.Log).fetch = f
	switch {
	case !n.machine.Catching(o.Log):
		n.askRounds(f)
	case n.disks.space.Full:
		n.failFetch(f, errNoRoom)
	default:
		// Rounds cannot complete a log whose catch-up is unfinished, wherever it ends.
		n.fetchInBulk(f, n.logs.at(o.Log).floor)
	}
}

// askRounds requests the rounds after those that the log shares with the peer's.
func (n *Node) askRounds(f *fetch) {
	n.lastFetch++
	f.id, f.again, f.opened = n.lastFetch, n.now()+fetchRetry, 0
	if s := n.shard(f.out.Log); s != nil {
		s.RequestRounds(f.out.From, f.id, f.out.Upto, n.adopted(f))
	}
}

// adopted returns the callback with which a shard reports that everything fetched is on this node's disk.
func (n *Node) adopted(f *fetch) func(replica.End) {
	log, id := f.out.Log, f.id
	return func(end replica.End) { n.inbox.Push(nodeEvent{kind: nodeFetched, log: log, id: id, end: end}) }
}

// fetchOf returns the fetch that a frame belongs to, or nil if it is no longer wanted.
func (n *Node) fetchOf(from replica.NodeID, t peerwire.Transfer) *fetch {
	f := n.logs.peek(t.Log).fetch
	if f == nil || f.id != t.ID || f.out.From != from || !n.machine.Fetches(f.out.Epoch) {
		return nil
	}
	return f
}

// rounds handles the responses to FETCH.
func (n *Node) rounds(ev *nodeEvent) {
	now := n.now()
	t := ev.frame.Of()
	if _, ok := ev.frame.(*peerwire.Fetched); ok {
		// A large round may arrive after the request was repeated. The log knows whether it still needs it.
		if f := n.logs.peek(t.Log).fetch; f != nil && f.first <= t.ID && t.ID < f.id {
			t.ID = f.id
		}
	}
	f, s := n.fetchOf(ev.from, t), n.shard(int(t.Log))
	if f == nil || s == nil { // what is missing is requested again
		return
	}
	f.heard, f.again = now, now+fetchRetry
	switch frame := ev.frame.(type) {
	case *peerwire.Fetched:
		n.machine.Fetching(now, f.out.Epoch)
		s.Bulk(ev.from, frame, ev.payload)
		ev.payload = nil
	case *peerwire.FetchEnd:
		if !frame.OK {
			n.failFetch(f, errors.New(frame.Reason))
			return
		}
		f.again = 0
		s.AwaitAdopted(f.out.Upto, n.adopted(f))
	case *peerwire.Behind:
		f.again = 0
		n.fetchBehind(s, f, frame.Base, frame.Committed)
	default:
	}
}

// fetchBehind handles a peer that has only the rounds after base in memory. The fetch continues from there if this log
// has that round, and otherwise with a catch-up to a committed point.
func (n *Node) fetchBehind(s *shard.Shard, f *fetch, base, committed replica.Point) {
	log, id := f.out.Log, f.id
	s.Agree(base, func(has bool) {
		n.do(func() {
			switch {
			case n.logs.at(log).fetch != f || f.id != id || !n.machine.Fetches(f.out.Epoch):
			case has:
				n.askRounds(f)
			case len(n.shards()) == 1, n.disks.space.Full:
				n.failFetch(f, errTooFar)
			default:
				n.fetchInBulk(f, committed)
			}
		})
	})
}

// fetchInBulk starts a catch-up from the fetch's peer. floor is committed and not before what the log discards.
func (n *Node) fetchInBulk(f *fetch, floor replica.Point) {
	log := f.out.Log
	c := n.catchingOf(log, floor)
	c.fetch, c.out = f, replica.StartCatchup{Leader: f.out.From, Epoch: f.out.Epoch, Log: log}
	n.log.Info("elected, but too far behind to lead; catching up in bulk first", logevent.CatchupBeforeLeading.Attr(),
		"log", log, "peer", n.nameOf(f.out.From), "epoch", f.out.Epoch)
	n.ask(log, c)
}

func (n *Node) fetched(ev *nodeEvent) {
	if f := n.logs.at(ev.log).fetch; f != nil && f.id == ev.id {
		n.logs.at(ev.log).fetch = nil
		n.machine.Fetched(n.now(), f.out.Epoch, ev.log, ev.end)
	}
}

// failFetch abandons the election.
func (n *Node) failFetch(f *fetch, err error) {
	n.log.Warn("cannot fetch the rounds that this node needs to lead", logevent.FetchError.Attr(),
		"peer", n.nameOf(f.out.From), "log", f.out.Log, "err", err)
	n.machine.FetchFailed(n.now(), f.out.Epoch, f.out.Log)
	n.dropFetch(f)
}

// dropFetch ends a fetch. A log that has discarded rounds for it continues its catch-up from the next leader.
func (n *Node) dropFetch(f *fetch) {
	log := f.out.Log
	n.logs.at(log).fetch = nil
	if c := n.logs.at(log).catchup; c != nil && c.fetch == f {
		c.fetch = nil
		if c.stage == catchupAsks {
			n.callOff(log)
			return
		}
		n.machine.Behind(n.now(), log)
		n.machine.GivesUp(log)
	}
}

// stepFetches repeats requests that got no response, and returns when to call it again.
func (n *Node) stepFetches(now time.Duration) (next time.Duration) {
	next = now + fetchPatience
	for log := range int(n.machine.State().Logs) {
		f := n.logs.at(log).fetch
		switch {
		case f == nil:
		case !n.machine.Fetches(f.out.Epoch):
			n.dropFetch(f)
		case n.engine.Load() == nil:
			if f.opened == 0 {
				f.opened = now
			}
			if now-f.opened < fetchOpening {
				n.machine.Fetching(now, f.out.Epoch)
			}
			next = min(next, now+fetchRetry)
		case f.again == 0:
		case now-f.heard >= fetchPatience:
			n.failFetch(f, fmt.Errorf("no response for %v", fetchPatience))
		case now >= f.again:
			n.askRounds(f)
			next = min(next, f.again)
		default:
			next = min(next, f.again)
		}
	}
	return next
}

// resumeTransfers continues the fetches and catch-ups that reopening the engine has interrupted.
func (n *Node) resumeTransfers() {
	now := n.now()
	for log := range len(n.shards()) {
		if c := n.logs.at(log).catchup; c != nil && c.again != 0 {
			c.again = now
			if c.stage != catchupNotes {
				// The new engine does not take the rest of the old transfer, so its last frame must not postpone the
				// next request.
				c.transfer = peerwire.Transfer{}
			}
		} else if f := n.logs.at(log).fetch; f != nil && (c == nil || c.fetch != f) {
			f.heard = now
			n.askRounds(f)
		}
	}
}
