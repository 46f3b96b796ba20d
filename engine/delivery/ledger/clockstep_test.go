package ledger

import (
	"testing"
	"time"
)

func TestFollowClockStep_MovesADelayButNeverBeyondItsLength(t *testing.T) {
	const delay, now = time.Hour, 10 * time.Minute
	for name, tc := range map[string]struct {
		steps []time.Duration
		due   time.Duration
	}{
		"forward":    {[]time.Duration{20 * time.Minute}, 40 * time.Minute},
		"taken back": {[]time.Duration{8 * time.Hour, -8 * time.Hour}, delay},
		"back":       {[]time.Duration{-time.Minute}, delay + time.Minute},
		"far back":   {[]time.Duration{-8 * time.Hour}, now + delay},
	} {
		h := newRoomRig(t, 1, 100)
		h.cursors[0].Defer(1, 1, delay, 0, 0)
		h.commit()
		for _, step := range tc.steps {
			h.book.FollowClockStep(step, now, new(Effects))
		}
		if at, ok := h.book.NextReal(now); !ok || at < tc.due || at > tc.due+2*deadlineQuantum {
			t.Errorf("%s: the message is due at %v, want %v", name, at, tc.due)
		}
	}
}
