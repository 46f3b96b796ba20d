package engine

import (
	"context"
	"errors"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/runloop"
)

// minHandOver is how long a leader that hands over keeps leading at least, so that it responds to what its clients have
// already sent.
const minHandOver = 100 * time.Millisecond

// shutdown decides when a node that is handing over or closing resigns, and when its control loop ends.
type shutdown struct {
	// leaving: the node resigns between leaveAt and leaveBy, and neither leads nor follows again.
	leaving          bool
	leaveAt, leaveBy time.Duration
	// closing: the node resigns by closeBy, and then its control loop has ended.
	closing, ended bool
	closeBy        time.Duration
}

func (s *shutdown) beginHandOver(now time.Duration) {
	s.leaving, s.leaveAt, s.leaveBy = true, now+minHandOver, now+resignFor
}

func (s *shutdown) beginClose(now time.Duration) { s.closing, s.closeBy = true, now+resignFor }

func (s *shutdown) begun() bool { return s.leaving || s.closing }

// resignDue reports whether the node should resign now. serving is the engine that takes requests, or nil.
func (s *shutdown) resignDue(now time.Duration, serving *Engine) bool {
	if s.closing {
		return !s.ended && (serving == nil || now >= s.closeBy || serving.shards.Settled())
	}
	return s.leaving && serving != nil && now >= s.leaveAt && (now >= s.leaveBy || serving.shards.Settled())
}

// resigned ends a closing node, unless it must wait for an engine that is being opened.
func (s *shutdown) resigned(opening bool) { s.ended = s.closing && !opening }

// Close resigns, so that another node can take over at once, and closes the engine. Close the clients' connections
// before it, and the transport after it.
func (n *Node) Close(ctx context.Context) error {
	if n.opts.Engine.Stepped {
		return n.closeStepped()
	}
	defer n.time.stop(ctx)
	n.inbox.Push(nodeEvent{kind: nodeClose})
	if err := runloop.Await(ctx, n.done, "the control loop"); err != nil {
		return err
	}
	return n.err
}

// closeStep advances a hand-over or a close: once what is in flight has committed, the node resigns.
func (n *Node) closeStep() {
	if !n.shutdown.begun() || !n.shutdown.resignDue(n.now(), n.serving.Load()) {
		return
	}
	n.machine.Resign(n.now())
	n.carryOut()
	n.shutdown.resigned(n.reopener.opening())
}

// HandOver makes the node resign once everything that it has accepted is committed, so that another node leads while
// this one disconnects its clients. It does not wait, and Close must follow. Any goroutine may call it.
func (n *Node) HandOver() { n.inbox.Push(nodeEvent{kind: nodeLeave}) }

// end closes what the control loop owns.
func (n *Node) end() {
	n.serving.Store(nil)
	e := n.engine.Swap(nil)
	for _, l := range n.logs {
		if l.catchup != nil {
			l.catchup.drop()
		}
	}
	n.source.reset()
	n.inbox.Close()
	for _, ev := range n.inbox.Drain(nil) {
		if ev.payload != nil {
			ev.payload.Release()
		}
		if ev.engine != nil {
			e = ev.engine
		}
	}
	n.err = errors.Join(n.err, n.closeEngine(e), n.file.Close(waiter(n.disk)), n.closeDevice())
}
