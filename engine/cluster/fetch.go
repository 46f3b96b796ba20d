package cluster

import (
	"errors"
	"fmt"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/shard"
	"github.com/mortarmq/mortarmq/internal/logevent"
)

// A node that has won an election may lack rounds, which it must get from a peer before it leads. It sends FETCH to get
// the rounds that the peer has in memory.
//
// The node may also lack older rounds. If the cluster has one log, the election then fails, so that the peer can lead
// instead. If it has several logs, there may be no node that is ahead in all of them, so the elected node requests a
// catch-up from the peer. That is a last resort, because the log then discards rounds and depends on that one peer
// until the catch-up ends.

// electionRoundFetch tracks the missing rounds that an elected node fetches for one log. It belongs to the control
// loop.
type electionRoundFetch struct {
	request replica.FetchLog
	// transferID identifies the current request, and firstTransferID the first one. retryAt is when to repeat the
	// request, or 0 if no frame is awaited.
	transferID, firstTransferID uint32
	lastFrameAt, retryAt        time.Duration
	// reopeningSince is when this fetch began to wait for the engine to reopen after a catch-up, or 0 if it is not
	// waiting.
	reopeningSince time.Duration
}

const (
	// A FETCH is repeated if no data arrives for electionFetchRetryInterval. The fetch fails if none
	// arrives for electionFetchTimeout.
	electionFetchRetryInterval = 500 * time.Millisecond
	electionFetchTimeout       = 5 * time.Second
	// electionReopenTimeout bounds how long an election waits for the engine to reopen after a catch-up.
	electionReopenTimeout = time.Minute
)

var (
	errTooFarBehind = errors.New("this node's log ends before the rounds that the peer has in memory: the peer must lead")
	errDiskTooFull  = errors.New("this node's disk is too full to finish its catch-up: free space on that log's device")
)

func (n *Node) startElectionFetch(o replica.FetchLog) {
	f := &electionRoundFetch{request: o, lastFrameAt: n.now(), firstTransferID: n.lastBulkTransferID + 1}
	n.logStates.getOrCreate(o.Log).electionFetch = f
	switch {
	case !n.stateMachine.Catching(o.Log):
		n.requestRounds(f)
	case n.diskMonitor.isFull(o.Log):
		n.failElectionFetch(f, errDiskTooFull)
	default:
		// Continue the log's unfinished catch-up. Such a log may lack data from before its last round, so fetching only
		// the later rounds could not complete it.
		n.fetchByCatchup(f, n.logStates.getOrCreate(o.Log).catchupFloor)
	}
}

// requestRounds sends a FETCH for the rounds after the last one that this log and the peer's log have in common.
func (n *Node) requestRounds(f *electionRoundFetch) {
	n.lastBulkTransferID++
	f.transferID, f.retryAt, f.reopeningSince = n.lastBulkTransferID, n.now()+electionFetchRetryInterval, 0
	if s := n.shard(f.request.Log); s != nil {
		s.RequestRounds(f.request.From, f.transferID, f.request.Upto, n.fetchDoneCallback(f))
	}
}

// fetchDoneCallback returns the callback with which a shard reports that everything fetched is on this node's disk.
func (n *Node) fetchDoneCallback(f *electionRoundFetch) func(replica.End) {
	log, id := f.request.Log, f.transferID
	return func(end replica.End) {
		n.inbox.Push(nodeEvent{kind: nodeEventElectionFetchDone, logNumber: log, transferID: id, logEnd: end})
	}
}

// findElectionFetch returns the fetch that a frame belongs to, or nil if it is no longer wanted.
func (n *Node) findElectionFetch(from replica.NodeID, t peerwire.Transfer) *electionRoundFetch {
	f := n.logStates.copyOrZero(t.Log).electionFetch
	if f == nil || f.transferID != t.ID || f.request.From != from || !n.stateMachine.Fetches(f.request.Epoch) {
		return nil
	}
	return f
}

// onElectionFetchResponse handles a frame that responds to FETCH.
func (n *Node) onElectionFetchResponse(ev *nodeEvent) {
	now := n.now()
	t := ev.frame.Of()
	if _, ok := ev.frame.(*peerwire.Fetched); ok {
		// A large round may arrive after the request was repeated under a new id. Accept it anyway: the log decides
		// whether it still needs the round.
		if f := n.logStates.copyOrZero(t.Log).electionFetch; f != nil &&
			f.firstTransferID <= t.ID && t.ID < f.transferID {
			t.ID = f.transferID
		}
	}
	f, s := n.findElectionFetch(ev.from, t), n.shard(int(t.Log))
	if f == nil || s == nil { // drop the frame; a fetch that still needs it repeats its request
		return
	}
	f.lastFrameAt, f.retryAt = now, now+electionFetchRetryInterval
	switch frame := ev.frame.(type) {
	case *peerwire.Fetched:
		n.stateMachine.Fetching(now, f.request.Epoch)
		s.QueueBulkFrame(ev.from, frame, ev.payload)
		ev.payload = nil
	case *peerwire.FetchEnd:
		if !frame.OK {
			n.failElectionFetch(f, errors.New(frame.Reason))
			return
		}
		f.retryAt = 0
		s.AwaitFetchedRounds(f.request.Upto, n.fetchDoneCallback(f))
	case *peerwire.Behind:
		f.retryAt = 0
		n.onElectionFetchBehind(s, f, frame.Base, frame.Committed)
	default:
	}
}

// onElectionFetchBehind handles a BEHIND response to FETCH. The parameter base is the round just before the oldest one
// in the peer's memory. If this log has that round, the fetch continues from there. Otherwise the log needs a catch-up
// that reaches the round in the parameter committed. With a single log or a full disk, the election fails instead.
func (n *Node) onElectionFetchBehind(s *shard.Shard, f *electionRoundFetch, base, committed replica.Point) {
	log, id := f.request.Log, f.transferID
	s.ConfirmFetchBase(base, func(has bool) {
		n.runOnLoop(func() {
			switch {
			case n.logStates.getOrCreate(log).electionFetch != f || f.transferID != id ||
				!n.stateMachine.Fetches(f.request.Epoch):
			case has:
				n.requestRounds(f)
			case len(n.shards()) == 1, n.diskMonitor.isFull(log):
				// With a single log the peer is ahead in everything and can lead. A full disk cannot take a catch-up.
				n.failElectionFetch(f, errTooFarBehind)
			default:
				n.fetchByCatchup(f, committed)
			}
		})
	})
}

// fetchByCatchup starts a catch-up from the fetch's peer. The parameter floor is the committed round that the log must
// reach again. It must not precede any committed round that the log may discard.
func (n *Node) fetchByCatchup(f *electionRoundFetch, floor replica.Point) {
	log := f.request.Log
	c := n.ensureCatchup(log, floor)
	c.electionFetch, c.request = f, replica.StartCatchup{Leader: f.request.From, Epoch: f.request.Epoch, Log: log}
	n.log.Info("elected, but too far behind to lead; catching up in bulk first", logevent.CatchupBeforeLeading.Attr(),
		"log", log, "peer", n.nameOf(f.request.From), "epoch", f.request.Epoch)
	n.requestCatchup(log, c)
}

func (n *Node) onElectionFetchDone(ev *nodeEvent) {
	if f := n.logStates.getOrCreate(ev.logNumber).electionFetch; f != nil && f.transferID == ev.transferID {
		n.logStates.getOrCreate(ev.logNumber).electionFetch = nil
		n.stateMachine.Fetched(n.now(), f.request.Epoch, ev.logNumber, ev.logEnd)
	}
}

// failElectionFetch logs why a fetch has failed, ends the fetch, and abandons the election that needed it.
func (n *Node) failElectionFetch(f *electionRoundFetch, err error) {
	n.log.Warn("cannot fetch the rounds that this node needs to lead", logevent.FetchError.Attr(),
		"peer", n.nameOf(f.request.From), "log", f.request.Log, "err", err)
	n.stateMachine.FetchFailed(n.now(), f.request.Epoch, f.request.Log)
	n.dropElectionFetch(f)
}

// dropElectionFetch ends a fetch. If the fetch's catch-up has already discarded rounds, that catch-up continues with
// the next leader as its source.
func (n *Node) dropElectionFetch(f *electionRoundFetch) {
	log := f.request.Log
	n.logStates.getOrCreate(log).electionFetch = nil
	if c := n.logStates.getOrCreate(log).catchup; c != nil && c.electionFetch == f {
		c.electionFetch = nil
		if c.stage == catchupRequesting {
			n.cancelUnstartedCatchup(log)
			return
		}
		n.stateMachine.Behind(n.now(), log)
		n.stateMachine.GivesUp(log)
	}
}

// advanceElectionFetches repeats requests that got no response, and returns when to call it again.
func (n *Node) advanceElectionFetches(now time.Duration) (next time.Duration) {
	next = now + electionFetchTimeout
	for log := range int(n.stateMachine.State().Logs) {
		f := n.logStates.getOrCreate(log).electionFetch
		switch {
		case f == nil:
		case !n.stateMachine.Fetches(f.request.Epoch):
			n.dropElectionFetch(f)
		case n.engine.Load() == nil:
			// No frames are accepted while the engine reopens, so keep the election alive for a limited time.
			if f.reopeningSince == 0 {
				f.reopeningSince = now
			}
			if now-f.reopeningSince < electionReopenTimeout {
				n.stateMachine.Fetching(now, f.request.Epoch)
			}
			next = min(next, now+electionFetchRetryInterval)
		case f.retryAt == 0:
		case now >= f.retryAt:
			dataAt := lastBulkDataAt(n.opts.Peers, f.request.From, f.lastFrameAt, now)
			if now-dataAt >= electionFetchTimeout {
				n.failElectionFetch(f, fmt.Errorf("no response for %v", electionFetchTimeout))
				continue
			}
			if now-dataAt < electionFetchRetryInterval {
				f.retryAt = dataAt + electionFetchRetryInterval
				n.stateMachine.Fetching(now, f.request.Epoch)
			} else {
				n.requestRounds(f)
			}
			next = min(next, f.retryAt)
		default:
			next = min(next, f.retryAt)
		}
	}
	return next
}

// resumeFetchesAndCatchups continues the fetches and catch-ups that reopening the engine has interrupted.
func (n *Node) resumeFetchesAndCatchups() {
	now := n.now()
	for log := range len(n.shards()) {
		if c := n.logStates.getOrCreate(log).catchup; c != nil && c.requestRetryAt != 0 {
			c.requestRetryAt = now
			if c.stage != catchupSavingProgress {
				// The new engine does not accept the rest of the old transfer. Forget the transfer's id, so that its
				// remaining frames are ignored and do not postpone the next request.
				c.transfer = peerwire.Transfer{}
			}
		} else if f := n.logStates.getOrCreate(log).electionFetch; f != nil && (c == nil || c.electionFetch != f) {
			f.lastFrameAt = now
			n.requestRounds(f)
		}
	}
}
