package netdial

import (
	"context"
	"errors"
	"net/http/httptrace"
	"sync"
	"time"
)

var errExpired = errors.New("the timeout has passed")

// WithTimeout is like context.WithTimeout, except that the timeout stands still while package net looks up a name with
// the returned context, for at most LookupTimeout in all. So the context has no deadline of its own.
func WithTimeout(parent context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	lifetime, end := context.WithCancelCause(parent)
	c := &timeoutContext{lifetime: lifetime, expiry: time.Now().Add(timeout), lookupTimeLeft: LookupTimeout}
	c.timer = time.AfterFunc(timeout, func() { end(errExpired) })
	// Despite the package's name, these two hooks apply to every lookup, whichever dialer makes it.
	traced := httptrace.WithClientTrace(parent, &httptrace.ClientTrace{DNSStart: c.pause, DNSDone: c.resume})
	c.Context = context.WithValue(traced, timeoutKey{}, c)
	return c, func() {
		end(nil)
		c.timer.Stop()
	}
}

// TimeLeft returns how long ctx lasts if no more names are looked up. ok is false if it has no limit.
func TimeLeft(ctx context.Context) (left time.Duration, ok bool) {
	end, ok := ctx.Deadline()
	if c, found := ctx.Value(timeoutKey{}).(*timeoutContext); found {
		c.mu.Lock()
		defer c.mu.Unlock()
		if !ok || c.expiry.Before(end) {
			end, ok = c.expiry, true
		}
	}
	return time.Until(end), ok
}

// timeoutKey finds the innermost timeoutContext.
type timeoutKey struct{}

type timeoutContext struct {
	context.Context // provides the values and the deadline
	lifetime        context.Context
	timer           *time.Timer

	mu             sync.Mutex
	expiry         time.Time // as of the last time that no lookup was running
	lookups        int       // that are running
	pausedAt       time.Time
	lookupTimeLeft time.Duration
}

func (c *timeoutContext) Done() <-chan struct{} { return c.lifetime.Done() }

func (c *timeoutContext) Err() error {
	if errors.Is(context.Cause(c.lifetime), errExpired) {
		return context.DeadlineExceeded
	}
	return c.lifetime.Err()
}

func (c *timeoutContext) pause(httptrace.DNSStartInfo) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lookups++
	if c.lookups == 1 {
		c.pausedAt = time.Now()
		c.timer.Reset(time.Until(c.expiry) + c.lookupTimeLeft)
	}
}

func (c *timeoutContext) resume(httptrace.DNSDoneInfo) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lookups--
	if c.lookups == 0 {
		paused := min(time.Since(c.pausedAt), c.lookupTimeLeft)
		c.expiry, c.lookupTimeLeft = c.expiry.Add(paused), c.lookupTimeLeft-paused
		c.timer.Reset(time.Until(c.expiry))
	}
}
