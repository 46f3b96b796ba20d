package cluster

import (
	"strings"

	"github.com/mortarmq/mortarmq/internal/loopwatch"
)

// Loops lists the control loop and the loops of the current engine. Any goroutine may call it.
func (n *Node) Loops() []loopwatch.Loop {
	loops := []loopwatch.Loop{{Name: "node control loop", Pulse: &n.loopProgressCounter, Frame: "cluster.(*Node).run"}}
	if e := n.engine.Load(); e != nil {
		loops = append(loops, e.Loops()...)
	}
	return loops
}

// SetLoopStalled tells the node whether any loop that clients depend on is stalled, in the node or in a listener. While
// a loop is stalled, the node is unfit to lead. Once it holds no leader lease, it also refers its clients to the other
// nodes. Any goroutine may call it.
func (n *Node) SetLoopStalled(stalled bool) { n.fitness.setUnfitReason(reasonStalledLoop, stalled) }

// Sidelined reports whether the node has a stalled loop and holds no leader lease. In that state, the requests that it
// has accepted may never get a response. The result does not depend on the control loop, which may be the stalled one.
// Any goroutine may call it.
func (n *Node) Sidelined() bool {
	return n.fitness.unfitReasons()&reasonStalledLoop != 0 && int64(n.now()) >= n.leaderLeaseEnd.Load()
}

// loopStackTraces returns the stack traces of the loops that are still running. Stacks are found by a function name,
// Loop.Frame. Loops of one kind share that name, so each name is looked up only once.
func loopStackTraces(loops []loopwatch.Loop) string {
	var all []string
	seen := map[string]bool{}
	for _, l := range loops {
		if seen[l.Frame] {
			continue
		}
		seen[l.Frame] = true
		if stacks := l.Stacks(); stacks != "" {
			all = append(all, stacks)
		}
	}
	return strings.Join(all, " | ")
}
