package kafka

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/kafkahome"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/protocol"
)

// closedNode is node 1. It follows node 0, and starts without open data.
type closedNode struct {
	*testBroker
	leader *testBroker
	view   atomic.Pointer[engine.View]
	// cutOff keeps its forwarded requests from the leader.
	cutOff atomic.Bool
	// alone makes it report its peers as disconnected, so that it waits for no leader.
	alone atomic.Bool
}

func (n *closedNode) View() engine.View { return *n.view.Load() }

func (n *closedNode) Peers() []Peer {
	up := !n.alone.Load()
	return []Peer{{0, up, up}, {2, up, up}}
}

func (n *closedNode) Forward(ctx context.Context, _ int, request []byte) ([]byte, error) {
	if n.cutOff.Load() {
		return nil, ErrDeclined
	}
	if !bytes.HasPrefix(request, []byte(rackReportPrefix)) {
		if response, served := n.leader.kafka.ServeForwarded(ctx, request); served {
			return response, nil
		}
	}
	return nil, ErrDeclined
}

func startClosedNode(t *testing.T, leader *testBroker, rack, dir string) *closedNode {
	n := &closedNode{leader: leader}
	n.close()
	o := Options{
		Addr: "127.0.0.1:0", ExternalAddr: "127.0.0.1:0", NodeID: 1, Rack: rack, Broker: n, Cluster: n,
		Queues: fullQueues{}, Access: leader.kafka.opts.Access, Logger: slog.New(slog.DiscardHandler), DataDir: dir,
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
	n.view.Store(&engine.View{FeatureLevel: uint16(feature.Oldest)})
}

// reopen gives the node its leader's metadata until it has noticed, and takes that away again.
func (n *closedNode) reopen() {
	n.view.Store(&engine.View{Registry: n.leader.View().Registry})
	await.True(n.t, "the node knows its role", func() bool { return n.kafka.roleCache.latest.Load() != nil })
	n.close()
}

func outsideAt(host string) Options {
	return Options{ExternalAddr: "127.0.0.1:0", Nodes: []Node{{ExternalAddr: host + ":9094"}}}
}

func TestRole_ANodeWithoutDataNeverUsesAnotherGroupsBrokerIDs(t *testing.T) {
	g := startTwoGroups(t, outsideAt("home.example"), outsideAt("secondary.example"))
	find := &kmsg.FindCoordinatorRequest{Version: 3, CoordinatorKey: "billing"}
	for leaderID, leader := range map[int32]*testBroker{0: g.home, secondaryID: g.secondary} {
		dir := t.TempDir()
		beforeRestart := startClosedNode(t, leader, "b", dir)
		beforeRestart.reopen()
		await.True(t, "the join is stored", func() bool { return beforeRestart.kafka.roleCache.joinFile.version.Load() != nil })
		n := startClosedNode(t, leader, "b", dir)
		expectAddresses := func(when string) {
			brokers := dialAddr(t, n.kafka.externalPort.listener.Addr()).awaitLeaders("orders", allLed).Brokers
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
		n.view.Store(&engine.View{Registry: new(port.Registry), Refilling: true})
		c.expectOutcome("during a refill", fetch, fetchOutcome{0, leaderID, 0})
	}
}

// The node responds without asking its leader.
func TestRole_WithoutAHomeANodeWithoutDataStillNamesItsLeader(t *testing.T) {
	leader := startBroker(t, Options{Nodes: threeNodes})
	n := startClosedNode(t, leader, "", t.TempDir())
	n.cutOff.Store(true)
	c, fetch := n.dial(), rackFetch("b", "orders", 0)
	find := &kmsg.FindCoordinatorRequest{Version: 3, CoordinatorKey: "billing"}
	n.view.Store(&engine.View{FeatureLevel: uint16(feature.Oldest), Leader: -1})
	c.expect(find, kerr.CoordinatorNotAvailable)
	n.close()
	expectLeader := func(when string) {
		for _, find.CoordinatorType = range []int8{groupKeyType, transactionKeyType} {
			got := ask[*kmsg.FindCoordinatorResponse](c, find)
			if got.ErrorCode != 0 || got.NodeID != 0 || got.Port != 1 {
				t.Errorf("%s, the coordinator is %+v", when, got)
			}
		}
		c.expectOutcome(when, fetch, fetchOutcome{api.ErrNotLeaderOrFollower, -1, 0})
	}
	expectLeader("at the start")
	n.reopen()
	expectLeader("during a reopen")

	withRack := startClosedNode(t, leader, "b", t.TempDir())
	withRack.dial().expectOutcome("at the start, with a rack", fetch, fetchOutcome{0, 0, 0})
}

// announcedCluster is a leader's view of its only follower.
type announcedCluster struct {
	follower  atomic.Pointer[Server]
	connected atomic.Bool
}

func (a *announcedCluster) Peers() []Peer { return []Peer{{1, a.connected.Load(), true}} }

func (a *announcedCluster) Forward(ctx context.Context, _ int, request []byte) ([]byte, error) {
	if response, served := a.follower.Load().ServeForwarded(ctx, request); served {
		return response, nil
	}
	return nil, ErrDeclined
}

func TestRole_AFollowerThatMissedTheJoinListsNoPartitions(t *testing.T) {
	peers := new(announcedCluster)
	leader := startBroker(t, Options{Nodes: threeNodes, Cluster: peers})
	leader.dial().create("clicks", 1)
	dir := filepath.Join(t.TempDir(), "data")
	startCutOff := func(data *port.Registry) *closedNode {
		n := startClosedNode(t, leader, "", dir)
		n.cutOff.Store(true)
		n.alone.Store(true)
		n.view.Store(&engine.View{Registry: data})
		peers.follower.Store(n.kafka)
		return n
	}
	configure := func(version uint64, members ...kafkahome.Member) error {
		body := must(json.Marshal(kafkahome.Cluster{ID: 1, Version: version, Members: members}))
		m := protocol.KafkaLink{Kind: protocol.KafkaLinkConfigure, Body: body}
		_, err := leader.kafka.ServeLink(leader.ctx(), controller, m)
		return err
	}
	share, stale := leader.share("g1", 1), leader.View().Registry
	home := kafkahome.Member{Group: share.Group, ClusterID: share.ClusterID, Addrs: share.Addrs}
	n := startCutOff(stale)
	for _, reason := range []string{"start node 1", "see the log of node 1"} { // its directory is missing
		err := configure(1, home)
		if err == nil || !strings.Contains(err.Error(), reason) || leader.kafka.Membership().Self != "" {
			t.Fatalf("got %v, want a refusal that says %q", err, reason)
		}
		n.dial().awaitLeaders("clicks", "[0]")
		peers.connected.Store(true)
	}

	if err := errors.Join(os.Mkdir(dir, 0o700), configure(1, home)); err != nil {
		t.Fatal(err)
	}
	for when, n := range map[string]*closedNode{"after the join": n, "after a restart": startCutOff(stale)} {
		c := n.dial()
		c.send(metadataRequest("clicks"))
		c.expectClosed(when)
	}

	if err := configure(2); err != nil {
		t.Fatal(err)
	}
	startCutOff(leader.View().Registry).dial().awaitLeaders("clicks", "[0]") // its replica group has left again
}

func TestJoinFile_ATornOneIsWrittenAgain(t *testing.T) {
	leader := startBroker(t, Options{})
	share := leader.share("g1", 1)
	home := kafkahome.Member{Group: share.Group, ClusterID: share.ClusterID, Addrs: share.Addrs}
	body := must(json.Marshal(kafkahome.Cluster{ID: 1, Version: 1, Members: []kafkahome.Member{home}}))
	must(leader.kafka.ServeLink(leader.ctx(), controller, protocol.KafkaLink{Kind: protocol.KafkaLinkConfigure, Body: body}))
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, kafkahome.JoinFileName), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	n := startClosedNode(t, leader, "", dir)
	n.view.Store(&engine.View{Registry: leader.View().Registry})
	n.kafka.refreshRole()

	var reread joinFile
	reread.open(dir)
	if got, want := *reread.version.Load(), (memberListVersion{Cluster: 1, Version: 1}); got != want {
		t.Errorf("the file has %+v, want %+v", got, want)
	}
}

func TestRole_AFollowerThatLacksItsMembershipBlanksNoAddress(t *testing.T) {
	resp := &kmsg.MetadataResponse{Brokers: []kmsg.MetadataResponseBroker{{NodeID: 0}, {NodeID: secondaryID}}}
	var port externalPort
	port.endpoints.Store(&[]endpoint{{0, 1, "a"}})
	h := requestHeader{key: int16(kmsg.Metadata)}
	if got, err := port.rewriteAddresses(h, appendResponse(nil, h, resp)); err == nil {
		t.Errorf("got the response %q", got)
	}
}
