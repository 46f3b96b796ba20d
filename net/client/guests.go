package client

import (
	"net"
	"sync"
)

// guest is a connection in its handshake, or a WebSocket.
type guest struct {
	nc     *net.TCPConn
	local  *net.UnixConn // the relays' end of the pair; nil without them
	served bool          // by a loop
}

// guests are the connections that no event loop has itself, until they are closed.
type guests struct {
	mu    sync.Mutex
	all   map[*guest]struct{}
	ended bool
	wg    sync.WaitGroup
}

// add reports whether v may be served; leave follows then.
func (g *guests) add(v *guest) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.ended {
		return false
	}
	if g.all == nil {
		g.all = make(map[*guest]struct{})
	}
	g.all[v] = struct{}{}
	g.wg.Add(1)
	return true
}

func (g *guests) leave(v *guest) {
	g.mu.Lock()
	delete(g.all, v)
	g.mu.Unlock()
	g.wg.Done()
}

// admit reports whether a loop may serve v, behind local if that isn't nil.
func (g *guests) admit(v *guest, local *net.UnixConn) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.ended {
		return false
	}
	v.served, v.local = true, local
	return true
}

// stop closes those that no loop serves yet; none will from now on.
func (g *guests) stop() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.ended = true
	for v := range g.all {
		if !v.served {
			_ = v.nc.Close()
		}
	}
}

// close closes what is left and waits for its goroutines.
func (g *guests) close() {
	g.mu.Lock()
	for v := range g.all {
		if v.local != nil {
			_, _ = v.local.Close(), v.nc.Close()
		}
	}
	g.mu.Unlock()
	g.wg.Wait()
}
