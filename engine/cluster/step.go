package cluster

import (
	"time"

	"github.com/mortarmq/mortarmq/wal"
)

// Step drives a simulated node (Options.Stepped). It gives a turn to the control loop and then to the engine. The
// results are as for Engine.Step.
func (n *Node) Step() (progress bool, next time.Duration) {
	if n.steppedSleepState.WakeIfDue(n.now(), n.inbox, n.disk) {
		more, at := n.runTurn()
		progress = !n.steppedSleepState.TryBeginSleep(more, at, n.inbox)
	}
	next = n.steppedSleepState.NextTurnAt
	if e := n.engine.Load(); e != nil {
		more, at := e.Step()
		progress = progress || more
		if at != wal.Never {
			next = min(next, at)
		}
	}
	return progress || !n.inbox.Empty(), next
}

func (n *Node) closeStepped() error {
	n.stateMachine.Resign(n.now())
	n.executeOutputs()
	n.closeResources()
	return n.fatalErr
}
