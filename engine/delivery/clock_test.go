package delivery

import (
	"log/slog"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// The wall clock steps back and forth by an hour. Leases, retries and waiting PULLs do not depend on it.
func TestDelivery_WallClockStepsDisturbNothing(t *testing.T) {
	for name, step := range map[string]int64{"back": -3_600_000, "forth": 3_600_000} {
		r := newRig(t, 1, nil)
		jump := func() {
			r.wallMs = uint64(int64(r.wallMs) + step)
			r.turn()
		}
		cl, s := r.subscribe(rigGroup, false, nil)
		wait := func(p *protocol.Pull) { p.WaitMs, p.MinBytes = 4000, 1 }
		req := cl.pull(s, wait)
		jump()
		r.advanceTime(3 * time.Second)
		cl.wantResponse(req, errNoResponse)
		r.advanceTime(time.Second)
		cl.wantResponse(req, nil)

		r.publish(0, []byte("x"))
		cl.pull(s, wait)
		r.turn()
		m := cl.want(1)[0]
		r.commit()
		jump()
		r.advanceTime(29 * time.Second)
		r.commit()
		cl.pull(s, nil)
		r.turn()
		cl.want(0)
		jump()
		r.advanceTime(2 * time.Second) // the lease is over
		r.commit()
		jump()
		r.advanceTime(900 * time.Millisecond)
		cl.pull(s, nil)
		r.turn()
		cl.want(0) // the retry is not due
		r.advanceTime(time.Second)
		cl.pull(s, nil)
		r.turn()
		if again := cl.want(1)[0]; again.Sequence != m.Sequence || again.Attempt != 2 {
			t.Errorf("%s: message %d comes as attempt %d", name, again.Sequence, again.Attempt)
		}
	}
}

// A process that was suspended or starved could not hear its members, so that time does not count against them.
func TestClock_ExcludesProcessPauses(t *testing.T) {
	now := time.Duration(0)
	c := Clock{Monotonic: func() time.Duration { return now }, WallMs: func() uint64 { return 0 }, Logger: slog.New(slog.DiscardHandler)}
	resting := false
	for _, s := range []struct {
		resting    bool
		step, want time.Duration
	}{
		{true, 1900 * time.Millisecond, 1900 * time.Millisecond}, // a busy machine
		{true, 20 * time.Second, MaxSleep},
		{true, time.Millisecond, time.Millisecond},
		{false, 20 * time.Second, 20 * time.Second}, // nothing was due
	} {
		before := c.leaseNow
		c.PromiseNextRead(&resting, s.resting)
		now += s.step
		c.Read()
		if got := c.leaseNow - before; got != s.want || c.monotonicNow != now {
			t.Errorf("%v without a turn, resting %t: the clock has moved by %v, want %v", s.step, s.resting, got, s.want)
		}
	}
}
