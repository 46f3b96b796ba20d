package client

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/protocol"
)

// routePollTicks is the time between two polls of a route in use, in ticks of a second.
const routePollTicks = 5

// routeCache holds the newest known route of each spread topic that a Client has used. Its routes are immutable.
type routeCache struct {
	mu      sync.Mutex
	entries map[string]*routeEntry
}

// routeEntry is the cached route of one topic. A recreated topic has another route ID, and gets a new entry. The
// cache's lock guards the entry.
type routeEntry struct {
	route           *Route        // nil once the topic is deleted
	changed         chan struct{} // closed and replaced when route changes
	refreshRequests chan struct{} // makes the poller fetch the route now

	watcherCount int
	stopPolling  context.CancelFunc
}

func (e *routeEntry) set(r *Route) {
	e.route = r
	close(e.changed)
	e.changed = make(chan struct{})
}

// get returns a topic's cached route, or nil.
func (rc *routeCache) get(topic string) *Route {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	if e := rc.entries[topic]; e != nil {
		return e.route
	}
	return nil
}

// store records the result r of a route query, and returns the route that the caller should use. r is nil if the topic
// has no route. The argument known is the route that was cached when the query began. Unless r is outdated, store calls
// the function moved for each of r's shares, before r becomes visible in the cache.
func (rc *routeCache) store(topic string, known, r *Route, moved func(from, to Share)) *Route {
	rc.mu.Lock()
	defer rc.mu.Unlock()
	e := rc.entries[topic]
	switch {
	case e == nil:
	case r != nil && r.ID == e.route.ID:
		// Apply the addresses even if the epoch is unchanged, because an outdated route of another topic may have
		// overwritten the addresses.
		if r.Epoch >= e.route.Epoch {
			reportPlacementChanges(e.route, r, moved)
		}
		if r.Epoch > e.route.Epoch {
			e.set(r)
		}
		return e.route
	case known == nil || known.ID != e.route.ID:
		return e.route // another query has changed the entry since this query began
	default:
		e.set(nil)
		delete(rc.entries, topic)
	}
	if r != nil {
		reportPlacementChanges(r, r, moved)
		if rc.entries == nil {
			rc.entries = map[string]*routeEntry{}
		}
		rc.entries[topic] = &routeEntry{route: r, changed: make(chan struct{}), refreshRequests: make(chan struct{}, 1)}
	}
	return r
}

// reportPlacementChanges calls the function moved for each share of the newer route, with the share's old and new
// values. For a share that was added, both are the same.
func reportPlacementChanges(before, next *Route, moved func(from, to Share)) {
	for i, to := range next.Shares {
		from := to
		if i < len(before.Shares) {
			from = before.Shares[i]
		}
		moved(from, to)
	}
}

// followRoute calls the function changed for each newer epoch of r, one call at a time, on a goroutine of its own. When
// the topic is deleted, the last call has an error that matches ErrUnknownTopic. r must come from runPlainOrGetRoute.
// The returned function ends the calls, but does not wait for a call in progress.
func (c *Client) followRoute(r *Route, changed func(*Route, error)) (stop func()) {
	ctx, stop := context.WithCancel(c.ctx)
	c.link.Go(func() {
		defer stop()
		e := c.watchRoute(r)
		defer c.unwatchRoute(e)
		for epoch := r.Epoch; ctx.Err() == nil; {
			c.routes.mu.Lock()
			now, next := e.route, e.changed
			c.routes.mu.Unlock()
			switch {
			case now == nil || now.State >= protocol.RouteDeleting:
				changed(nil, &topicReplacedError{fmt.Sprintf("spread topic %q was deleted", r.Topic)})
				return
			case now.Epoch > epoch:
				epoch = now.Epoch
				changed(now, nil)
			}
			select {
			case <-next:
			case <-ctx.Done():
			}
		}
	})
	return stop
}

// watchRoute returns r's cache entry, and keeps it up to date until unwatchRoute.
func (c *Client) watchRoute(r *Route) *routeEntry {
	c.routes.mu.Lock()
	defer c.routes.mu.Unlock()
	e := c.routes.entries[r.Topic]
	if e == nil || e.route.ID != r.ID {
		e = new(routeEntry) // the topic has already been deleted, which an entry without a route reports
	}
	e.watcherCount++
	if e.watcherCount == 1 {
		var ctx context.Context
		ctx, e.stopPolling = context.WithCancel(c.ctx)
		c.link.Go(func() { c.pollRoute(ctx, r.Topic, e.refreshRequests) })
	}
	return e
}

func (c *Client) unwatchRoute(e *routeEntry) {
	c.routes.mu.Lock()
	defer c.routes.mu.Unlock()
	e.watcherCount--
	if e.watcherCount == 0 {
		e.stopPolling()
	}
}

// pollRoute fetches a route periodically and whenever refresh is signalled, but at most once per tick. Each poll asks a
// different replica group first, so that an isolated node cannot hide a change for long.
func (c *Client) pollRoute(ctx context.Context, topic string, refresh <-chan struct{}) {
	for turn := rand.IntN(protocol.MaxShares); ; turn++ {
		select {
		case <-time.After((routePollTicks - 1) * c.cfg.TickInterval):
		case <-refresh:
		case <-ctx.Done():
			return
		}
		known := c.routes.get(topic)
		if known == nil {
			return
		}
		shares := c.ensurePlacementClients(known)
		at := turn % max(len(shares), 1)
		if _, err := c.fetchRoute(ctx, topic, slices.Concat(shares[at:], shares[:at], []*Client{c})); err != nil && ctx.Err() == nil {
			c.cfg.Logger.Warn("route refresh failed; keeping the previous route", "topic", topic, "error", err)
		}
		if ctxtime.Sleep(ctx, c.cfg.TickInterval) != nil {
			return
		}
	}
}

// refreshRoute makes the poller of a topic's route, if there is one, fetch the route soon. It does not block.
func (c *Client) refreshRoute(topic string) {
	c.routes.mu.Lock()
	defer c.routes.mu.Unlock()
	if e := c.routes.entries[topic]; e != nil {
		select {
		case e.refreshRequests <- struct{}{}:
		default:
		}
	}
}
