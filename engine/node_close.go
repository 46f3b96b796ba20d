package engine

import (
	"context"
	"errors"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/runloop"
)

// minHandOverDuration is how long a leader that hands over keeps leading at least, so that it responds to what its
// clients have already sent.
const minHandOverDuration = 100 * time.Millisecond

// shutdown decides when a node that is handing over or closing resigns, and when its control loop ends.
type shutdown struct {
	// If handingOver is set, the node resigns between earliestResign and resignDeadline, and neither leads nor follows
	// again.
	handingOver                    bool
	earliestResign, resignDeadline time.Duration
	// If closing is set, the node resigns by closeDeadline. ended then stops the control loop.
	closing, ended bool
	closeDeadline  time.Duration
}

func (s *shutdown) beginHandOver(now time.Duration) {
	s.handingOver, s.earliestResign, s.resignDeadline = true, now+minHandOverDuration, now+resignTimeout
}

func (s *shutdown) beginClose(now time.Duration) {
	s.closing, s.closeDeadline = true, now+resignTimeout
}

func (s *shutdown) begun() bool { return s.handingOver || s.closing }

// resignDue reports whether the node should resign now. serving is the engine that takes requests, or nil.
func (s *shutdown) resignDue(now time.Duration, serving *Engine) bool {
	if s.closing {
		return !s.ended && (serving == nil || now >= s.closeDeadline || serving.shards.Settled())
	}
	return s.handingOver && serving != nil && now >= s.earliestResign &&
		(now >= s.resignDeadline || serving.shards.Settled())
}

// onResigned ends a closing node, unless it must wait for an engine that is being opened.
func (s *shutdown) onResigned(opening bool) { s.ended = s.closing && !opening }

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

// stepShutdown advances a hand-over or a close: once what is in flight has committed, the node resigns.
func (n *Node) stepShutdown() {
	if !n.shutdown.begun() || !n.shutdown.resignDue(n.now(), n.servingEngine.Load()) {
		return
	}
	n.stateMachine.Resign(n.now())
	n.executeOutputs()
	n.shutdown.onResigned(n.reopener.opening())
}

// HandOver makes the node resign once everything that it has accepted is committed, so that another node leads while
// this one disconnects its clients. It does not wait, and Close must follow. Any goroutine may call it.
func (n *Node) HandOver() { n.inbox.Push(nodeEvent{kind: nodeHandOver}) }

// closeResources closes what the control loop owns.
func (n *Node) closeResources() {
	n.servingEngine.Store(nil)
	e := n.engine.Swap(nil)
	for _, l := range n.logs {
		if l.catchup != nil {
			l.catchup.releaseHeldFrames()
		}
	}
	n.catchupSource.reset()
	n.inbox.Close()
	for _, ev := range n.inbox.Drain(nil) {
		if ev.payload != nil {
			ev.payload.Release()
		}
		if ev.engine != nil {
			e = ev.engine
		}
	}
	n.err = errors.Join(n.err, n.closeEngine(e), n.stateFile.Close(deviceWaiter(n.disk)), n.closeDevice())
}
