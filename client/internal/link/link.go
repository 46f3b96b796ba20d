// Package link connects a client to one replica group. It finds the leader, authenticates, and reconnects after a
// failure. It knows nothing of topics, producers or consumers.
//
// Link.Call sends single requests over a shared control connection. Longer work implements Session and gets a
// connection of its own, a Conn, which it reads itself and usually writes through an Outbox.
//
// A leader whose host vanishes sends nothing more. So while a Link is in use, it keeps one connection to another node,
// which reports each election (leaderWatch). The Link then leaves the replaced leader (leaderTracker), and its searches
// go straight to the new one (nodeSearch.open). Without that connection, it asks the other nodes when responses are
// overdue (leaderScanner). Either way it leaves a node only once another leads.
package link

import (
	"context"
	"fmt"
	"sync"
)

// Link is a client's access to one replica group. It is safe for concurrent use.
type Link struct {
	Nodes Nodes

	cfg           Config
	ctx           context.Context // ends with Stop
	cancel        context.CancelFunc
	leaders       leaderTracker
	watch         leaderWatch
	leaderScanner leaderScanner

	mu     sync.Mutex // serializes the start of goroutines with Stop
	closed bool
	wg     sync.WaitGroup

	controlPool connPool // for Call and its variants; has at most one connection
	callPool    connPool // for CallPooled
}

// New returns a Link to the nodes at addrs that ends with ctx. It connects on first use.
func New(ctx context.Context, cfg Config, addrs []string) *Link {
	ln := &Link{cfg: cfg}
	ln.cfg.fillDefaults(len(addrs))
	ln.Nodes.addrs = addrs
	ln.Nodes.PinClusterID(cfg.ClusterID)
	ln.ctx, ln.cancel = context.WithCancel(ctx)
	ln.leaders.init(&ln.Nodes)
	ln.watch.link = ln
	ln.controlPool = connPool{ctx: ln.ctx, permits: make(chan struct{}, 1)}
	ln.callPool = connPool{ctx: ln.ctx, permits: make(chan struct{}, poolSize)}
	return ln
}

// Config returns the configuration with all defaults filled in. The caller must not change it.
func (ln *Link) Config() *Config { return &ln.cfg }

// Context returns a context that ends with the Link.
func (ln *Link) Context() context.Context { return ln.ctx }

// Connect opens the control connection of a new Link, before any other use. It tries each node once.
func (ln *Link) Connect(ctx context.Context) error {
	if _, err := ln.controlPool.acquire(ln.ctx); err != nil {
		return err
	}
	conn, err := ln.dialAny(ctx)
	ln.controlPool.release(conn)
	return err
}

func (ln *Link) dialAny(ctx context.Context) (*Conn, error) {
	var problems []error
	s := ln.newSearch()
	for addr := s.nextAddr(); addr != "" && ctx.Err() == nil; addr = s.nextAddr() {
		conn, err := ln.Open(ctx, addr, s.attemptTimeout())
		if err == nil {
			return conn, nil
		}
		s.recordFailure(addr, false, err)
		problems = append(problems, err)
	}
	switch len(problems) {
	case 0:
		return nil, fmt.Errorf("client: %w", ctx.Err())
	case 1:
		return nil, problems[0]
	default:
		return nil, &UnreachableError{problems}
	}
}

// Go runs f on a new goroutine, which Link.Wait waits for. It does nothing if the Link has stopped. f must return when
// Link.Context ends.
func (ln *Link) Go(f func()) {
	ln.mu.Lock()
	defer ln.mu.Unlock()
	if !ln.closed {
		ln.wg.Go(f)
	}
}

// Disconnect closes the connections of all sessions, and the idle connections for calls. The sessions' reads fail with
// the error `cause`.
func (ln *Link) Disconnect(cause error) {
	ln.leaderScanner.sessionConns.Range(func(conn, _ any) bool {
		conn.(*Conn).Abort(cause)
		return true
	})
	ln.closeIdleConns()
}

// Stop ends all sessions and calls. It waits for the calls, and closes their connections.
func (ln *Link) Stop() {
	ln.mu.Lock()
	ln.closed = true
	ln.mu.Unlock()
	ln.cancel()
	ln.controlPool.close()
	ln.callPool.close()
}

// Wait waits, after Stop, for the goroutines of the Link and its sessions.
func (ln *Link) Wait() { ln.wg.Wait() }
