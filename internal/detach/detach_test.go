package detach

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestCall_EndsWithItsContextAndBoundsWhatItLeavesBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g Group
		release, discarded := make(chan struct{}), make(chan int, 2*MaxCalls)
		call := func() (int, error) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			return Call(ctx, &g, func() (int, error) { <-release; return 7, nil }, func(v int) { discarded <- v })
		}
		for range 2 * MaxCalls {
			if _, err := call(); !errors.Is(err, context.DeadlineExceeded) {
				t.Fatalf("a blocked call returns %v", err)
			}
		}
		close(release)
		synctest.Wait()
		if v, err := call(); v != 7 || err != nil || len(discarded) != MaxCalls {
			t.Errorf("got %d, %v; %d values were discarded", v, err, len(discarded))
		}
	})
}
