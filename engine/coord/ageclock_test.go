package coord

import (
	"testing"
	"time"
)

func TestAgeClock_NothingIsOldBecauseOfAJump(t *testing.T) {
	const begun = 1_600_000_000_000
	now, wall := time.Hour, int64(begun)
	a := NewAgeClock(func() time.Duration { return now }, func() uint64 { return uint64(wall) })
	pass := func(d time.Duration) { now, wall = now+d, wall+d.Milliseconds() }
	want := func(what string, kept time.Duration, lead time.Duration) {
		t.Helper()
		if got := int64(a.Ms(kept)); got != wall+lead.Milliseconds() {
			t.Errorf("%s: for what is kept for %v it is %v off the wall clock, not %v", what, kept, time.Duration(got-wall)*time.Millisecond, lead)
		}
	}
	const manySteps = 200
	const day = 24 * time.Hour
	want("at first", day, 0)
	pass(time.Minute)
	wall += 100
	want("a clock that is corrected a little", day, 0)
	wall += (30 * day).Milliseconds()
	want("behind a jump", day, -30*day)
	want("behind a jump", time.Hour, -30*day)
	pass(2 * time.Hour)
	want("two hours later", time.Hour, 0)
	want("two hours later", day, -30*day)
	wall += (3 * time.Hour).Milliseconds()
	want("behind another jump", time.Hour, -3*time.Hour)
	want("behind another jump", day, -30*day-3*time.Hour)
	pass(day)
	want("a day later", day, 0)
	wall -= (10 * day).Milliseconds()
	want("set back", day, 0)
	wall += (10 * day).Milliseconds()
	want("and right again", day, -10*day)
	for range manySteps {
		wall += day.Milliseconds()
		a.Ms(day)
	}
	if got := int64(a.Ms(day)); got > wall-((10+manySteps)*day).Milliseconds() {
		t.Errorf("behind many jumps it is %v off the wall clock", time.Duration(got-wall)*time.Millisecond)
	}
}
