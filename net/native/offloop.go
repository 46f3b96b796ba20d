package native

import (
	"net"
	"sync"
)

// offLoopConn is a connection whose socket no event loop owns: one in its handshake, one being refused, or a WebSocket.
type offLoopConn struct {
	nc           *net.TCPConn
	relaySocket  *net.UnixConn // the relay's end of the socket pair; nil without a relay
	servedByLoop bool          // an event loop has taken it, directly or through a relay
}

// offLoopConns tracks the offLoopConn values and their goroutines, so that shutdown can end them.
type offLoopConns struct {
	mu      sync.Mutex
	all     map[*offLoopConn]struct{}
	stopped bool
	wg      sync.WaitGroup
}

// add registers v, and returns false if the server is stopping. After true, the caller must call remove.
func (g *offLoopConns) add(v *offLoopConn) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.stopped {
		return false
	}
	if g.all == nil {
		g.all = make(map[*offLoopConn]struct{})
	}
	g.all[v] = struct{}{}
	g.wg.Add(1)
	return true
}

func (g *offLoopConns) remove(v *offLoopConn) {
	g.mu.Lock()
	delete(g.all, v)
	g.mu.Unlock()
	g.wg.Done()
}

// markServed records that a loop will serve v, through local if that is not nil. It returns false if the server is
// stopping.
func (g *offLoopConns) markServed(v *offLoopConn, local *net.UnixConn) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.stopped {
		return false
	}
	v.servedByLoop, v.relaySocket = true, local
	return true
}

// stop closes the connections that no loop serves yet, and refuses further ones.
func (g *offLoopConns) stop() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.stopped = true
	for v := range g.all {
		if !v.servedByLoop {
			_ = v.nc.Close()
		}
	}
}

// close closes the relayed connections and waits for the goroutines of all connections.
func (g *offLoopConns) close() {
	g.mu.Lock()
	for v := range g.all {
		if v.relaySocket != nil {
			_, _ = v.relaySocket.Close(), v.nc.Close()
		}
	}
	g.mu.Unlock()
	g.wg.Wait()
}
