package kafka

import (
	"errors"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/wallclock"
)

func TestTimeAhead_WhileTheHostsClockIsInDoubt(t *testing.T) {
	const start, day = 20_000 * 24 * time.Hour, 24 * time.Hour
	for _, tc := range []struct {
		name string
		// step and timestamp are relative to start.
		step, timestamp time.Duration
		want            error
	}{
		{"set back wrongly", -9 * time.Hour, 0, nil},
		{"set back rightly", -9 * time.Hour, -9 * time.Hour, nil},
		{"set ahead wrongly", 30 * day, 0, nil},
		{"set ahead rightly", 30 * day, 30 * day, nil},
		{"set back, and the producer is ahead of both", -9 * time.Hour, 2 * time.Hour, errFutureTimestamp},
		{"set ahead, and the producer is ahead of both", 30 * day, 30*day + 2*time.Hour, errFutureTimestamp},
	} {
		t.Run(tc.name, func(t *testing.T) {
			host := start
			clock := wallclock.NewStandalone(func() (monotonic, wall time.Duration) { return 0, host }, "", nil)
			host += tc.step
			clock.Tick()
			err := checkTimeAhead(new(port.Topic), (start + tc.timestamp).Milliseconds(), clock)
			if !errors.Is(err, tc.want) {
				t.Errorf("got %v, want %v", err, tc.want)
			}
		})
	}
}
