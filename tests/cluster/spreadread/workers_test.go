package spreadread

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/tests/harness"
)

var oneAttempt = client.ConsumerOptions{GroupSettings: []byte(`{"shared":true,"max_attempts":1}`)}

func TestShared_ABusyWorkerHoldsNoJobOfAnotherShare(t *testing.T) {
	r := newRig(t, harness.GroupsOptions{}, 1, 1)
	r.Publish(5, 0, 1)
	var started atomic.Int32
	finish := make(chan struct{})
	r.Consume("g", oneAttempt, func(context.Context, *client.Message) error {
		started.Add(1)
		select {
		case <-finish:
		case <-r.Ctx.Done():
		}
		return nil
	})
	r.Await("the first worker is busy", func() bool { return started.Load() == 1 })
	y := r.Tally()
	y.Unordered = true
	r.Consume("g", oneAttempt, y.Handle)
	r.AwaitCount(y, 9)
	close(finish)
	r.AwaitAcknowledged("g", 10)
}

// Each job takes so long that the loser of every race between the shares is released.
func TestShared_SharesTakeTurnsForOneHandler(t *testing.T) {
	r := newRig(t, harness.GroupsOptions{}, 1, 1)
	r.Publish(500, 0, 1)
	var handled [2]atomic.Int32
	r.Consume("g", oneAttempt, func(_ context.Context, m *client.Message) error {
		handled[m.Partition].Add(1)
		time.Sleep(60 * time.Millisecond)
		return nil
	})
	r.Await("both shares were served", func() bool { return min(handled[0].Load(), handled[1].Load()) >= 5 })
	if a, b := handled[0].Load(), handled[1].Load(); max(a, b) > 100 {
		t.Errorf("the shares had %d and %d turns", a, b)
	}
}
