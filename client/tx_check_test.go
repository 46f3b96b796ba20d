package client

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/protocol"
)

// On a spread topic, each placement has maxConcurrentChecks goroutines, and they share the producer's limit.
func TestTxCheck_WaitingForATurnUsesNoneOfTheTimeout(t *testing.T) {
	const placements = 3
	var message batch.Builder
	message.AddPlain(nil, []byte("order"))
	request := &protocol.TxCheck{Batch: message.Finish(nil, batch.None)}
	for work, want := range map[time.Duration]TxDecision{20 * time.Second: TxCommit, time.Minute: TxUndecided} {
		synctest.Test(t, func(t *testing.T) {
			check := withCheckLimits(func(ctx context.Context, _ TxCheck) (TxDecision, error) {
				return TxCommit, ctxtime.Sleep(ctx, work)
			})
			began := time.Now()
			var checks sync.WaitGroup
			for range placements * maxConcurrentChecks {
				checks.Go(func() {
					if got, err := runChecker(t.Context(), check, TxHandle{}, request); got != want {
						t.Errorf("a check of %v: got %v (%v), want %v", work, got, err, want)
					}
				})
			}
			checks.Wait()
			if took, want := time.Since(began), placements*min(work, txCheckTimeout); took != want {
				t.Errorf("the checks of %v took %v, want %v", work, took, want)
			}
		})
	}
}
