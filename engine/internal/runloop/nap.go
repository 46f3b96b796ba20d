package runloop

import "time"

// SimulatedSleep models the sleep between the turns of a loop that a simulation runs without a goroutine. The sleep
// ends on any event that would wake a real loop, and also when something is queued without a wake-up.
type SimulatedSleep struct {
	sleeping   bool
	NextTurnAt time.Duration // when the loop wants its next turn
}

// inbox is the part of an mpsc.Queue that a SimulatedSleep uses.
type inbox interface {
	Sleep() bool
	Asleep() bool
	Awake()
}

// WakeIfDue reports whether the loop is due for a turn, and if so marks its inbox as awake. A turn is always due if the
// disk has no Ready method, because only a poll can then find its completions.
func (z *SimulatedSleep) WakeIfDue(now time.Duration, in inbox, disk Device) bool {
	if z.sleeping && now < z.NextTurnAt && in.Asleep() {
		if disk == nil {
			return false
		}
		if d, ok := disk.(interface{ Ready() bool }); ok && !d.Ready() {
			return false
		}
	}
	in.Awake()
	return true
}

// TryBeginSleep starts the sleep after a turn and returns true. It returns false without sleeping if the turn made
// progress or the inbox needs attention.
func (z *SimulatedSleep) TryBeginSleep(progress bool, next time.Duration, in inbox) bool {
	z.sleeping, z.NextTurnAt = !progress && in.Sleep(), next
	return z.sleeping
}
