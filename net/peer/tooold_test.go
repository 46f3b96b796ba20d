package peer

import (
	"errors"
	"net"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

// greet sends the first frame of a node that speaks only one version, and returns the error of the response.
func greet(t *testing.T, conn net.Conn, k peerwire.Kind, from replica.NodeID, version uint8) error {
	t.Helper()
	defer func() { _ = conn.Close() }()
	h := hello{minVersion: version, maxVersion: version, from: from, to: 2}
	h.encode()
	if err := writeHandshake(conn, k, h.encoded); err != nil {
		t.Fatal(err)
	}
	_, err := readHandshake(conn, peerwire.KindProof)
	return err
}

// greetAsDialer is greet for node 1, which dials n.
func greetAsDialer(t *testing.T, n *node, version uint8) error {
	t.Helper()
	conn, err := net.Dial("tcp", n.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	return greet(t, conn, peerwire.KindHello, 1, version)
}

// Node 2 is dialed by node 1, and dials node 3.
func TestTooOld_IsRefusedInBothDirectionsUntilItIsUpgraded(t *testing.T) {
	const old, advice = peerwire.OldestVersion - 1, "upgrade every node to 0.9.0 first, or stop all nodes"
	first, third := listen(t), listen(t)
	n := startNode(t, 2, listen(t), map[replica.NodeID]string{1: first.Addr().String(), 3: third.Addr().String()}, nil)
	wantAdvice := func(err error) {
		t.Helper()
		if !errors.Is(err, ErrVersion) || !strings.Contains(err.Error(), advice) {
			t.Fatalf("the old node is told %v", err)
		}
	}
	for range 2 * peerwire.Lanes {
		wantAdvice(greetAsDialer(t, n, old))
		conn, err := third.Accept()
		if err != nil {
			t.Fatal(err)
		}
		if _, err := readHandshake(conn, peerwire.KindHello); err != nil {
			t.Fatal(err)
		}
		wantAdvice(greet(t, conn, peerwire.KindChallenge, 3, old))
	}
	if log := n.logs.String(); strings.Count(log, "event=peer.too_old") != 2 {
		t.Errorf("want one event for each peer:\n%s", log)
	}
	for i, missing := range n.Missing() {
		if !n.Neighbors()[i].TooOld || !strings.Contains(missing, advice) {
			t.Errorf("the node sees %+v, and reports %q", n.Neighbors()[i], missing)
		}
	}

	startNode(t, 1, first, map[replica.NodeID]string{2: n.Addr().String()}, nil)
	startNode(t, 3, third, map[replica.NodeID]string{2: n.Addr().String()}, nil)
	await.True(t, "the upgraded peers are connected", func() bool {
		peers := n.Neighbors()
		return peers[0].Connected && peers[1].Connected && !peers[0].TooOld && !peers[1].TooOld
	})
}

func TestHandshake_RefusesAPeerThatNeedsALaterVersion(t *testing.T) {
	n := startNode(t, 2, listen(t), map[replica.NodeID]string{1: "127.0.0.1:1"}, nil)
	err := greetAsDialer(t, n, peerwire.NewestVersion+1)
	if !errors.Is(err, ErrVersion) || !strings.Contains(err.Error(), "but node 2 speaks at most") || n.Neighbors()[0].TooOld {
		t.Errorf("the peer is told %v, and the node sees %+v", err, n.Neighbors()[0])
	}
}
