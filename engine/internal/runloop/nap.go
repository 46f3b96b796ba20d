package runloop

import "time"

// Nap is the sleep of a part between its turns. It ends with what would wake the part's goroutine, and with what was queued quietly.
type Nap struct {
	on   bool
	Next time.Duration // when the part wants to be woken
}

// sleeper is an inbox, see mpsc.Queue.
type sleeper interface {
	Sleep() bool
	Asleep() bool
	Awake()
}

// ends tells whether it is time for a turn. A disk that doesn't tell whether it has completed anything has to be looked at.
func (z *Nap) Ends(now time.Duration, in sleeper, disk Device) bool {
	if z.on && now < z.Next && in.Asleep() {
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

// begin ends a turn. It returns false if there may be more to do at once.
func (z *Nap) Begin(progress bool, next time.Duration, in sleeper) bool {
	z.on, z.Next = !progress && in.Sleep(), next
	return z.on
}
