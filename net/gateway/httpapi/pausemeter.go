package httpapi

import (
	"context"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/internal/ctxtime"
)

const (
	// pauseTick is how often a pauseMeter checks that the process runs.
	pauseTick = 50 * time.Millisecond
	// shortestPause is the least lateness of a tick that counts. A process that merely shares its CPUs stays below it.
	shortestPause = 200 * time.Millisecond
)

// pauseMeter adds up the time for which the whole process does not run, as in a frozen container. No other figure shows
// that, because requests wait unread in the sockets. It ticks only on request, so that an idle broker does not wake up.
type pauseMeter struct {
	mu sync.Mutex
	// until is when the ticks end. due is when the next one is expected, or zero if there is none.
	until, due time.Time
	total      time.Duration
}

// read returns the length of all pauses that were seen, and keeps watching for at least d or until ctx ends.
func (m *pauseMeter) read(ctx context.Context, d time.Duration) time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	if end := now.Add(d); end.After(m.until) {
		m.until = end
	}
	switch {
	case !m.due.IsZero():
		m.observe(now) // after a pause, this reading may run before the tick
	case d > 0:
		m.due = now.Add(pauseTick)
		go m.run(ctx)
	}
	return m.total
}

func (m *pauseMeter) run(ctx context.Context) {
	for ctxtime.Sleep(ctx, pauseTick) == nil && m.tick(time.Now()) {
	}
}

// tick reports whether another tick is needed.
func (m *pauseMeter) tick(now time.Time) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.observe(now)
	if now.After(m.until) {
		m.due = time.Time{}
	}
	return !m.due.IsZero()
}

// observe records that the process runs.
func (m *pauseMeter) observe(now time.Time) {
	if late := now.Sub(m.due); late >= shortestPause {
		m.total += late
	}
	m.due = now.Add(pauseTick)
}
