package coord

import "github.com/mortarmq/mortarmq/internal/loopwatch"

// Loops lists the coordinator and the delivery loops, so that their progress can be watched. Any goroutine may call it.
func (c *Coordinator) Loops() []loopwatch.Loop {
	loops := []loopwatch.Loop{
		{
			Name: "coordinator", Pulse: &c.loops.CoordinatorPulse, Wake: c.mailbox.queue.Rouse,
			Frame: "coord.(*Coordinator)",
		},
	}
	for _, l := range c.loops.Loops() {
		loops = append(loops, l.StallWatchInfo())
	}
	return loops
}
