package coord

import "github.com/mortarmq/mortarmq/internal/loopwatch"

// Loops lists the coordinator and the delivery loops, so that their progress can be watched. Any goroutine may call it.
func (c *Coordinator) Loops() []loopwatch.Loop {
	loops := []loopwatch.Loop{
		{
			Name: "coordinator", Pulse: &c.loops.CoordinatorPulse, Wake: c.mailbox.queue.Wake,
			Frame: "coord.(*Coordinator)",
		},
	}
	for _, l := range c.loops.Loops() {
		loops = append(loops, l.StallWatchInfo())
	}
	// Each may wait for any other: the coordinator for a loop's turn to end, and the loops for the pause after that.
	pulses := make([]*loopwatch.Pulse, len(loops))
	for i := range loops {
		pulses[i], loops[i].Awaits = loops[i].Pulse, pulses
	}
	return loops
}

// noteProgress shows the watcher of stalled loops that the coordinator has done one step of a long task. It needs no
// pause. Call it only in loops that are certain to end.
func (p *loopPauser) noteProgress() { p.service.CoordinatorPulse.Beat() }
