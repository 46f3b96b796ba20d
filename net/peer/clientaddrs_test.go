package peer

import (
	"errors"
	"maps"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
)

func TestClientAddrs_DifferencesAreLogged(t *testing.T) {
	agreed := map[replica.NodeID]string{1: "mq1:7188", 2: "mq2:7188", 3: "mq3:7188"}
	const line = "two nodes have different peers"
	for name, c := range map[string]struct {
		caller map[replica.NodeID]string // what node 1 has; node 2 has what was agreed
		want   []string
	}{
		"the same":     {agreed, nil},
		"no addresses": {nil, nil},
		"another address": {map[replica.NodeID]string{1: "mq1:7188", 2: "mq2:7188", 3: "mq3:7189"},
			[]string{`client_addr of node 3 is "mq3:7188" on node 2, "mq3:7189" on node 1`}},
		"another node": {map[replica.NodeID]string{1: "mq1:7188", 2: "mq2:7188", 4: "mq4:7188"},
			[]string{`client_addr of node 3 is "mq3:7188" on node 2, missing on node 1`, `client_addr of node 4 is missing on node 2, "mq4:7188" on node 1`}},
		"one that HELLO has no room for": {map[replica.NodeID]string{1: "mq1:7188", 2: "mq2:7188", 3: strings.Repeat("m", 200) + ":7188"}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			nodes := newNodes(t, 2, func(o *Options) {
				o.ClientAddrs = agreed
				if o.Self == 1 {
					o.ClientAddrs = c.caller
				}
			})
			waitConnected(t, nodes)
			nodes[0].Reconnect() // says it again
			nodes[1].rec.wait(t, "the second connection", 2, connectedOn(peerwire.Control, 1))
			logs := strings.ReplaceAll(nodes[1].logs.String(), `\"`, `"`)
			if n := strings.Count(logs, line); n != min(len(c.want), 1) {
				t.Errorf("differences were logged %d times:\n%s", n, logs)
			}
			for _, want := range c.want {
				if !strings.Contains(logs, want) {
					t.Errorf("%s isn't in\n%s", want, logs)
				}
			}
		})
	}
}

// Every version refuses a HELLO of more than 512 bytes.
func TestClientAddrs_FitIntoHello(t *testing.T) {
	clients := make(map[replica.NodeID]string)
	for id := range replica.NodeID(maxPeers + 1) {
		clients[id+1] = strings.Repeat("a", 20*int(id))
		h := hello{minVersion: 1, maxVersion: 1, from: 1, to: 2, clientAddrs: clients}
		h.encode()
		var got hello
		if err := got.decode(peerwire.KindHello, append(h.encoded, "of a later version"...)); err != nil {
			t.Fatal(err)
		}
		if len(h.encoded) > 512 || len(got.clientAddrs) != len(clients) {
			t.Errorf("HELLO with the addresses of %d nodes has %d bytes and %d addresses", len(clients), len(h.encoded), len(got.clientAddrs))
		}
		if len(clients) == 3 && !maps.Equal(got.clientAddrs, clients) {
			t.Errorf("%v were sent, %v arrived", clients, got.clientAddrs)
		}
		for cut := helloLen + 1; cut < len(h.encoded); cut++ {
			if err := got.decode(peerwire.KindHello, h.encoded[:cut]); !errors.Is(err, peerwire.ErrBody) {
				t.Fatalf("a HELLO that ends after %d of %d bytes: %v", cut, len(h.encoded), err)
			}
		}
	}
}
