package coord

import (
	"context"
	"fmt"

	"github.com/mortarmq/mortarmq/internal/waits"
)

// SampleWaits lists the messages that wait now, which pauses delivery for a moment. Any goroutine may call it.
func (c *Coordinator) SampleWaits(ctx context.Context) (waits.Sample, error) {
	result := make(chan waits.Sample, 1)
	take := func() {
		if ctx.Err() == nil {
			result <- c.pauser.ensurePaused().SampleWaits()
		}
	}
	if !c.mailbox.postQuery(take) {
		return waits.Sample{}, ErrClosed
	}
	select {
	case sample := <-result:
		return sample, nil
	case <-ctx.Done():
		return waits.Sample{}, fmt.Errorf("waiting for the coordinator: %w", ctx.Err())
	}
}
