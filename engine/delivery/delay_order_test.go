package delivery

import (
	"testing"
	"time"
)

// The wall clock has whole milliseconds and the loop's clock has not, and the first messages wait in the window while
// the others wait in spans.
func TestDelay_MessagesDueTogetherComeInOrder(t *testing.T) {
	for phase := range 40 {
		r := newTimerRig(t)
		r.d.delayScheduler.limits.deferredSoftLimit, r.d.delayScheduler.limits.deferredHardLimit = 8, 8
		base := r.now + time.Duration(phase)*time.Millisecond/2
		due := r.wallMs + 2000
		for i := range 16 {
			r.now, r.wallMs = base+time.Duration(i)*time.Millisecond+time.Duration(1-i%2)*900*time.Microsecond, due-2000+uint64(i)
			r.publish(time.Duration(due-r.wallMs) * time.Millisecond)
			r.commit()
		}
		r.groups[0].ordered = true // only makes consume check the order
		for r.advanceTime(1950 * time.Millisecond); r.wallMs < due+100; r.advanceTime(time.Millisecond) {
			r.commit()
			r.consume()
		}
		if left := len(r.groups[0].expected); left != 0 {
			t.Fatalf("%d messages have not come", left)
		}
	}
}
