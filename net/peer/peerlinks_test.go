package peer

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

func useLogs(o *Options, logs uint16) {
	o.Identity = func() Identity { return Identity{Cluster: testIdentity.Cluster, Logs: logs} }
}

func logEvent(what string, log int) func(*event) bool {
	return func(e *event) bool { return e.what == what && e.lane == peerwire.Log && e.logLink.Carries(log) }
}

// replicate sends a round of a log from a to b, and its acknowledgement back.
func replicate(t *testing.T, a, b *node, log int) {
	t.Helper()
	isRound := func(e *event) bool { return e.what == "APPEND" && int(e.append.Log) == log }
	isAck := func(e *event) bool { return e.what == "FLUSHED" && int(e.flushed.Log) == log }
	rounds, acks, f := b.rec.count(isRound), a.rec.count(isAck), appendAt(1)
	f.Log = uint16(log)
	if !a.Append(b.id, &f, []byte("round"), nil) || !b.Flushed(a.id, &peerwire.Flushed{Log: f.Log}) {
		t.Fatalf("a frame of log %d was refused", log)
	}
	b.rec.wait(t, "the round", rounds+1, isRound)
	a.rec.wait(t, "the acknowledgement", acks+1, isAck)
}

func TestLogLinks_EveryLogIsCarried(t *testing.T) {
	for name, c := range map[string]struct {
		logs        int
		connections uint64
	}{
		"one log":              {1, 1},
		"four logs":            {4, 4},
		"more logs than links": {40, peerwire.MaxLogLinks},
	} {
		t.Run(name, func(t *testing.T) {
			withAndWithoutTLS(t, func(t *testing.T, change func(o *Options)) {
				nodes := newNodes(t, 2, func(o *Options) {
					useLogs(o, uint16(c.logs))
					change(o)
				})
				waitConnected(t, nodes)
				for log := range c.logs {
					replicate(t, nodes[0], nodes[1], log)
					replicate(t, nodes[1], nodes[0], log)
				}
				for _, n := range nodes {
					lanes, _ := n.Stats()
					if got := lanes[peerwire.Log]; got.Connects != c.connections || got.Version == 0 {
						t.Errorf("the log lane of node %d is %+v", n.id, got)
					}
					if got := n.Neighbors()[0]; !got.Connected || got.Degraded {
						t.Errorf("node %d sees %+v", n.id, got)
					}
				}
			})
		})
	}
}

func TestLogLinks_AreDialedOnceTheLogsAreOpen(t *testing.T) {
	var logs atomic.Uint32
	nodes := newNodes(t, 2, func(o *Options) {
		o.Identity = func() Identity { return Identity{Logs: uint16(logs.Load())} }
	})
	waitConnected(t, nodes)
	logs.Store(3)
	waitConnected(t, nodes)
	replicate(t, nodes[1], nodes[0], 2)
}

func TestLogLinks_AFullLogDelaysNoOther(t *testing.T) {
	nodes := newNodes(t, 2, func(o *Options) {
		useLogs(o, 2)
		o.Unreleased, o.LogQueue = 1<<20, 1<<20
	})
	waitConnected(t, nodes)
	a, b := nodes[0], nodes[1]
	b.rec.hold.Store(true)
	payload, f := randomBytes(600<<10), appendAt(1)
	f.Log = 1
	sent := 0
	await.True(t, "the follower has stopped reading log 1", func() bool {
		for a.Append(b.id, &f, payload, nil) {
			sent++
		}
		return sent >= 2
	})
	replicate(t, a, b, 0)
	b.rec.releaseHeld()
	a.rec.wait(t, "space for log 1", 1, logEvent("writable", 1))
	if n := a.rec.count(logEvent("writable", 0)); n > 0 {
		t.Errorf("log 0 was woken %d times", n)
	}
}

func TestLogLinks_OneFailsWhileTheOthersWork(t *testing.T) {
	for broken := range 2 {
		var blocked atomic.Bool
		nodes := newNodes(t, 2, func(o *Options) {
			useLogs(o, 2)
			o.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
				if blocked.Load() {
					return nil, errors.New("no new connections")
				}
				return new(net.Dialer).DialContext(ctx, "tcp", addr)
			}
		})
		waitConnected(t, nodes)
		blocked.Store(true)
		nodes[0].logLink(2, uint16(broken)).closeSession(errPeerGone)
		for i, n := range nodes {
			await.True(t, "the peer is degraded", func() bool { return n.Neighbors()[0].Degraded })
			other := nodes[1-i].id
			if got, want := n.LogStats(), []LogStats{{other, 0, broken != 0}, {other, 1, broken != 1}}; !slices.Equal(got, want) {
				t.Errorf("node %d reports %v, want %v", n.id, got, want)
			}
			if lanes, _ := n.Stats(); lanes[peerwire.Log].Version != 0 {
				t.Errorf("node %d reports the log lane as connected", n.id)
			}
		}
		replicate(t, nodes[0], nodes[1], 1-broken)

		blocked.Store(false)
		for _, n := range nodes {
			n.rec.wait(t, "the new connection", 2, logEvent("connected", broken))
			if got := n.rec.count(logEvent("connected", 1-broken)); got != 1 {
				t.Errorf("the other log was connected %d times", got)
			}
		}
		replicate(t, nodes[0], nodes[1], broken)
	}
}

func TestLogLinks_HandshakeRefusesALinkThatDoesNotExist(t *testing.T) {
	nodes := newNodes(t, 2, nil)
	for _, link := range []linkID{{peerwire.Log, peerwire.MaxLogLinks}, {peerwire.Bulk, 1}, {peerwire.Lanes, 0}} {
		conn, err := net.Dial("tcp", nodes[1].Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		if _, err := nodes[0].dialHandshake(conn, 2, link); err == nil {
			t.Errorf("link %v was accepted", link)
		}
		_ = conn.Close()
	}
}
