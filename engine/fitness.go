package engine

import (
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/replica"
)

// The reasons why a node is unfit to lead.
const (
	reasonStalledLoop = replica.StalledLoop
	reasonWrongClock  = replica.WrongClock
)

// fitness collects the reasons why a node should not lead. While it has one, the node campaigns only if no other node
// wins, hands over to a fit node if it leads, and is refused as the target of a transfer. The zero value is fit.
type fitness struct {
	unfitReasonBits   atomic.Uint32
	reportedUnfitness replica.Unfitness // as last reported to the state machine; belongs to the control loop
}

// set adds or removes a reason. It takes effect in the control loop's next turn. Any goroutine may call it.
func (f *fitness) set(reason replica.Unfitness, on bool) {
	if on {
		f.unfitReasonBits.Or(uint32(reason))
	} else {
		f.unfitReasonBits.And(^uint32(reason))
	}
}

// reasons returns the current reasons. Any goroutine may call it.
func (f *fitness) reasons() replica.Unfitness { return replica.Unfitness(f.unfitReasonBits.Load()) }

// report passes a change to the state machine.
func (f *fitness) report(now time.Duration, machine *replica.Node) {
	if reasons := f.reasons(); reasons != f.reportedUnfitness {
		f.reportedUnfitness = reasons
		machine.SetUnfitness(now, reasons)
	}
}
