package native

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

const (
	// The node asks its watchers to wait watchWaitPerWatcher for each of them, so that together they send 50 requests
	// a second, within the bounds of minWatchWait and maxWatchWait. A short wait lets a client notice sooner that this
	// node has vanished.
	watchWaitPerWatcher = 20 * time.Millisecond
	minWatchWait        = time.Second
	maxWatchWait        = protocol.MaxWatchWaitMs * time.Millisecond
	// No new watcher is accepted into the last 1/watcherReserveDivisor of the connection limit. Otherwise the watchers
	// of a full port would evict one another without end.
	watcherReserveDivisor = 16
)

// pendingWatch is the WATCH that a connection waits for. It belongs to the loop, except that any goroutine may read
// waiting.
type pendingWatch struct {
	waiting  atomic.Bool
	epoch    uint32
	request  uint64
	deadline time.Duration
}

// watcherSet holds the connections that serve only to watch for a new leader. Any goroutine.
type watcherSet struct {
	mu    sync.Mutex
	conns map[*conn]struct{}
}

func (w *watcherSet) add(c *conn) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.conns == nil {
		w.conns = map[*conn]struct{}{}
	}
	w.conns[c] = struct{}{}
}

func (w *watcherSet) remove(c *conn) {
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.conns, c)
}

func (w *watcherSet) count() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.conns)
}

// evictOne closes a watcher, and reports whether there was one.
func (w *watcherSet) evictOne() bool {
	var victim *conn
	w.mu.Lock()
	for victim = range w.conns {
		break
	}
	delete(w.conns, victim)
	w.mu.Unlock()
	if victim != nil {
		_ = victim.evictionHandle().Close() // it is unusable whatever Close returns
	}
	return victim != nil
}

// leadership returns what the node tells clients of its leader. Options.Leaders must be set.
func (s *Server) leadership() protocol.Leadership {
	l := s.opts.Leaders.Current().Leadership
	wait := min(max(time.Duration(s.watchers.count())*watchWaitPerWatcher, minWatchWait), maxWatchWait)
	l.WaitMs = uint32(wait.Milliseconds())
	return l
}

// announceLeaders has the loops respond to the waiting WATCH requests whenever the node learns of a new leader.
func (s *Server) announceLeaders() {
	for state := s.opts.Leaders.Current(); ; {
		select {
		case <-s.stopTick:
			return
		case <-state.Replaced():
		}
		state = s.opts.Leaders.Current()
		for _, c := range s.registry.list() {
			if c.watch.waiting.Load() {
				c.postToLoop()
			}
		}
	}
}

// hasSpaceForWatcher reports whether the port is far enough from its limits to keep a connection that only watches.
func (s *Server) hasSpaceForWatcher() bool {
	limit := s.availableConnLimit()
	return s.openConnCount.Load() <= limit-max(limit/watcherReserveDivisor, 1) && !s.connLimit.memory.Full()
}

// handleWatch starts the wait of a WATCH. loop.serviceConn ends it, at once if the leader has already changed.
func (c *conn) handleWatch(payload []byte) {
	const op = protocol.OpWatch
	var m protocol.Watch
	if err := m.Decode(payload); err != nil {
		c.failAndClose(protocol.CodeMalformedPayload, op, errorText(err, protocol.CodeMalformedPayload))
		return
	}
	c.interruptPulls()
	if !c.enforceInFlightLimit(op) {
		return
	}
	if c.srv.opts.Leaders == nil {
		c.Complete(c.newRequestNumber(),
			protocol.AppendErr(nil, protocol.CodeFeatureNotEnabled, op, "a standalone broker has no leader to watch"))
		return
	}
	// A connection that has used the engine stays an ordinary client, which operators must see.
	if m.Flags&protocol.WatchFlagDedicated != 0 && !c.knownToEngine && !c.isWatcher.Load() {
		if !c.srv.hasSpaceForWatcher() {
			c.failAndClose(protocol.CodeBackpressure, op, "this node is near its connection limit: watch at another")
			return
		}
		c.setWatcher(true)
	}
	c.watch.epoch, c.watch.request = m.Epoch, c.newRequestNumber()
	c.watch.deadline = c.loop.now + min(time.Duration(m.WaitMs)*time.Millisecond, maxWatchWait)
	c.watch.waiting.Store(true)
}

// setWatcher moves the connection between the ordinary clients and the watchers.
func (c *conn) setWatcher(isWatcher bool) {
	if c.isWatcher.Load() == isWatcher {
		return
	}
	c.srv.registry.setWatcher(c, isWatcher)
	if isWatcher {
		c.srv.watchers.add(c)
	} else {
		c.srv.watchers.remove(c)
	}
}

// endWatchIfDue responds to the waiting WATCH if there is another leader or its time is up.
func (c *conn) endWatchIfDue() {
	if c.watch.waiting.Load() &&
		(c.loop.now >= c.watch.deadline || c.srv.opts.Leaders.Current().Leadership.Epoch != c.watch.epoch) {
		c.endWatch()
	}
}

// endWatch responds to the waiting WATCH, if any.
func (c *conn) endWatch() {
	if c.watch.waiting.Load() {
		c.watch.waiting.Store(false)
		l := c.srv.leadership()
		c.Complete(c.watch.request, l.AppendOK(nil))
	}
}
