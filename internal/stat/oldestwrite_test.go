package stat

import (
	"testing"
	"time"
)

// clockedWrite is an OldestWrite on a simulated clock.
type clockedWrite struct {
	OldestWrite
	at time.Duration
}

func (w *clockedWrite) begin() { w.Set(w.at) }

// run lets length pass, with a poll at its start and after each interval.
func (w *clockedWrite) run(length, interval time.Duration) {
	w.Poll(interval)
	for range length / interval {
		w.at += interval
		w.Poll(interval)
	}
}

func TestOldestWrite_AgesOnlyWhileTheProcessRuns(t *testing.T) {
	const ms, often, rarely = time.Millisecond, 25 * time.Millisecond, time.Second
	for name, c := range map[string]struct {
		script func(*clockedWrite)
		want   time.Duration
	}{
		"no write": {func(w *clockedWrite) { w.run(time.Second, often) }, 0},
		"a stall":  {func(w *clockedWrite) { w.begin(); w.run(time.Second, often) }, time.Second},
		"a stall that nobody polls": {func(w *clockedWrite) {
			w.begin()
			w.at += time.Minute
		}, time.Minute},
		"a stall that begins between rare polls": {func(w *clockedWrite) {
			w.Poll(rarely)
			w.at += 100 * ms
			w.begin()
			w.at += 900 * ms
			w.run(time.Second, often)
		}, 1900 * ms},
		"a poll that is slightly late": {func(w *clockedWrite) {
			w.begin()
			w.Poll(often)
			w.at += often + maxPollDelay
		}, often + maxPollDelay},
		"a pause": {func(w *clockedWrite) {
			w.Poll(often)
			w.begin()
			w.at += time.Hour
		}, maxPollDelay},
		"a pause between rare polls": {func(w *clockedWrite) {
			w.Poll(rarely)
			w.begin()
			w.at += time.Hour
		}, maxPollDelay},
		"a pause that only the more frequent of two callers can see": {func(w *clockedWrite) {
			w.Poll(often)
			w.Poll(rarely)
			w.begin()
			w.at += rarely / 2
		}, maxPollDelay},
		"a stall that spans a pause": {func(w *clockedWrite) {
			w.begin()
			w.run(400*ms, often)
			w.at += time.Hour
			w.run(100*ms, often)
		}, 500*ms + maxPollDelay},
		"a stall in a throttled process": {func(w *clockedWrite) {
			w.begin()
			for range 10 {
				w.Poll(often)
				w.at += 100 * ms
			}
		}, 10 * maxPollDelay},
		"a second write that was in flight during a pause": {func(w *clockedWrite) {
			w.Poll(often)
			w.begin()
			second := w.at + ms
			w.at += time.Hour
			w.Poll(often)
			w.Set(second)
		}, maxPollDelay},
		"a write after a stall": {func(w *clockedWrite) {
			w.begin()
			w.run(time.Second, often)
			w.begin()
			w.at += ms
		}, ms},
		"a new journal with another clock": {func(w *clockedWrite) {
			w.begin()
			w.run(time.Second, often)
			w.at = ms
			w.Reset(w.now)
			w.begin()
			w.at += 5 * ms
		}, 5 * ms},
	} {
		w := &clockedWrite{at: time.Minute}
		w.Reset(func() time.Duration { return w.at })
		c.script(w)
		age := w.Age()
		if polled := w.Poll(often); age != c.want || polled != c.want {
			t.Errorf("%s: Age is %v and Poll returns %v, want %v", name, age, polled, c.want)
		}
	}
}
