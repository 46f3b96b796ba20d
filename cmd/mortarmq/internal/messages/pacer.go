package messages

import (
	"context"
	"time"
)

// pacer spreads messages over time.
type pacer struct {
	rate  float64
	start time.Time
	n     float64
}

// minPause is the shortest pause that is worth a timer. Shorter ones accumulate.
const minPause = time.Millisecond

// longestPace caps a message's offset from the start, in nanoseconds, so that a Duration cannot overflow.
const longestPace = 1 << 62

func newPacer(rate float64, start time.Time) *pacer { return &pacer{rate: rate, start: start} }

// wait waits until the next message is due.
func (p *pacer) wait(ctx context.Context) error {
	if p.rate <= 0 {
		return nil
	}
	due := p.start.Add(time.Duration(min(p.n/p.rate*float64(time.Second), longestPace)))
	p.n++
	pause := time.Until(due)
	if pause < minPause {
		return nil
	}
	t := time.NewTimer(pause)
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
