package runloop

import "time"

// Nap is a stepped loop's sleep between turns. It ends with anything that would wake the loop's goroutine, and also
// with anything that was queued quietly.
type Nap struct {
	sleeping bool
	Next     time.Duration // when the loop wants its next turn
}

// inbox is the part of an mpsc.Queue that a Nap uses.
type inbox interface {
	Sleep() bool
	Asleep() bool
	Awake()
}

// Ends reports whether it is time for a turn. A disk that cannot report completions is always polled.
func (z *Nap) Ends(now time.Duration, in inbox, disk Device) bool {
	if z.sleeping && now < z.Next && in.Asleep() {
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

// Begin starts a nap after a turn. It returns false instead if the turn made progress or the inbox needs attention.
func (z *Nap) Begin(progress bool, next time.Duration, in inbox) bool {
	z.sleeping, z.Next = !progress && in.Sleep(), next
	return z.sleeping
}
