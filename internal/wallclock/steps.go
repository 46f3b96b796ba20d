package wallclock

import (
	"slices"
	"time"
)

// maxSteps bounds the steps that are remembered. Beyond it, the oldest two count as one.
const maxSteps = 64

// Steps is the history of a clock's forward steps. A clock that steps forward was wrong before or is wrong now, and
// either would make all data old at once. So data that is kept for a day ignores each step for a day. After that it is
// a day old by any clock. The zero value is empty, and a value is never modified.
type Steps struct{ list []step }

type step struct {
	at   time.Duration // monotonic
	size time.Duration // positive
}

// With returns the history with another step. A backward step cancels as much of the newest forward steps.
func (s Steps) With(now, size time.Duration) Steps {
	list := slices.Clone(s.list)
	for size < 0 && len(list) > 0 {
		newest := &list[len(list)-1]
		cancelled := min(-size, newest.size)
		size, newest.size = size+cancelled, newest.size-cancelled
		if newest.size == 0 {
			list = list[:len(list)-1]
		}
	}
	if size > 0 {
		list = append(list, step{now, size})
	}
	if len(list) > maxSteps {
		list[1].size += list[0].size
		list = list[1:]
	}
	return Steps{list}
}

// Within returns the sum of the steps of the last period.
func (s Steps) Within(now, period time.Duration) (sum time.Duration) {
	for _, st := range slices.Backward(s.list) {
		if now-st.at >= period {
			break
		}
		sum += st.size
	}
	return sum
}
