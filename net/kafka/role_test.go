package kafka

import (
	"bytes"
	"context"
	"log/slog"
	"reflect"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/await"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

// closedNode is node 1 in the rack "b". It follows node 0, and starts without open data.
type closedNode struct {
	*testBroker
	leader *testBroker
	view   atomic.Pointer[engine.View]
}

func (n *closedNode) View() engine.View { return *n.view.Load() }

func (n *closedNode) Peers() []Peer { return []Peer{{0, true, true}, {2, true, true}} }

func (n *closedNode) Forward(ctx context.Context, _ int, request []byte) ([]byte, error) {
	if !bytes.HasPrefix(request, []byte(rackReportPrefix)) {
		if response, served := n.leader.kafka.ServeForwarded(ctx, request); served {
			return response, nil
		}
	}
	return nil, ErrDeclined
}

func startClosedNode(t *testing.T, leader *testBroker) *closedNode {
	n := &closedNode{leader: leader}
	n.close()
	o := Options{
		Addr: "127.0.0.1:0", ExternalAddr: "127.0.0.1:0", NodeID: 1, Rack: "b", Broker: n, Cluster: n, Queues: fullQueues{},
		Access: leader.kafka.opts.Access, Logger: slog.New(slog.DiscardHandler),
	}
	for _, node := range threeNodes {
		node.ExternalAddr = "follower.example:9094"
		o.Nodes = append(o.Nodes, node)
	}
	n.testBroker = &testBroker{t: t, kafka: must(Listen(o))}
	t.Cleanup(func() { _ = n.kafka.Shutdown(context.Background()) })
	return n
}

func (n *closedNode) close() {
	n.view.Store(&engine.View{FeatureLevel: uint16(feature.KafkaHome.Level)})
}

// reopen gives the node its leader's metadata until it has noticed, and takes that away again.
func (n *closedNode) reopen() {
	n.view.Store(&engine.View{Registry: n.leader.View().Registry})
	await.True(n.t, "the node knows its role", func() bool { return n.kafka.role.latest.Load() != nil })
	n.close()
}

func outsideAt(host string) Options {
	return Options{ExternalAddr: "127.0.0.1:0", Nodes: []Node{{ExternalAddr: host + ":9094"}}}
}

func TestRole_ANodeWithoutDataNeverUsesAnotherGroupsBrokerIDs(t *testing.T) {
	g := startTwoGroups(t, outsideAt("home.example"), outsideAt("secondary.example"))
	find := &kmsg.FindCoordinatorRequest{Version: 3, CoordinatorKey: "billing"}
	for leaderID, leader := range map[int32]*testBroker{0: g.home, secondaryID: g.secondary} {
		n := startClosedNode(t, leader)
		expectAddresses := func(when string) {
			brokers := dialAddr(t, n.kafka.external.listener.Addr()).awaitLeaders("orders", allLed).Brokers
			if len(brokers) != 2 || brokers[0].Host != "home.example" || brokers[1].Host != "secondary.example" {
				t.Errorf("%s, a follower of %d names the brokers %+v", when, leaderID, brokers)
			}
		}
		c, fetch := n.dial(), rackFetch("b", "orders", 0)
		c.expectOutcome("at the start", fetch, fetchOutcome{api.ErrNotLeaderOrFollower, -1, 0})
		expectAddresses("at the start")
		expectHome := func(when string) {
			found := c.awaitHome(find).(*kmsg.FindCoordinatorResponse)
			if want := g.home.dial().receiveAfter(find); !reflect.DeepEqual(found, want) {
				t.Errorf("%s, a follower of %d names the coordinator %+v, want %+v", when, leaderID, found, want)
			}
		}
		expectHome("at the start")

		n.reopen()
		c.expectOutcome("during a reopen", fetch, fetchOutcome{0, leaderID, 0})
		expectAddresses("during a reopen")
		if leader == g.secondary { // a follower of the home responds with its own list of nodes
			expectHome("during a reopen")
		}
		n.view.Store(&engine.View{Registry: new(coord.Registry), Refilling: true})
		c.expectOutcome("during a refill", fetch, fetchOutcome{0, leaderID, 0})
	}
}

func TestRole_WithoutAHomeANodeWithoutDataStillNamesItsLeader(t *testing.T) {
	n := startClosedNode(t, startBroker(t, Options{Nodes: threeNodes}))
	c, find := n.dial(), &kmsg.FindCoordinatorRequest{Version: 3, CoordinatorKey: "billing"}
	n.view.Store(&engine.View{FeatureLevel: uint16(feature.KafkaHome.Level), Leader: -1})
	c.expect(find, kerr.CoordinatorNotAvailable)
	n.close()
	atStart := ask[*kmsg.FindCoordinatorResponse](c, find)
	n.reopen()
	if later := c.receiveAfter(find); atStart.ErrorCode != 0 || atStart.Port != 1 || !reflect.DeepEqual(atStart, later) {
		t.Errorf("the coordinator is %+v at the start, and %+v during a reopen", atStart, later)
	}
}

func TestRole_AFollowerThatLacksItsMembershipBlanksNoAddress(t *testing.T) {
	resp := &kmsg.MetadataResponse{Brokers: []kmsg.MetadataResponseBroker{{NodeID: 0}, {NodeID: secondaryID}}}
	var port externalPort
	port.endpoints.Store(&[]endpoint{{0, 1, "a"}})
	h := header{key: int16(kmsg.Metadata)}
	if got, err := port.readdress(h, appendResponse(nil, h, resp)); err == nil {
		t.Errorf("got the response %q", got)
	}
}
