package kafka

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

var threeNodes = []Node{{ID: 0, Addr: "127.0.0.1:1"}, {ID: 1, Addr: "127.0.0.1:2"}, {ID: 2, Addr: "127.0.0.1:3"}}

// fakeCluster has fixed peers, and forwards to leader.
type fakeCluster struct {
	peers  []Peer
	leader *Server
	// failures are the results of the next calls.
	failures chan error
}

// errHang makes a call wait for its context, whose error becomes the next failure.
var errHang = errors.New("the leader hangs")

func (f *fakeCluster) Peers() []Peer { return f.peers }

func (f *fakeCluster) Forward(ctx context.Context, _ int, request []byte) ([]byte, error) {
	select {
	case err := <-f.failures:
		if errors.Is(err, errHang) {
			<-ctx.Done()
			f.failures <- ctx.Err()
		}
		return nil, err
	default:
	}
	if response, served := f.leader.ServeForwarded(ctx, request); served {
		return response, nil
	}
	return nil, ErrDeclined
}

// follower is node 1, whose copy of the metadata stays empty. Node 0 leads, and node 2 is dead.
type follower struct {
	*testBroker
	leader    *testBroker
	cluster   *fakeCluster
	refilling atomic.Bool
	leaderID  atomic.Int32
}

func (f *follower) View() engine.View {
	return engine.View{Registry: new(port.Registry), Refilling: f.refilling.Load(), Leader: int(f.leaderID.Load())}
}

func startFollower(t *testing.T, o Options) *follower {
	o.Nodes, o.Cluster = threeNodes, &fakeCluster{peers: []Peer{{1, true, true}, {2, false, true}}}
	leader := startBroker(t, o)
	f := &follower{cluster: &fakeCluster{[]Peer{{0, true, true}, {2, false, true}}, leader.kafka, make(chan error, 4)}}
	o.Addr, o.Broker, o.Cluster, o.Logger = "127.0.0.1:0", f, f.cluster, slog.New(slog.DiscardHandler)
	o.Access = leader.kafka.opts.Access
	o.Queues, f.leader = fullQueues{}, leader
	f.testBroker = &testBroker{t: t, kafka: must(Listen(o))}
	t.Cleanup(func() { _ = f.kafka.Shutdown(context.Background()) })
	return f
}

func TestFollower_AnswersAsTheLeaderWouldWithTheCallersRights(t *testing.T) {
	o := withUsers()
	o.AutoCreate = true
	f := startFollower(t, o)
	admin, producer := f.dial().logIn("admin"), f.dial().logIn("producer")
	auto := metadataRequest("orders.auto")
	auto.AllowAutoTopicCreation = true
	const denied, unknown = api.ErrTopicAuthorizationFailed, api.ErrUnknownTopicOrPartition
	remove := &kmsg.DeleteTopicsRequest{TopicNames: []string{"orders"}}
	for i, step := range []struct {
		c    *testConn
		req  kmsg.Request
		want int16
	}{
		{producer, metadataRequest("orders"), unknown},
		{producer, describeRequest("orders"), unknown},
		{producer, createRequest("orders", 1), denied},
		{admin, createRequest("other", 1), denied},
		{admin, createRequest("orders", 1), 0},
		{producer, describeRequest("orders"), 0},
		{producer, replaceRequest("orders", retentionMsConfig, "5000"), denied},
		{admin, replaceRequest("orders", retentionMsConfig, "5000"), 0},
		{admin, editRequest("orders", kmsg.IncrementalAlterConfigOpSet, retentionMsConfig, "x"), api.ErrInvalidConfig},
		{producer, auto, unknown},
		{admin, auto, 0},
		{producer, remove, denied},
		{admin, remove, 0},
		{producer, metadataRequest("orders"), unknown},
	} {
		if got := slices.Max(step.c.codes(step.req)); got != step.want {
			t.Errorf("step %d, %s: error %d, want %d", i, kmsg.NameForKey(step.req.Key()), got, step.want)
		}
	}
	m := ask[*kmsg.MetadataResponse](producer, auto)
	p, cluster := m.Topics[0].Partitions[0], ask[*kmsg.DescribeClusterResponse](producer, &kmsg.DescribeClusterRequest{})
	if len(m.Brokers) != 2 || len(cluster.Brokers) != 2 || len(p.Replicas) != 3 ||
		!slices.Equal(p.ISR, []int32{0, 1}) || !slices.Equal(p.OfflineReplicas, []int32{2}) {
		t.Errorf("with node 2 dead: brokers %+v, partition %+v", m.Brokers, p)
	}
}

func TestFollower_RepeatsOnlyWhatIsSafeToRepeat(t *testing.T) {
	f := startFollower(t, Options{})
	c := f.dial()
	for i, step := range []struct {
		failure error
		req     kmsg.Request
		want    int16
	}{
		{ErrDeclined, createRequest("t", 1), 0},
		{io.EOF, metadataRequest("t"), 0},
	} {
		f.cluster.failures <- step.failure
		if got := slices.Max(c.codes(step.req)); got != step.want {
			t.Errorf("step %d: error %d, want %d", i, got, step.want)
		}
	}
	f.cluster.failures <- io.EOF
	c.send(&kmsg.DeleteTopicsRequest{TopicNames: []string{"t"}})
	c.expectClosed("a change with an unknown outcome")
	if f.dial().config("t", cleanupPolicyConfig) == "" {
		t.Error("the deletion was sent again")
	}
}

func TestFollower_EndsAChangeWhoseHungLeaderIsReplaced(t *testing.T) {
	f := startFollower(t, Options{})
	c := f.dial()
	f.cluster.failures <- errHang
	c.send(createRequest("t", 1))
	await.True(t, "the change is forwarded", func() bool { return len(f.cluster.failures) == 0 })
	f.leaderID.Store(2)
	c.expectClosed("a change with an unknown outcome")
	if err := <-f.cluster.failures; !errors.Is(err, context.Canceled) {
		t.Errorf("the call ended with %v", err)
	}
}

func TestFollower_ResetsConnectionsWhileItIsRefilled(t *testing.T) {
	f := startFollower(t, Options{})
	c := f.dial()
	c.create("t", 1)
	f.refilling.Store(true)
	c.send(&kmsg.MetadataRequest{})
	if _, err := c.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("an open connection: %v, want a reset", err)
	}
	expectReset(t, f.kafka)
}

// expectReset requires a new connection to be reset, which may happen before it is reported as established.
func expectReset(t *testing.T, s *Server) {
	t.Helper()
	c, err := net.Dial("tcp", s.Addr().String())
	if err == nil {
		defer c.Close()
		_ = c.SetDeadline(time.Now().Add(await.Limit))
		_, err = c.Read(make([]byte, 1))
	}
	if !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("a new connection: %v, want a reset", err)
	}
}

func TestMetadata_LeavesClientsAWayToTheOtherNodes(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		leader                   int
		peers                    []Peer
		samples, brokers, inSync int
	}{
		"a former leader lags": {0, []Peer{{1, true, true}, {2, true, false}}, maxLagSamples, 3, 2},
		"a node is refilled":   {0, []Peer{{1, true, true}, {2, true, false}}, maxLagSamples + 1, 2, 2},
		"a node is dead":       {0, []Peer{{1, true, true}, {2, false, true}}, 0, 2, 2},
		"after an election":    {0, []Peer{{1, true, false}, {2, false, false}}, maxLagSamples + 1, 2, 2},
		"just cut off":         {0, []Peer{{1, false, false}, {2, false, false}}, 0, 3, 1},
		"cut off":              {-1, []Peer{{1, false, false}, {2, false, false}}, 0, 3, 1},
	} {
		c := &conn{s: &Server{opts: Options{Cluster: &fakeCluster{peers: tc.peers}}}}
		c.s.endpoints.Store(&[]endpoint{{0, 1, "a"}, {1, 1, "b"}, {2, 1, "c"}})
		c.View.Leader = tc.leader
		for range tc.samples {
			c.s.lagTracker.sample(tc.peers)
		}
		if p := c.snapshotBrokers(); len(p.brokers) != tc.brokers || len(p.inSync) != tc.inSync {
			t.Errorf("%s: %+v", name, p)
		}
	}
}

func TestServeForwarded_DeclinesAnythingButAForwardedRequestOfAKnownUser(t *testing.T) {
	b := startBroker(t, withUsers())
	root, _ := b.kafka.opts.Access.Authenticate([]byte("root"), access.Origin{Addr: "127.0.0.1:1"})
	wrap := func(id access.Identity, req kmsg.Request) []byte {
		return append(appendIdentity(nil, id), new(testConn).frame(req)[sizePrefixLen:]...)
	}
	valid := wrap(root.Identity(), createRequest("t", 1))
	bad := [][]byte{wrap(access.Identity{}, createRequest("t", 1)), wrap(root.Identity(), fetchRequest("t", 0))}
	for n := range len(valid) - 1 {
		bad = append(bad, valid[:n])
	}
	for _, request := range bad {
		if _, served := b.kafka.ServeForwarded(b.ctx(), request); served {
			t.Errorf("served %x", request)
		}
	}
	if _, served := b.kafka.ServeForwarded(b.ctx(), valid); !served {
		t.Error("the valid request was declined")
	}
}
