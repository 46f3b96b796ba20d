package client

import (
	"context"
	"math"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/internal/ctxtime"
)

// ticker calls a function at intervals, on a goroutine of its own.
type ticker struct {
	cancel context.CancelFunc
	done   chan struct{}
}

func newTicker(interval time.Duration, f func()) *ticker {
	ctx, cancel := context.WithCancel(context.Background())
	t := &ticker{cancel: cancel, done: make(chan struct{})}
	go func() {
		defer close(t.done)
		for ctxtime.Sleep(ctx, interval) == nil {
			f()
		}
	}()
	return t
}

// stop returns when f is not running and will not run again.
func (t *ticker) stop() {
	t.cancel()
	<-t.done
}

// newLockingTimer returns a timer that calls f with mu held. Reset starts it.
func newLockingTimer(mu *sync.Mutex, f func()) *time.Timer {
	return time.AfterFunc(math.MaxInt64, func() {
		mu.Lock()
		defer mu.Unlock()
		f()
	})
}
