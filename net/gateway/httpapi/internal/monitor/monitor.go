// Package monitor keeps the figures of all topics and groups, and their recent history, for the HTTP API. Requests
// share one scan, so their cost does not grow with the number of open consoles.
package monitor

import (
	"context"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/internal/stat"
)

const (
	// A scan's result is shared for one second, and for one more per partitionsPerSecond partitions, up to maxAge.
	partitionsPerSecond = 2500
	maxAge              = 10 * time.Second
	// idleFactor times that age is the interval between censuses while nobody asks for one.
	idleFactor    = 5
	censusTimeout = 10 * time.Second
)

// Source returns the statistics that a query asks for.
type Source func(context.Context, coord.Query) (*coord.Stats, error)

// Monitor is safe for concurrent use.
type Monitor struct {
	History
	// Latency, if set before the first scan, provides Point.Publish.
	Latency *stat.Latency
	source  Source

	mu     sync.Mutex // held during a scan
	census *Census    // the last complete one, or nil
	// timedOut is when a scan last ran out of time. Those who waited for it do not each try again.
	timedOut time.Time
}

// New returns a Monitor that collects statistics only on request, until Run is called.
func New(source Source) *Monitor { return &Monitor{source: source} }

// Run keeps the history going until ctx ends.
func (m *Monitor) Run(ctx context.Context) {
	for ctx.Err() == nil {
		wait := time.Second
		if c, err := m.current(ctx); err == nil {
			wait = time.Until(c.Taken.Add(idleFactor * c.lifetime()))
		}
		_ = ctxtime.Sleep(ctx, wait)
	}
}

// Census returns recent statistics of all topics and groups. The caller must not change them.
func (m *Monitor) Census(ctx context.Context) (*Census, error) {
	return m.current(context.WithoutCancel(ctx)) // others share the result
}

func (m *Monitor) current(ctx context.Context) (*Census, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.census != nil && time.Since(m.census.Taken) < m.census.lifetime() {
		return m.census, nil
	} else if time.Since(m.timedOut) < time.Second {
		return nil, context.DeadlineExceeded
	}
	ctx, cancel := context.WithTimeout(ctx, censusTimeout)
	defer cancel()
	c, err := takeCensus(ctx, m.source, m.census)
	if err != nil {
		if ctx.Err() != nil {
			m.timedOut = time.Now()
		}
		return nil, err
	}
	c.publish = m.Latency.Totals()
	m.census = c
	m.add(c)
	return c, nil
}
