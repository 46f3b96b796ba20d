package link

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/leaderfeed"
	"github.com/mortarmq/mortarmq/internal/waits"
	"github.com/mortarmq/mortarmq/protocol"
)

const balancerAddr = "balancer:1"

// The nodes' advertised addresses, and others at which ports are forwarded to them.
var (
	nodeAddrs      = []string{"a:1", "b:1", "c:1"}
	forwardedAddrs = []string{"host:1", "host:2", "host:3"}
)

// fakeCluster is three nodes and a load balancer, for tests on a simulated clock. Node 0 leads in epoch 1.
type fakeCluster struct {
	t     *testing.T
	id    clusterID
	nodes []*fakeNode
	done  chan struct{}

	mu               sync.Mutex
	hidesAdvertised  bool // dials to the advertised addresses hang
	isStandalone     bool // the nodes do not offer WATCH
	isFenced         bool
	leadsElsewhere   map[string]*fakeCluster // by address: another cluster that has it
	balanced         []int                   // the nodes to which the load balancer sends connections in turn
	balancerRequests int
	dialed           []string
}

// fakeNode responds to CONNECT and WATCH, and to DECLARE as to a leader check. The cluster's lock guards it.
type fakeNode struct {
	id       uint16
	feed     *leaderfeed.Feed
	isSilent bool
	isKilled bool
	delay    time.Duration     // of the response to a DECLARE
	conns    map[net.Conn]bool // true for a watcher
}

func newFakeCluster(t *testing.T) *fakeCluster { return newFakeClusterWithID(t, 1) }

func newFakeClusterWithID(t *testing.T, id byte) *fakeCluster {
	c := &fakeCluster{t: t, id: clusterID{id}, done: make(chan struct{}), balanced: []int{0, 1, 2}}
	for id := range uint16(ClusterSize) {
		c.nodes = append(c.nodes, &fakeNode{id: id, feed: leaderfeed.New(id), conns: map[net.Conn]bool{}})
	}
	c.announce(0, 1, 0, 0, 1, 2)
	t.Cleanup(func() { close(c.done) })
	return c
}

func (c *fakeCluster) change(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f()
}

// announce tells some nodes of a leader.
func (c *fakeCluster) announce(leader uint16, epoch uint32, flags uint16, nodes ...uint16) {
	for _, id := range nodes {
		l := protocol.Leadership{NodeID: id, Epoch: epoch, LeaderID: leader, Flags: flags, WaitMs: 1000}
		for i, addr := range nodeAddrs {
			l.Nodes = append(l.Nodes, protocol.NodeAddr{NodeID: uint16(i), Addr: addr})
		}
		c.nodes[id].feed.Publish(c.id, l)
	}
}

func (c *fakeCluster) balance(nodes ...int) { c.change(func() { c.balanced = nodes }) }

func (c *fakeCluster) silence(node int) { c.change(func() { c.nodes[node].isSilent = true }) }

func (c *fakeCluster) kill(node int) {
	c.change(func() {
		c.nodes[node].isKilled = true
		for conn := range c.nodes[node].conns {
			_ = conn.Close()
		}
	})
}

// restart brings a node back. Its earlier connections stay silent.
func (c *fakeCluster) restart(node int) {
	c.change(func() {
		old := c.nodes[node]
		c.nodes[node] = &fakeNode{id: old.id, feed: old.feed, conns: map[net.Conn]bool{}}
	})
}

// watchedNodes returns a node for each watcher at a node that responds.
func (c *fakeCluster) watchedNodes() (nodes []int) {
	c.change(func() {
		for i, n := range c.nodes {
			for _, isWatcher := range n.conns {
				if isWatcher && !n.isSilent {
					nodes = append(nodes, i)
				}
			}
		}
	})
	return nodes
}

func (c *fakeCluster) dialedAddrs() (addrs []string) {
	c.change(func() { addrs = slices.Clone(c.dialed) })
	return addrs
}

func (c *fakeCluster) dial(ctx context.Context, _, addr string) (net.Conn, error) {
	c.mu.Lock()
	c.dialed = append(c.dialed, addr)
	if other := c.leadsElsewhere[addr]; other != nil {
		c.mu.Unlock()
		return other.dial(ctx, "", addr)
	}
	index := max(slices.Index(nodeAddrs, addr), slices.Index(forwardedAddrs, addr))
	if addr == balancerAddr {
		index = c.balanced[c.balancerRequests%len(c.balanced)]
		c.balancerRequests++
	}
	n := c.nodes[index]
	if n.isSilent || (c.hidesAdvertised && slices.Contains(nodeAddrs, addr)) {
		c.mu.Unlock()
		<-ctx.Done()
		return nil, ctx.Err()
	}
	defer c.mu.Unlock()
	if n.isKilled {
		return nil, errors.New("connection refused")
	}
	ours, theirs := net.Pipe()
	n.conns[theirs] = false
	go c.serve(n, theirs)
	return dialedConn{ours, addr}, nil
}

type dialedConn struct {
	net.Conn
	addr string
}

func (d dialedConn) RemoteAddr() net.Addr { return &net.UnixAddr{Name: d.addr} }

func (c *fakeCluster) serve(n *fakeNode, conn net.Conn) {
	defer c.change(func() { delete(n.conns, conn) })
	defer conn.Close()
	for {
		header := make([]byte, protocol.HeaderSize)
		if _, err := io.ReadFull(conn, header); err != nil {
			return
		}
		size, _, _ := protocol.FrameLen(header)
		payload := make([]byte, size-len(header))
		if _, err := io.ReadFull(conn, payload); err != nil {
			return
		}
		op := protocol.Op(header[protocol.LengthSize])
		if op == protocol.OpPartitions {
			continue // the client does not wait for the response, and a pipe has no buffer for it
		}
		response := c.respond(n, conn, op, payload)
		var isSilent bool
		c.change(func() { isSilent = n.isSilent })
		if !isSilent {
			_, _ = conn.Write(response) // the next read fails too
		}
	}
}

func (c *fakeCluster) respond(n *fakeNode, conn net.Conn, op protocol.Op, payload []byte) []byte {
	var isStandalone, isFenced bool
	var delay time.Duration
	c.change(func() { isStandalone, isFenced, delay = c.isStandalone, c.isFenced, n.delay })
	state := n.feed.Current()
	switch {
	case op == protocol.OpConnect && isStandalone:
		return (&protocol.ConnectResult{Features: protocol.BaseFeatures, ClusterID: state.ClusterID}).AppendOK(nil)
	case op == protocol.OpConnect:
		result := protocol.ConnectResult{Features: protocol.BaseFeatures | protocol.FeatureWatch, ClusterID: state.ClusterID}
		result.Leadership = &state.Leadership
		return result.AppendOK(nil)
	case op == protocol.OpWatch:
		var m protocol.Watch
		if err := m.Decode(payload); err != nil || isStandalone {
			c.t.Errorf("a WATCH at a standalone broker (%v), or a malformed one: %v", isStandalone, err)
		}
		c.change(func() { n.conns[conn] = m.Flags&protocol.WatchFlagDedicated != 0 })
		if m.Epoch == state.Leadership.Epoch {
			c.sleep(time.Duration(m.WaitMs)*time.Millisecond, state.Replaced())
		}
		return n.feed.Current().Leadership.AppendOK(nil)
	case state.Leadership.LeaderID == n.id && isFenced:
		return protocol.AppendErr(nil, protocol.CodeMetadataReadOnly, op, waits.FencedText)
	case state.Leadership.LeaderID == n.id:
		c.sleep(delay, nil)
		return protocol.AppendErr(nil, protocol.CodeUnknownTopic, op, "")
	default:
		leader := state.Leadership.LeaderID
		hint := fmt.Sprintf("leader=%d %s", leader, nodeAddrs[leader])
		return protocol.AppendErr(nil, protocol.CodeStaleLeaderEpoch, op, hint)
	}
}

func (c *fakeCluster) sleep(d time.Duration, wake <-chan struct{}) {
	select {
	case <-time.After(d):
	case <-wake:
	case <-c.done:
	}
}

// connect returns a Link that has connected.
func (c *fakeCluster) connect(addrs []string, local *leaderfeed.Feed) *Link {
	cfg := DefaultConfig()
	cfg.Dial, cfg.Logger, cfg.LocalLeaders = c.dial, slog.New(slog.DiscardHandler), local
	cfg.SilenceTimeout = 24 * time.Hour // an idleSession sends no keepalives
	ln := New(context.Background(), cfg, addrs)
	c.t.Cleanup(func() {
		ln.Stop()
		ln.Wait()
	})
	if err := ln.Connect(context.Background()); err != nil {
		c.t.Fatal(err)
	}
	return ln
}

// idleSession finds the leader and then only reads, as a consumer without messages does.
type idleSession struct {
	served chan *Conn // each connection at which a leader has accepted it
	ended  chan error // why each of those has ended
}

func startIdleSession(t *testing.T, ln *Link) (*idleSession, *Conn) {
	s := &idleSession{served: make(chan *Conn, 16), ended: make(chan error, 16)}
	if _, _, err := ln.StartSession(s); err != nil {
		t.Fatal(err)
	}
	return s, <-s.served
}

func (s *idleSession) Serve(_ context.Context, conn *Conn) (progress bool, err error) {
	if err := conn.CheckLeader(); err != nil {
		return false, err
	}
	s.served <- conn
	for err == nil {
		_, _, err = conn.NextFrame()
	}
	s.ended <- err
	return true, err
}

func (*idleSession) OnDown(error) error      { return nil }
func (*idleSession) OnEnded(error)           {}
func (*idleSession) LogAttrs() []any         { return nil }
func (*idleSession) IsReconnectUrgent() bool { return false }

// expectAt fails the test unless a node accepts the session within a time.
func (s *idleSession) expectAt(t *testing.T, node uint16, within time.Duration) {
	t.Helper()
	select {
	case conn := <-s.served:
		if got := conn.BrokerInfo.Leadership.NodeID; got != node {
			t.Fatalf("the session is at node %d, want %d", got, node)
		}
	case <-time.After(within):
		t.Fatalf("the session has not reached node %d within %v", node, within)
	}
}
