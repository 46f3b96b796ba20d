package runloop

import "time"

// Nap is a stepped loop's sleep between turns. It ends with anything that would wake the loop's goroutine, and also
// with anything that was queued quietly.
type Nap struct {
	on   bool
	Next time.Duration // when the loop wants its next turn
}

// sleeper is an inbox, see mpsc.Queue.
type sleeper interface {
	Sleep() bool
	Asleep() bool
	Awake()
}

// Ends reports whether it is time for a turn. A disk that cannot report completions is always polled.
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

// Begin follows a turn. It returns false if there may be more to do at once.
func (z *Nap) Begin(progress bool, next time.Duration, in sleeper) bool {
	z.on, z.Next = !progress && in.Sleep(), next
	return z.on
}
