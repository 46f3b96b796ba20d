package broker

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/cmd/mortard/internal/config"
)

// TestOpenNode_AnotherNodesDirectoryIsNamed starts node 1 on the directory of node 0, and of one that is no peer.
func TestOpenNode_AnotherNodesDirectoryIsNamed(t *testing.T) {
	for _, owner := range []int{0, 7} {
		c := clusterConfig()
		c.DataDir, c.NodeID = t.TempDir(), owner
		c.ListenPeer = "127.0.0.1:0"
		for i := range c.Peers {
			c.Peers[i].Addr = "127.0.0.1:1" // nobody is there
		}
		if owner == 7 {
			c.Peers[1].NodeID = 7
		}
		log := slog.New(slog.DiscardHandler)
		n, err := openNode(t.Context(), &c, &source{memory: newMemory(t.Context(), &c, log)}, nil, log)
		if err != nil {
			t.Fatal(err)
		}
		if err := n.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		c.NodeID, c.Peers[1].NodeID = 1, 1
		_, err = openNode(t.Context(), &c, &source{memory: newMemory(t.Context(), &c, log)}, nil, log)
		if want := fmt.Sprintf("belongs to node %d, and this is node 1", owner); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}

// clusterConfig returns a valid configuration of node 0 of three on loopback.
func clusterConfig() config.Config {
	c := config.Default()
	c.ListenClient, c.ListenPeer = "127.0.0.1:7188", "127.0.0.1:7189"
	for i := range 3 {
		c.Peers = append(c.Peers, config.Peer{
			NodeID: i, Addr: fmt.Sprintf("127.0.0.1:%d", 7189+10*i), ClientAddr: fmt.Sprintf("127.0.0.1:%d", 7188+10*i),
		})
	}
	return c
}
