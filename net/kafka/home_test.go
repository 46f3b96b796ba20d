package kafka

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/kafkahome"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/protocol"
)

// secondaryID is the broker id of the secondary's only node.
const secondaryID = kafkahome.BrokersPerSlot

// twoGroups is a home and a secondary, each a standalone broker, with the topic orders: partitions 0 and 1 are in the
// home, and 2 to 4 in the secondary.
type twoGroups struct {
	t               *testing.T
	home, secondary *testBroker
	cluster         kafkahome.Cluster
	route           protocol.TopicRoute
	// listeners has the running listener of each slot. While hung is set, the link takes requests and never responds.
	listeners [2]atomic.Pointer[Server]
	hung      atomic.Bool
	// restarting is locked while a slot restarts, and read-locked while it serves the link.
	restarting [2]sync.RWMutex
}

// directConn is a link without a network.
type directConn struct {
	g    *twoGroups
	slot int32
}

// controller has full rights, for the requests that the client port would have checked.
var controller, _ = access.New(access.Options{Logger: slog.New(slog.DiscardHandler)}).Login(nil, access.Origin{})

func (directConn) Close() error { return nil }

func (c directConn) KafkaLink(ctx context.Context, m protocol.KafkaLink) ([]byte, error) {
	for c.g.hung.Load() && m.Kind.NeedsLinkToken() {
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(10 * time.Millisecond):
		}
	}
	if !c.g.restarting[c.slot].TryRLock() {
		return nil, errors.New("the broker is restarting")
	}
	defer c.g.restarting[c.slot].RUnlock()
	return c.g.listeners[c.slot].Load().ServeLink(ctx, controller, m)
}

func startTwoGroups(t *testing.T, homeOptions, secondaryOptions Options) *twoGroups {
	t.Parallel()
	g := &twoGroups{t: t, cluster: kafkahome.Cluster{ID: 1, LastSlot: 1}}
	start := func(slot int32, o Options) *testBroker {
		o.DialMember = func(_ context.Context, m kafkahome.Member) (kafkahome.Conn, error) {
			return directConn{g, m.Slot}, nil
		}
		b := &testBroker{t: t, dir: t.TempDir(), opts: o}
		b.start()
		t.Cleanup(b.stop)
		g.listeners[slot].Store(b.kafka)
		share := b.share(fmt.Sprint("g", slot+1), uint16(2+slot))
		g.route.Shares = append(g.route.Shares, share)
		g.cluster.Members = append(g.cluster.Members, kafkahome.Member{
			Group: share.Group, Slot: slot, ClusterID: share.ClusterID, Addrs: share.Addrs,
		})
		return b
	}
	g.home, g.secondary = start(0, homeOptions), start(1, secondaryOptions)
	g.restartSecondary()                           // so that the two have different epochs
	g.route.Shares[1] = g.secondary.share("g2", 3) // with its new port
	g.route.Topic, g.route.ID, g.route.Epoch, g.route.State = "orders", 7, 1, protocol.RouteActive
	g.route.KeyPartitions = 5
	g.secondary.setRoute(g.route)
	g.home.setRoute(g.route)
	g.configure()
	g.awaitDirectory(g.route.ID, 5)
	return g
}

func (g *twoGroups) restartSecondary() { g.restart(1, g.secondary) }

func (g *twoGroups) restart(slot int, b *testBroker) {
	g.restarting[slot].Lock()
	defer g.restarting[slot].Unlock()
	b.restart()
	g.listeners[slot].Store(b.kafka)
}

func linkCall[Result any](g *twoGroups, slot int32, kind protocol.KafkaLinkKind, request any) Result {
	g.t.Helper()
	result, err := kafkahome.Call[Result](g.home.ctx(), directConn{g, slot}, kind, request)
	if err != nil {
		g.t.Fatal(err)
	}
	return result
}

func (g *twoGroups) configure() {
	g.cluster = g.cluster.Next()
	for slot := range int32(2) {
		linkCall[kafkahome.None](g, slot, protocol.KafkaLinkConfigure, g.cluster)
	}
}

// awaitDirectory waits until the secondary has heard of a topic from the home.
func (g *twoGroups) awaitDirectory(route uint64, partitions int) {
	g.t.Helper()
	await.Equal(g.t, "the partitions that the secondary has heard of", partitions, func() int {
		return g.secondary.View().Registry.KafkaHome().Directory.Find(route).Partitions
	})
}

// leadersOf returns the leaders of a topic's partitions as text, or the topic's error.
func leadersOf(resp *kmsg.MetadataResponse) string {
	topic := resp.Topics[0]
	if topic.ErrorCode != 0 {
		return kerr.TypedErrorForCode(topic.ErrorCode).Message
	}
	var leaders []int32
	for i, p := range topic.Partitions {
		if int(p.Partition) != i || (p.Leader < 0) != (p.ErrorCode == api.ErrLeaderNotAvailable) {
			return fmt.Sprintf("partition %d is %+v", i, p)
		}
		leaders = append(leaders, p.Leader)
	}
	return fmt.Sprint(leaders)
}

// awaitLeaders waits for a Metadata response with these leaders. A busy machine can make a group silent for a while.
func (c *testConn) awaitLeaders(topic, want string) (resp *kmsg.MetadataResponse) {
	c.t.Helper()
	await.Equal(c.t, "the leaders of "+topic, want, func() string {
		resp = ask[*kmsg.MetadataResponse](c, metadataRequest(topic))
		return leadersOf(resp)
	})
	return resp
}

// awaitHome returns a secondary's first response that is not its own stand-in for a silent home.
func (c *testConn) awaitHome(req kmsg.Request) (resp kmsg.Response) {
	c.t.Helper()
	standsIn := []int16{
		api.ErrNotController, api.ErrLeaderNotAvailable, api.ErrCoordinatorNotAvailable, api.ErrNotLeaderOrFollower,
	}
	await.True(c.t, "the home responds", func() bool {
		resp = c.receiveAfter(req)
		return !slices.ContainsFunc(errorCodes(reflect.ValueOf(resp)), func(code int16) bool {
			return slices.Contains(standsIn, code)
		})
	})
	return resp
}

const allLed = "[0 0 100000 100000 100000]"

func (c *testConn) storeIn(partition int32, list ...string) {
	c.t.Helper()
	c.expect(produceRequest("orders", partition, encode("none", values(list...))))
}

// fetchOne reads one partition of orders by the topic's id, as current clients do.
func (c *testConn) fetchOne(id [16]byte, partition, epoch int32) kmsg.FetchResponseTopicPartition {
	c.t.Helper()
	req := fetchRequest("", 0)
	req.Version, req.Topics[0].TopicID = firstFetchWithTopicIDs, id
	req.Topics[0].Partitions[0].Partition, req.Topics[0].Partitions[0].CurrentLeaderEpoch = partition, epoch
	return c.fetch(req)[0]
}

func TestHome_TwoReplicaGroupsAreOneCluster(t *testing.T) {
	g := startTwoGroups(t, Options{}, Options{})
	home, secondary := g.home.dial(), g.secondary.dial()
	resp := home.awaitLeaders("orders", allLed)
	topic := resp.Topics[0]

	t.Run("both report the same cluster id, topic id and brokers", func(t *testing.T) {
		if theirs := secondary.awaitLeaders("orders", allLed); !reflect.DeepEqual(theirs, resp) {
			t.Errorf("the secondary says\n%+v\nand the home\n%+v", theirs, resp)
		}
		var brokers []string
		for _, b := range resp.Brokers {
			brokers = append(brokers, fmt.Sprintf("%d@%s:%d", b.NodeID, b.Host, b.Port))
		}
		want := []string{"0@" + g.home.kafka.Addr().String(), "100000@" + g.secondary.kafka.Addr().String()}
		if !slices.Equal(brokers, want) || resp.ControllerID != 0 {
			t.Errorf("the brokers are %v with controller %d, want %v", brokers, resp.ControllerID, want)
		}
	})
	t.Run("each partition is served by its own group, under that group's epoch", func(t *testing.T) {
		if topic.Partitions[0].LeaderEpoch == topic.Partitions[2].LeaderEpoch {
			t.Fatalf("both groups have the epoch %d", topic.Partitions[0].LeaderEpoch)
		}
		for _, p := range topic.Partitions {
			leader, other, value := home, secondary, fmt.Sprint("for ", p.Partition)
			if p.Leader == secondaryID {
				leader, other = other, leader
			}
			other.expect(produceRequest("orders", p.Partition, encode("none", values(value))), kerr.NotLeaderForPartition)
			leader.storeIn(p.Partition, value)
			got := leader.fetchOne(topic.TopicID, p.Partition, p.LeaderEpoch)
			if messages := decode(t, got.RecordBatches); len(messages) != 1 || string(messages[0].value) != value {
				t.Errorf("partition %d has %v, error %d", p.Partition, messages, got.ErrorCode)
			}
			if code := other.fetchOne(topic.TopicID, p.Partition, noEpoch).ErrorCode; code != api.ErrNotLeaderOrFollower {
				t.Errorf("fetching partition %d from the other group: error %d", p.Partition, code)
			}
		}
		dirs := ask[*kmsg.DescribeLogDirsResponse](secondary, &kmsg.DescribeLogDirsRequest{Version: 4}).Dirs[0]
		if list := dirs.Topics[0].Partitions; len(list) != 3 || list[0].Partition != 2 {
			t.Errorf("the secondary's log directory has %+v", list)
		}
	})
	t.Run("the home coordinates", func(t *testing.T) {
		for _, kind := range []int8{groupKeyType, transactionKeyType} {
			req := &kmsg.FindCoordinatorRequest{Version: 3, CoordinatorKey: "billing", CoordinatorType: kind}
			found := secondary.awaitHome(req).(*kmsg.FindCoordinatorResponse)
			if found.NodeID != 0 || found.Port != resp.Brokers[0].Port {
				t.Errorf("the secondary names %+v", found)
			}
		}
		secondary.expect(newConsumer("a", "orders"), kerr.NotCoordinator)
		secondary.expect(commitRequest("billing", "orders"), kerr.NotCoordinator)
		secondary.expect(initRequest("id", time.Minute), kerr.NotCoordinator)
		secondary.expect(&kmsg.ListGroupsRequest{Version: 5})
		secondary.expect(&kmsg.ListTransactionsRequest{DurationFilterMillis: -1})
		home.expectAssigned(newConsumer("a", "orders"), 5)
	})
	t.Run("lag covers the secondary's partitions", func(t *testing.T) {
		secondary.storeIn(4, "b", "c")
		commit := commitRequest("audit", "orders")
		commit.Topics[0].Partitions[0].Partition, commit.Topics[0].Partitions[0].Offset = 4, 1
		home.expect(commit)
		g.configure() // a new version makes the secondary measure at once
		want := []stat.KafkaPartition{{Partition: 4, Committed: 1, End: 3, Lag: 2, ReplicaGroup: "g2"}}
		await.Equal(t, "the group's position", fmt.Sprint(want), func() string {
			groups := must(g.home.kafka.Groups(g.home.ctx(), g.home.engine, coord.Query{Group: "audit"}))
			got := groups[0].Topics[0].Partitions
			if got[0].LagMs == nil {
				return "no time lag"
			}
			got[0].LagMs = nil
			return fmt.Sprint(got)
		})
		req := offsetRequest("orders", latestOffsetQuery)
		req.Topics[0].Partitions[0].Partition = 4
		ends := must(g.home.kafka.Administer(g.home.ctx(), controller, req)).(*kmsg.ListOffsetsResponse)
		if end := ends.Topics[0].Partitions[0]; end.ErrorCode != 0 || end.Offset != 3 {
			t.Errorf("a reset would find the end %+v", end)
		}
	})
	t.Run("topics and configs are the home's", func(t *testing.T) {
		secondary.awaitHome(createRequest("plain", 1))
		secondary.awaitLeaders("plain", "[0]")
		secondary.awaitLeaders("missing", kerr.UnknownTopicOrPartition.Message)
		secondary.awaitHome(retentionRequest("orders"))
		if stored, _ := g.home.View().Registry.ByName("orders"); stored.Settings.Retention.Ms != 86400000 {
			t.Errorf("the home's share has the settings %+v", stored.Settings)
		}
		for command, req := range map[string]kmsg.Request{
			"mortarctl topics extend orders": &kmsg.CreatePartitionsRequest{
				Version: 3, Topics: []kmsg.CreatePartitionsRequestTopic{{Topic: "orders", Count: 9}},
			},
			"mortarctl topics delete orders": &kmsg.DeleteTopicsRequest{Version: 5, TopicNames: []string{"orders"}},
		} {
			refusal := secondary.awaitHome(req)
			if text := string(must(json.Marshal(refusal))); !strings.Contains(text, command) ||
				!slices.Contains(errorCodes(reflect.ValueOf(refusal)), api.ErrPolicyViolation) {
				t.Errorf("got %s, want a refusal that names %q", text, command)
			}
		}
		home.expectError(shareJoinRequest("orders"), kerr.InvalidTopicException)
	})
	t.Run("a secondary hides its plain topics, and calls none unknown", func(t *testing.T) {
		must(g.secondary.client().Declare(g.secondary.ctx(), "local", client.DeclareOptions{}))
		for _, name := range []string{"local", "missing"} {
			secondary.expect(produceRequest(name, 0, encode("none", values("a"))), kerr.NotLeaderForPartition)
			secondary.expect(fetchRequest(name, 0), kerr.NotLeaderForPartition)
		}
		if code := secondary.fetchOne([16]byte{9}, 0, noEpoch).ErrorCode; code != api.ErrNotLeaderOrFollower {
			t.Errorf("fetching an unknown id: error %d", code)
		}
		secondary.awaitLeaders("local", kerr.UnknownTopicOrPartition.Message) // the home's word
	})
	t.Run("a topic that begins in the secondary stays invalid", func(t *testing.T) {
		r := g.route.Clone()
		r.Topic, r.ID = "native", 8
		slices.Reverse(r.Shares)
		g.secondary.setRoute(r)
		g.home.setRoute(r)
		for _, c := range []*testConn{home, secondary} {
			c.expect(produceRequest("native", 0, encode("none", values("a"))), kerr.InvalidTopicException)
			c.awaitLeaders("native", kerr.InvalidTopicException.Message)
		}
	})
	t.Run("a transaction reads a spread topic, and can go on after it has tried to write one", func(t *testing.T) {
		p := home.transactor("id", time.Minute)
		p.expect(p.add("orders"))
		p.expect(p.batch("refused"), kerr.InvalidRecord)
		p.expect(inVersion(firstProduceAddingPartitions, p.batch("refused")), kerr.InvalidRecord)
		remote := p.batch("refused")
		remote.Topics[0].Partitions[0].Partition = 2
		secondary.expect(remote, kerr.InvalidRecord)
		if listed := home.describeTransaction("id"); listed.State != "Ongoing" || len(listed.Topics) != 0 {
			t.Errorf("the transaction is %+v, want it open without partitions", listed)
		}
		p.expect(p.end(false))

		offsets := p.stage(1)
		offsets.Topics[0].Partitions[0].Partition = 3
		p.expect(p.addOffsets())
		p.expect(offsets)
		p.expect(p.end(true))
		if got := home.committedIn("billing", 3); got.Offset != 1 {
			t.Errorf("the committed offset is %+v", got)
		}
		producers := describeProducersRequest()
		producers.Topics[0].Partitions = []int32{2}
		secondary.expect(producers)
	})
}

func (c *testConn) committedIn(group string, partition int32) kmsg.OffsetFetchResponseTopicPartition {
	req := offsetFetchRequest(false)
	req.Group, req.Topics[0].Partitions = group, []int32{partition}
	return ask[*kmsg.OffsetFetchResponse](c, req).Topics[0].Partitions[0]
}

func TestHome_EachGroupWorksWhileTheLinkHangs(t *testing.T) {
	g := startTwoGroups(t, Options{}, Options{})
	home := g.home.dial()
	home.create("plain", 1)
	before := home.awaitLeaders("orders", allLed)
	g.hung.Store(true)
	g.secondary.dial().awaitLeaders("orders", "[-1 -1 100000 100000 100000]")
	home.awaitLeaders("orders", "[0 0 -1 -1 -1]")

	// What the secondary knows of the home is stored.
	g.restartSecondary()
	secondary := g.secondary.dial()
	after := secondary.awaitLeaders("orders", "[-1 -1 100000 100000 100000]")
	id, epoch := after.Topics[0].TopicID, after.Topics[0].Partitions[2].LeaderEpoch
	if *after.ClusterID != *before.ClusterID || id != before.Topics[0].TopicID {
		t.Errorf("without the home the response is %+v, and was %+v", after, before)
	}
	secondary.storeIn(2, "a")
	if got := secondary.fetchOne(id, 2, epoch); len(decode(t, got.RecordBatches)) != 1 {
		t.Errorf("fetched %+v", got)
	}
	for _, name := range []string{"plain", "missing"} {
		secondary.expect(metadataRequest(name), kerr.LeaderNotAvailable)
	}
	secondary.expect(&kmsg.FindCoordinatorRequest{Version: 3, CoordinatorKey: "billing"}, kerr.CoordinatorNotAvailable)
	secondary.expect(createRequest("new", 1), kerr.NotController)

	// The secondary has a longer route. It cannot know whether the home has that too, so it names no count.
	g.route.Epoch++
	third := protocol.Share{Group: "g3", ClusterID: [16]byte{3}, Addrs: g.route.Shares[0].Addrs, Partitions: 1}
	g.route.Shares = append(g.route.Shares, third)
	g.secondary.setRoute(g.route)
	secondary.expect(metadataRequest("orders"), kerr.LeaderNotAvailable)
	g.home.setRoute(g.route)
	secondary.expect(metadataRequest("orders"), kerr.LeaderNotAvailable)
	g.hung.Store(false)
	secondary.awaitLeaders("orders", "[0 0 100000 100000 100000 -1]")
	g.awaitDirectory(g.route.ID, 6)
}

// The secondary lets every user do everything here, so only the home's rules can refuse.
func TestHome_AForwardedRequestHasExactlyItsCallersGrants(t *testing.T) {
	lenient := map[string]string{"unknown": grants["root"]}
	for user := range grants {
		lenient[user] = grants["root"]
	}
	log := slog.New(slog.DiscardHandler)
	g := startTwoGroups(t, withUsers(), Options{Access: access.New(access.Options{Logger: log, Rules: rules(lenient)})})
	g.home.dial().logIn("root").create("other", 1)
	operationsOf := metadataRequest("orders")
	operationsOf.IncludeTopicAuthorizedOperations = true
	validateOnly := createRequest("orders-new", 1)
	validateOnly.ValidateOnly = true
	for user := range grants {
		home, secondary := g.home.dial().logIn(user), g.secondary.dial().logIn(user)
		for _, req := range []kmsg.Request{
			&kmsg.MetadataRequest{Version: 12}, operationsOf, validateOnly, retentionRequest("orders"),
			&kmsg.DeleteTopicsRequest{Version: 5, TopicNames: []string{"orders"}},
			&kmsg.DescribeClusterRequest{Version: 1, EndpointType: 1, IncludeClusterAuthorizedOperations: true},
			&kmsg.ElectLeadersRequest{Version: 2},
		} {
			await.Until(t, user+" gets the same from both", func() error {
				if direct, forwarded := home.receiveAfter(req), secondary.receiveAfter(req); !reflect.DeepEqual(direct, forwarded) {
					return fmt.Errorf("%s: forwarded %+v, direct %+v", kmsg.NameForKey(req.Key()), forwarded, direct)
				}
				return nil
			})
		}
	}
	refusal := g.secondary.dial().logIn("consumer").awaitHome(createRequest("orders-new", 1))
	if codes := errorCodes(reflect.ValueOf(refusal)); !slices.Contains(codes, api.ErrTopicAuthorizationFailed) {
		t.Errorf("a consumer that creates a topic gets %v", codes)
	}
	unknown := access.New(access.Options{Logger: log, Rules: rules(lenient)})
	c := &conn{s: g.secondary.kafka}
	c.Session = must(unknown.Login([]byte("unknown"), access.Origin{}))
	m := protocol.KafkaLink{Kind: protocol.KafkaLinkRead, Body: c.encodeEnvelope(new(testConn).frame(operationsOf)[sizePrefixLen:])}
	if _, err := g.home.kafka.ServeLink(g.home.ctx(), controller, m); !errors.Is(err, protocol.CodeRouteConflict) {
		t.Errorf("a caller that the home does not know: got %v", err)
	}
}

func TestHome_AdoptsAPlainTopicWithItsIDAndOffsets(t *testing.T) {
	g := startTwoGroups(t, Options{}, Options{})
	home, native, ctx := g.home.dial(), g.home.client(), g.home.ctx()
	adopt := func(topic string, id uint64) error {
		r := protocol.TopicRoute{
			Topic: topic, ID: id, Epoch: 1, State: protocol.RouteActive, KeyPartitions: 2, Shares: g.route.Shares[:1],
		}
		_, err := kafkahome.Call[[]byte](ctx, directConn{g, 0}, protocol.KafkaLinkAdopt, r.Append(nil))
		return err
	}
	for _, name := range []string{"clicks", "queued", "read"} {
		home.create(name, 2)
	}
	home.create("compacted", 2, cleanupPolicyConfig, "compact")
	home.create("longer", 3)
	must(native.DeclareGroup(ctx, "queued", "workers", client.GroupOptions{Settings: []byte(`{"shared":true}`)}))
	must(native.NewConsumer(ctx, "read", "billing", client.ConsumerOptions{}))
	p := home.transactor("id", time.Minute)
	p.expect(p.add("clicks"))
	for topic, reason := range map[string]string{
		"queued": "share group", "read": "has members", "compacted": "compacted", "longer": "no such topic",
		"missing": "no such topic", "clicks": `transaction "id"`,
	} {
		if err := adopt(topic, 9); err == nil || !strings.Contains(err.Error(), reason) {
			t.Errorf("adopting %s: got %v, want a mention of %q", topic, err, reason)
		}
	}
	p.expect(p.end(false))

	home.store("clicks", encode("none", values("a"), from(5, 0, 0)))
	home.expect(commitRequest("billing", "clicks"))
	before := home.awaitLeaders("clicks", "[0 0]").Topics[0]
	offsets := offsetFetchRequest(false)
	offsets.Topics[0].Topic = "clicks"
	committed := home.receiveAfter(offsets)
	if err := errors.Join(adopt("clicks", 9), adopt("clicks", 10)); err != nil {
		t.Fatal(err)
	}
	r := g.home.View().Registry.Route("clicks").Clone()
	r.Epoch, r.Shares = 2, g.route.Shares
	g.secondary.setRoute(r)
	g.home.setRoute(r)
	g.restart(0, g.home)
	home = g.home.dial()
	if after := home.awaitLeaders("clicks", allLed).Topics[0]; after.TopicID != before.TopicID || r.ID != 9 {
		t.Errorf("the topic id was %x and is %x, with route %d", before.TopicID, after.TopicID, r.ID)
	}
	if offset := home.store("clicks", encode("none", values("a"), from(5, 0, 0))); offset != 0 {
		t.Errorf("a batch that was sent again is stored at offset %d", offset)
	}
	if now := home.receiveAfter(offsets); !reflect.DeepEqual(now, committed) {
		t.Errorf("the offsets were %+v and are %+v", committed, now)
	}
}

// The secondary keeps its cluster id here. tests/ports/kafka restores a real backup.
func TestHome_GroupsAndConsumersGoBackToTheEndOfARestoredSecondary(t *testing.T) {
	g := startTwoGroups(t, Options{}, Options{})
	home, secondary := g.home.dial(), g.secondary.dial()
	before := home.awaitLeaders("orders", allLed).Topics[0]
	oldEpoch := before.Partitions[2].LeaderEpoch
	secondary.storeIn(2, "a", "b")
	secondary.storeIn(3, "a", "b")
	commit := commitRequest("billing", "orders")
	commit.Version, commit.Topics[0].Partitions = 8, []kmsg.OffsetCommitRequestTopicPartition{
		{Partition: 0, Offset: 9, LeaderEpoch: 40}, {Partition: 2, Offset: 9, LeaderEpoch: 40},
		{Partition: 3, Offset: 1, LeaderEpoch: oldEpoch},
	}
	home.expect(commit)

	restore := linkCall[kafkahome.Restore](g, 1, protocol.KafkaLinkRestored, kafkahome.None{})
	rewound := linkCall[kafkahome.Rewound](g, 0, protocol.KafkaLinkRewind, kafkahome.Rewind{Group: "g2", Restore: restore})
	g.cluster.Members[1].Restores++
	g.configure()
	secondary.storeIn(2, "new")
	if again := linkCall[kafkahome.Restore](g, 1, protocol.KafkaLinkRestored, kafkahome.None{}); again.End(7, 0) != 2 {
		t.Errorf("a repeated command finds the ends %+v", again)
	}
	for partition, want := range map[int32][2]int64{0: {9, 40}, 2: {2, 0}, 3: {1, 0}} {
		if got := home.committedIn("billing", partition); [2]int64{got.Offset, int64(got.LeaderEpoch)} != want {
			t.Errorf("partition %d has %+v, want the offset and epoch %v", partition, got, want)
		}
	}
	var epoch int32
	await.True(t, "the epoch has passed any of the original", func() bool {
		epoch = home.awaitLeaders("orders", allLed).Topics[0].Partitions[2].LeaderEpoch
		return epoch > 1<<20
	})
	for asked, want := range map[int32]int64{40: 2, oldEpoch: 2, epoch: 3} {
		resp := ask[*kmsg.OffsetForLeaderEpochResponse](secondary, epochRequest("orders", 2, asked))
		if end := resp.Topics[0].Partitions[0]; end.EndOffset != want || rewound.Offsets != 1 {
			t.Errorf("epoch %d ends at %+v, want %d; %d offsets were moved", asked, end, want, rewound.Offsets)
		}
	}
	if code := secondary.fetchOne(before.TopicID, 2, 40).ErrorCode; code != api.ErrFencedLeaderEpoch {
		t.Errorf("a consumer of the original gets error %d", code)
	}
	for _, b := range batches(t, secondary.fetchOne(before.TopicID, 2, epoch).RecordBatches) {
		if b.PartitionLeaderEpoch != epoch {
			t.Errorf("the batch at %d has the epoch %d, want %d", b.FirstOffset, b.PartitionLeaderEpoch, epoch)
		}
	}
}

func TestHome_AnOffsetWithoutAnEpochIsCheckedAgainstEveryRestore(t *testing.T) {
	g := startTwoGroups(t, Options{}, Options{})
	home, secondary := g.home.dial(), g.secondary.dial()
	secondary.storeIn(2, "a", "b")
	commit := commitRequest("billing", "orders")
	commit.Version, commit.Topics[0].Partitions = 8, []kmsg.OffsetCommitRequestTopicPartition{
		{Partition: 0, Offset: 9, LeaderEpoch: noEpoch}, {Partition: 2, Offset: 9, LeaderEpoch: noEpoch},
	}
	home.expect(commit)
	fetched := home.committedIn("billing", 2) // by a member that restarts before the rewind
	restore := linkCall[kafkahome.Restore](g, 1, protocol.KafkaLinkRestored, kafkahome.None{})
	linkCall[kafkahome.Rewound](g, 0, protocol.KafkaLinkRewind, kafkahome.Rewind{Group: "g2", Restore: restore})
	g.cluster.Members[1].Restores++
	g.configure()
	secondary.storeIn(2, "new")
	expectEnd := func(what string, from kmsg.OffsetFetchResponseTopicPartition, want int64) {
		resp := ask[*kmsg.OffsetForLeaderEpochResponse](secondary, epochRequest("orders", 2, from.LeaderEpoch))
		if end := resp.Topics[0].Partitions[0].EndOffset; end != want {
			t.Errorf("%s has the epoch %d, which ends at %d, want %d", what, from.LeaderEpoch, end, want)
		}
	}
	expectEnd("an offset from before the restore", fetched, 2)
	expectEnd("a rewound offset", home.committedIn("billing", 2), 2)
	home.expect(commit)
	expectEnd("an offset from after the restore", home.committedIn("billing", 2), 3)
	if got := home.committedIn("billing", 0); got.LeaderEpoch != noEpoch {
		t.Errorf("the home's own partition has %+v", got)
	}

	p := home.transactor("id", time.Minute)
	offsets := p.stage(1)
	offsets.Topics[0].Partitions[0].Partition, offsets.Topics[0].Partitions[0].LeaderEpoch = 3, noEpoch
	p.expect(p.addOffsets())
	p.expect(offsets)
	p.expect(p.end(true))
	if got := home.committedIn("billing", 3); got.LeaderEpoch != int32(g.cluster.Members[1].EpochBase()) {
		t.Errorf("a transaction has committed %+v", got)
	}
}

func TestHome_ANodeThatMayLackPartitionsListsNone(t *testing.T) {
	g := startTwoGroups(t, Options{AutoCreate: true}, Options{})
	g.home.dial().create("plain", 2)
	expectNone := func(who, topic string) {
		c := &conn{s: g.home.kafka}
		c.Context, c.Session, c.View = g.home.ctx(), controller, g.home.View()
		req := metadataRequest(topic)
		req.AllowAutoTopicCreation = true
		got := c.metadata(req).(*kmsg.MetadataResponse).Topics[0]
		if got.ErrorCode != api.ErrLeaderNotAvailable || len(got.Partitions) > 0 {
			t.Errorf("%s describes %s as %+v", who, topic, got)
		}
	}
	g.home.follow(-1, false)
	expectNone("a follower that is cut off", "plain")
	expectNone("a follower that is cut off", "orders")

	restored := kafkahome.ID{9}
	g.home.distort.Store(new(func(v *engine.View) { v.ClusterID = restored }))
	for _, topic := range []string{"orders", "plain", "missing"} {
		expectNone("a restored home", topic)
	}
	g.cluster.Members[0].ClusterID = restored
	g.configure()
	expectNone("a restored home that is a member, but has the backup's route", "orders")
	g.home.dial().awaitLeaders("plain", "[0 0]")
	g.awaitDirectory(g.route.ID, 0)
}

func TestHome_ExternalClientsAreToldEveryGroupsExternalAddresses(t *testing.T) {
	g := startTwoGroups(t, outsideAt("home.example"), outsideAt("secondary.example"))
	for _, b := range []*testBroker{g.home, g.secondary} {
		brokers := dialAddr(t, b.kafka.externalPort.listener.Addr()).awaitLeaders("orders", allLed).Brokers
		if len(brokers) != 2 || brokers[0].Host != "home.example" || brokers[1].Host != "secondary.example" {
			t.Errorf("the brokers are %+v", brokers)
		}
	}
}

func dialAddr(t *testing.T, addr net.Addr) *testConn {
	nc := must(net.Dial("tcp", addr.String()))
	t.Cleanup(func() { _ = nc.Close() })
	return &testConn{Conn: nc, t: t}
}
