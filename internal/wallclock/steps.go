package wallclock

import (
	"slices"
	"sort"
	"time"
)

// maxSteps bounds the steps that are remembered. Beyond it, the oldest two count as one. It must not exceed
// peerwire.MaxClockSteps.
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

// merge returns a history that holds back data of every retention period as much as s or other does, whichever is more.
// A step that both have therefore counts once. Differences of up to Tolerance in time or size are ignored, so that
// errors of measurement do not add up as two nodes pass a step back and forth.
func (s Steps) merge(other Steps) Steps {
	var sum time.Duration
	for _, st := range slices.Backward(other.list) {
		sum += st.size
		if s.since(st.at-Tolerance) >= sum-Tolerance {
			continue
		}
		// Insert what is missing. Older steps shrink by as much, because longer periods may have enough already.
		missing, i := sum-s.since(st.at), s.firstSince(st.at)
		merged := Steps{s.list[:i]}.With(st.at, -missing).With(st.at, missing)
		for _, newer := range s.list[i:] {
			merged = merged.With(newer.at, newer.size)
		}
		s = merged
	}
	return s
}

// firstSince returns the index of the first step at or after a time.
func (s Steps) firstSince(at time.Duration) int {
	return sort.Search(len(s.list), func(i int) bool { return s.list[i].at >= at })
}

// since returns the sum of the steps at or after a time.
func (s Steps) since(at time.Duration) (sum time.Duration) {
	for _, st := range s.list[s.firstSince(at):] {
		sum += st.size
	}
	return sum
}

// recorded returns the steps with their ages at the given time, the oldest first.
func (s Steps) recorded(now time.Duration) (list []RecordedStep) {
	for _, st := range s.list {
		list = append(list, RecordedStep{now - st.at, st.size})
	}
	return list
}

// restoreSteps is the inverse of Steps.recorded.
func restoreSteps(now time.Duration, list []RecordedStep) (s Steps) {
	for _, st := range list {
		s.list = append(s.list, step{now - st.Ago, st.Size})
	}
	return s
}

// importSteps is restoreSteps for a list without a checksum. Whatever it contains, the result is ordered and bounded,
// and makes nothing older.
func importSteps(now time.Duration, list []RecordedStep) (s Steps) {
	at := never
	for _, st := range list {
		at = max(at, now-max(st.Ago, 0))
		s = s.With(at, max(st.Size, 0))
	}
	return s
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
