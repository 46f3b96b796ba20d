package cluster

import (
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
)

// The reasons why a node is unfit to lead.
const (
	reasonStalledLoop = replica.StalledLoop
	reasonWrongClock  = replica.WrongClock
	reasonStalledDisk = replica.StalledDisk
	reasonLostPort    = replica.LostPort
)

// leaderFitness holds the reasons why a node should not lead. While there is any, the node lets the other nodes
// campaign first, and is refused as the target of a leadership transfer. If it leads, it hands over to a fit node. The
// zero value has no reasons.
type leaderFitness struct {
	unfitReasonBits   atomic.Uint32
	reportedUnfitness replica.Unfitness // as last reported to the state machine; belongs to the control loop
}

// setUnfitReason adds or removes a reason. It takes effect in the control loop's next turn. Any goroutine may call it.
func (f *leaderFitness) setUnfitReason(reason replica.Unfitness, on bool) {
	if on {
		f.unfitReasonBits.Or(uint32(reason))
	} else {
		f.unfitReasonBits.And(^uint32(reason))
	}
}

// unfitReasons returns the current reasons. Any goroutine may call it.
func (f *leaderFitness) unfitReasons() replica.Unfitness {
	return replica.Unfitness(f.unfitReasonBits.Load())
}

// reportIfChanged passes the current reasons to the state machine if they have changed since the last call.
func (f *leaderFitness) reportIfChanged(now time.Duration, machine *replica.Node) {
	if reasons := f.unfitReasons(); reasons != f.reportedUnfitness {
		f.reportedUnfitness = reasons
		machine.SetUnfitness(now, reasons)
	}
}

// SetPortLost tells the node whether a port that clients need cannot be opened. Meanwhile the node is unfit to lead.
// Any goroutine may call it.
func (n *Node) SetPortLost(lost bool) { n.fitness.setUnfitReason(reasonLostPort, lost) }
