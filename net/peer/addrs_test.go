package peer

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/internal/netdial"
)

func TestLink_FollowsANameToItsNewAddress(t *testing.T) {
	own, first := listen(t), listen(t)
	_, port, _ := net.SplitHostPort(first.Addr().String())
	second, err := net.Listen("tcp", net.JoinHostPort("127.0.0.4", port))
	if err != nil {
		t.Skipf("another process has the port: %v", err)
	}
	var moved atomic.Bool
	d := netdial.Dialer{PerAddressTimeout: 10 * time.Second}
	d.Lookup = func(context.Context, string) ([]net.IPAddr, error) {
		if moved.Load() {
			return []net.IPAddr{{IP: net.IPv4(127, 0, 0, 4)}}, nil
		}
		return []net.IPAddr{{IP: first.Addr().(*net.TCPAddr).IP}}, nil
	}
	caller := startNode(t, 1, own, map[replica.NodeID]string{2: "mq2:" + port}, func(o *Options) { o.Dial = d.Dial })
	back := map[replica.NodeID]string{1: own.Addr().String()}
	old := startNode(t, 2, first, back, func(*Options) {})
	caller.rec.wait(t, "the connection to the old address", 1, connectedOn(peerwire.Control, 2))
	old.Close()
	replacement := startNode(t, 2, second, back, func(*Options) {})
	moved.Store(true)
	replacement.rec.wait(t, "the connection to the new address", 1, connectedOn(peerwire.Control, 1))
}

func TestSetAddrs_KeepsTheRulesOfNew(t *testing.T) {
	const addr = "127.0.0.1:7189"
	// The transport is never started, so nothing is dialed.
	tr, err := New(Options{Self: 1, Addr: "127.0.0.1:0", Peers: map[replica.NodeID]string{2: addr}, Handler: newRecorder(), Identity: func() Identity { return testIdentity }})
	if err != nil {
		t.Fatal(err)
	}
	for name, peers := range map[string]map[replica.NodeID]string{
		"another node":                  {3: addr},
		"no node":                       {},
		"off loopback without a secret": {2: "mq2.example:7189"},
	} {
		if err := tr.SetAddrs(peers, nil); err == nil || tr.link(2, peerwire.Control).addr() != addr {
			t.Errorf("%s was accepted", name)
		}
	}
}
