package engine

import (
	"fmt"

	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/replica"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// gather collects a reply from every log. asked numbers the requests: an epoch may have several, and a late reply to an
// earlier one must not count.
type gather struct {
	asked uint64
	epoch replica.Epoch
	ends  []replica.End
	left  int
}

// begin returns the number of the new request.
func (g *gather) begin(epoch replica.Epoch, logs int) uint64 {
	*g = gather{asked: g.asked + 1, epoch: epoch, ends: make([]replica.End, logs), left: logs}
	return g.asked
}

// take records a log's reply and reports whether it was the last one.
func (g *gather) take(asked uint64, log int, end replica.End) bool {
	if asked != g.asked || g.left == 0 {
		return false
	}
	g.ends[log] = end
	g.left--
	return g.left == 0
}

// fence makes all logs refuse lower epochs and report their ends.
func (n *Node) fence(epoch replica.Epoch) {
	e := n.engine.Load()
	asked := n.fencing.begin(epoch, len(e.shards))
	for i, s := range e.shards {
		l := n.logs.at(i)
		if l.catchup != nil && l.catchup.out.Epoch < epoch {
			n.callOff(i)
		}
		resume := l.catchup == nil && !l.unfinished && !l.repairing
		s.Fence(epoch, resume, notLeading(n.leaderHint()), func(end replica.End) {
			n.inbox.Push(nodeEvent{kind: nodeFenced, asked: asked, log: i, end: end})
		})
	}
}

// knownLeader returns the leader's address, even before this node's logs can follow it, or nil.
func (n *Node) knownLeader() *hint {
	if h := n.leaderHint(); h != nil {
		return h
	}
	if id, _ := n.machine.Leader(); id != n.opts.Self {
		return n.nodes[id]
	}
	return nil
}

func (n *Node) fencedAll() {
	for log, end := range n.fencing.ends {
		n.logs.at(log).last = end.Last
	}
	n.machine.Fenced(n.now(), n.fencing.epoch, n.fencing.ends)
	if n.led != 0 && n.fencing.epoch > n.led {
		// The engine has led, so its uncommitted state is worthless. The state machine's next outputs must go to the
		// reopened engine, because this one would forget whom it follows.
		n.serving.Store(nil)
		n.engine.Load().coord.Depose(notLeading(n.knownLeader()).Text)
		if n.broken || n.shutdown.leaving {
			// A failed disk is not read again before a restart, and a node that is leaving needs no engine.
			n.led, n.deposed = 0, true
			return
		}
		n.reopen(len(n.fencing.ends))
	}
}

func (n *Node) lead(epoch replica.Epoch) {
	e := n.engine.Load()
	n.led = epoch
	n.leader.Store(n.nodes[n.opts.Self])
	asked := n.opened.begin(epoch, len(e.shards))
	for i, s := range e.shards {
		s.Lead(epoch, func(end replica.End) {
			n.inbox.Push(nodeEvent{kind: nodeLogOpened, asked: asked, log: i, end: end})
		}, func(err error) {
			n.inbox.Push(nodeEvent{kind: nodeServed, epoch: epoch, err: fmt.Errorf("log %d: %w", i, err)})
		})
	}
}

// openedAll continues once all rounds of earlier epochs are committed and have reached the coordinator.
func (n *Node) openedAll() {
	e, epoch := n.engine.Load(), n.opened.epoch
	if e == nil || epoch != n.led {
		return
	}
	e.epoch.Store(uint32(epoch))
	e.coord.Lead(wal.Epoch(epoch), func(err error) {
		n.inbox.Push(nodeEvent{kind: nodeServed, epoch: epoch, err: err})
	})
}

func (n *Node) follow(o replica.FollowLeader) {
	n.leader.Store(n.nodes[o.Leader])
	if n.shutdown.leaving {
		return // its engine was deposed
	}
	// The logs rightly refuse a leader whose epoch ended while the engine was being opened, as after two transfers in
	// quick succession.
	superseded := o.Epoch < n.machine.State().Promised
	for _, s := range n.shards() {
		s.Follow(o, func(err error) {
			if !superseded {
				n.log.Error("log cannot follow the leader", logevent.FollowFailed.Attr(),
					"leader", n.nameOf(o.Leader), "epoch", o.Epoch, "err", err)
			}
		})
	}
}

func (n *Node) serve() {
	e := n.engine.Load()
	if e == nil {
		return
	}
	e.refuseWrites(nil)
	e.coord.Freeze("")
	n.serving.Store(e)
}

// What clients are told while nothing can be committed.
const (
	noMajority = "no majority of the cluster's nodes is available to commit"
	sendAgain  = ": retry later with the same producer_seq"
)

func (n *Node) stopServing(o replica.StopServing) {
	n.leaseEnd.Store(0)
	e := n.engine.Load()
	if o.Why == replica.SteppedDown {
		// Its clients are disconnected, which must not count as a failed attempt for the messages in flight. This
		// engine never serves again; its logs continue until the next epoch reopens it (fencedAll).
		n.Stopping()
		n.serving.Store(nil)
	}
	if e == nil {
		return
	}
	publish, other := noMajority+sendAgain, noMajority+": try again later"
	if o.Why == replica.SteppedDown {
		publish = "this node is no longer the leader: retry with the same producer_seq"
		other = "this node is no longer the leader: try again"
	}
	f := port.Refused(protocol.CodeReadOnlyDegraded, publish)
	if h := n.transfer.redirect.Load(); h != nil && o.Why == replica.SteppedDown {
		f = notLeading(h)
	}
	e.refuseWrites(f)
	e.coord.Freeze(other)
	n.refusals.begin(n.now(), e.shards)
}

func (e *Engine) refuseWrites(f *port.Refusal) {
	for _, s := range e.shards {
		s.SetReadOnly(f)
	}
}

func (n *Node) setQuorum(o replica.SetQuorum) {
	st := *n.status.Load()
	st.Quorum = o.State
	n.status.Store(&st)
	if e := n.serving.Load(); e != nil && o.State == replica.ReadOnly {
		e.refuseWrites(port.Refused(o.Code, noMajority+sendAgain))
	}
}

func (n *Node) probe(epoch replica.Epoch) {
	e := n.engine.Load()
	asked := n.probing.begin(epoch, len(e.shards))
	for i, s := range e.shards {
		s.Probe(epoch, func(end replica.End) {
			n.inbox.Push(nodeEvent{kind: nodeProbed, asked: asked, log: i, end: end})
		})
	}
}
