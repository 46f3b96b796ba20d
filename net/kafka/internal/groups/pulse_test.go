package groups

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/internal/loopwatch"
)

func TestCoordinator_HasAPulseUnlessItsLockIsHeld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		views := make(chan struct{}) // view is called under the coordinator's lock
		co := New(func() engine.View { <-views; return engine.View{} }, nil, slog.New(slog.DiscardHandler))
		defer co.Close()
		var watcher loopwatch.Watcher
		loops := []loopwatch.Loop{{Name: "groups", Pulse: &co.Pulse}}
		time.Sleep(leadershipCheckInterval)
		synctest.Wait()
		for range 1 + loopwatch.StallAfter/loopwatch.CheckEvery {
			watcher.Check(loops)
		}
		if watcher.Stalled() == nil {
			t.Error("a held lock is not reported")
		}
		close(views)
		for range 100 {
			time.Sleep(loopwatch.CheckEvery)
			watcher.Check(loops)
			if watcher.Stalled() != nil {
				t.Fatal("an idle coordinator is stalled")
			}
		}
	})
}
