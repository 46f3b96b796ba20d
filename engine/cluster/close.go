package cluster

import (
	"context"
	"errors"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/internal/runloop"
)

// minHandOverDuration is the minimum time for which a leader keeps leading after HandOver, so that it responds to the
// requests that its clients have already sent.
const minHandOverDuration = 100 * time.Millisecond

// shutdownState decides when a node that is handing over or closing resigns, and when its control loop ends.
type shutdownState struct {
	// handingOver is set by Node.HandOver. The node then resigns at some time between earliestResign and
	// resignDeadline, and never leads or follows again.
	handingOver                    bool
	earliestResign, resignDeadline time.Duration
	// If closing is set, the node resigns by closeDeadline. loopEnded then stops the control loop.
	closing, loopEnded bool
	closeDeadline      time.Duration
}

func (s *shutdownState) beginHandOver(now time.Duration) {
	s.handingOver, s.earliestResign, s.resignDeadline = true, now+minHandOverDuration, now+resignTimeout
}

func (s *shutdownState) beginClose(now time.Duration) {
	s.closing, s.closeDeadline = true, now+resignTimeout
}

func (s *shutdownState) hasBegun() bool { return s.handingOver || s.closing }

// shouldResign reports whether the node should resign now. The parameter serving is the engine that accepts requests,
// or nil.
func (s *shutdownState) shouldResign(now time.Duration, serving *engine.Engine) bool {
	if s.closing {
		return !s.loopEnded && (serving == nil || now >= s.closeDeadline || serving.Control().Shards.AllPublishesCommitted())
	}
	return s.handingOver && serving != nil && now >= s.earliestResign &&
		(now >= s.resignDeadline || serving.Control().Shards.AllPublishesCommitted())
}

// onResigned stops the control loop of a closing node. If an engine is still being opened, the loop keeps running until
// that has finished.
func (s *shutdownState) onResigned(opening bool) { s.loopEnded = s.closing && !opening }

// Close resigns, so that another node can take over at once, and closes the engine. Close the clients' connections
// before it, and the transport after it.
func (n *Node) Close(ctx context.Context) error {
	if n.opts.Engine.Stepped {
		return n.closeStepped()
	}
	defer n.clusterTimekeeper.Stop(ctx)
	n.inbox.Push(nodeEvent{kind: nodeEventClose})
	if err := runloop.AwaitShutdown(ctx, n.loopDone, "the control loop"); err != nil {
		return err
	}
	return n.fatalErr
}

// advanceShutdown advances a hand-over or a close. The node resigns once its accepted requests have committed, or at
// the deadline.
func (n *Node) advanceShutdown() {
	if !n.shutdown.hasBegun() {
		return
	}
	serving := n.servingEngine.Load()
	if serving != nil {
		serving.Control().Shards.FlushHeldRecords()
	}
	if !n.shutdown.shouldResign(n.now(), serving) {
		return
	}
	n.stateMachine.Resign(n.now())
	n.executeOutputs()
	n.shutdown.onResigned(n.reopener.isAttemptRunning())
}

// HandOver makes the node resign once everything that it has accepted is committed, so that another node leads while
// this one disconnects its clients. It does not wait, and Close must follow. Any goroutine may call it.
func (n *Node) HandOver() { n.inbox.Push(nodeEvent{kind: nodeEventHandOver}) }

// closeResources closes what the control loop owns.
func (n *Node) closeResources() {
	n.servingEngine.Store(nil)
	e := n.engine.Swap(nil)
	for _, l := range n.logStates {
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
	n.fatalErr = errors.Join(n.fatalErr, n.closeEngine(e), n.stateFile.Close(deviceWaiter(n.disk)), n.closeDevice())
}

// SaveLeases calls Engine.SaveLeases on a leader, and does nothing on another node. A leadership transfer saves the
// leases without this call.
func (n *Node) SaveLeases(ctx context.Context) error {
	if e := n.servingEngine.Load(); e != nil {
		return e.SaveLeases(ctx)
	}
	return nil
}
