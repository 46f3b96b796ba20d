package kafka

import (
	"bytes"
	"context"
	"encoding/json"
	"log/slog"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

// rackCluster has healthy peers, and counts what is sent to them.
type rackCluster struct {
	peers []Peer
	sent  atomic.Int64
}

func (r *rackCluster) Peers() []Peer { return r.peers }

func (r *rackCluster) Forward(context.Context, int, []byte) ([]byte, error) {
	r.sent.Add(1)
	return nil, ErrDeclined
}

// startInRack starts node 0 of three as the leader, with the topic "t", which has two messages in partition 0.
func startInRack(t *testing.T, rack string) (*testBroker, *testConn) {
	b := startBroker(t, Options{
		Nodes: threeNodes, Rack: rack, Cluster: &rackCluster{peers: []Peer{{1, true, true}, {2, true, true}}},
	})
	c := b.dial()
	c.create("t", 2)
	c.store("t", encode("none", values("a", "b")))
	return b, c
}

// hear gives the broker a report that outlasts the test.
func (b *testBroker) hear(report rackReport) {
	b.t.Helper()
	if !b.kafka.racks.receive(must(json.Marshal(report)), time.Now().Add(time.Hour)) {
		b.t.Fatalf("%+v was refused", report)
	}
}

// follow makes the broker a follower of a node, or of none if that is -1.
func (b *testBroker) follow(leader int, inSync bool) {
	b.distort.Store(new(func(v *engine.View) {
		if inSync {
			v.Follower = v.Engine
		}
		v.Engine, v.Writable, v.Leader = nil, false, leader
	}))
}

func rackFetch(rack, topic string, offsets ...int64) *kmsg.FetchRequest {
	req := fetchRequest(topic, offsets...)
	req.Rack = rack
	return req
}

// fetchOutcome is what a Fetch says of a partition.
type fetchOutcome struct {
	code     int16
	readFrom int32
	messages int
}

func (c *testConn) expectOutcome(what string, req *kmsg.FetchRequest, want fetchOutcome) {
	c.t.Helper()
	p := c.fetch(req)[0]
	if got := (fetchOutcome{p.ErrorCode, p.PreferredReadReplica, len(decode(c.t, p.RecordBatches))}); got != want {
		c.t.Errorf("%s: %+v, want %+v", what, got, want)
	}
}

func TestRack_LeaderRefersOnlyWhatAFollowerCanServe(t *testing.T) {
	b, c := startInRack(t, "a")
	c.create("compacted", 1, "cleanup.policy", "compact")
	b.hear(rackReport{Node: 1, Rack: "b", Serves: true})
	b.hear(rackReport{Node: 2, Rack: "c"})
	served := fetchOutcome{0, -1, 2}
	waiting := rackFetch("b", "t", 2)
	waiting.MaxWaitMillis = int32(time.Hour.Milliseconds())
	for what, step := range map[string]struct {
		req  *kmsg.FetchRequest
		want fetchOutcome
	}{
		"a follower's rack":           {rackFetch("b", "t", 0), fetchOutcome{0, 1, 0}},
		"at the end, without a wait":  {waiting, fetchOutcome{0, 1, 0}},
		"the leader's rack":           {rackFetch("a", "t", 0), served},
		"no rack":                     {rackFetch("", "t", 0), served},
		"an unknown rack":             {rackFetch("z", "t", 0), served},
		"a follower that cannot help": {rackFetch("c", "t", 0), served},
		"past the end":                {rackFetch("b", "t", 3), fetchOutcome{api.ErrOffsetOutOfRange, -1, 0}},
		"a compacted topic":           {rackFetch("b", "compacted", 0), fetchOutcome{0, -1, 0}},
	} {
		b.dial().expectOutcome(what, step.req, step.want)
	}

	c.expectOutcome("the first request", rackFetch("b", "t", 0), fetchOutcome{0, 1, 0})
	c.expectOutcome("a consumer that comes straight back", rackFetch("b", "t", 0), served)

	b.hear(rackReport{Node: 2, Rack: "b", Serves: true})
	parts := b.dial().fetch(rackFetch("b", "t", 0, 0))
	if parts[0].PreferredReadReplica != 1 || parts[1].PreferredReadReplica != 2 || parts[0].HighWatermark != 2 {
		t.Errorf("with two followers in the rack: %+v", parts)
	}
}

func TestRack_PauseDoublesUntilAFollowerDelivers(t *testing.T) {
	var r followerReferrals
	key, now := partitionKey{}, time.Now()
	expectPause := func(from uint64, pause time.Duration) {
		t.Helper()
		r.record(key, from)
		if r.admitReferral(key, from, now) || r.admitReferral(key, from+1, now.Add(pause-1)) ||
			!r.admitReferral(key, from, now.Add(pause)) {
			t.Fatalf("the pause is %v, want %v", r.byPartition[key].backoff, pause)
		}
		now = now.Add(pause)
	}
	for _, seconds := range []time.Duration{1, 2, 4, 8, 16, 30, 30} {
		expectPause(5, seconds*time.Second)
	}
	r.record(key, 5)
	if !r.admitReferral(key, 9, now) {
		t.Fatal("a consumer that has read from the follower must stay with the leader")
	}
	expectPause(9, time.Second)
}

func TestRack_ReportsExpireAndNeedAHealthyPeer(t *testing.T) {
	var expedited []int
	r := newRackDirectory(&Options{
		Rack: "a", Cluster: &rackCluster{peers: []Peer{{1, true, true}, {2, true, false}}},
		ExpediteCommits: func(follower int, _ time.Duration) { expedited = append(expedited, follower) },
	})
	now := time.Now()
	for text, valid := range map[string]bool{
		`{"node":1,"rack":"b","serves":true,"consumers":true,"later":1}`: true,
		`{"node":2,"rack":"b","serves":true}`:                            true,
		`{"node":0,"rack":"b"}`:                                          false,
		`{"node":7,"rack":"b"}`:                                          false,
		`{"node":1}`:                                                     false,
		`{"node":1,`:                                                     false,
	} {
		if r.receive([]byte(text), now) != valid {
			t.Errorf("%s: valid is not %t", text, valid)
		}
	}
	if nodes := r.followersIn("b", now); !slices.Equal(nodes, []int32{1}) || !slices.Equal(expedited, []int{1}) {
		t.Errorf("followers %v, commits expedited for %v", nodes, expedited)
	}
	stale := now.Add(rackReportLifetime)
	if r.followersIn("b", stale) != nil || *r.rackOf(1, stale) != "b" || r.rackOf(1, now.Add(rackLifetime)) != nil {
		t.Error("a report does not expire in two steps")
	}
}

func TestRack_FollowerNeverMakesAConsumerGiveUpItsPosition(t *testing.T) {
	b, c := startInRack(t, "a")
	c.create("trimmed", 1)
	c.store("trimmed", encode("none", values("a", "b")))
	c.codes(&kmsg.DeleteRecordsRequest{Topics: []kmsg.DeleteRecordsRequestTopic{{
		Topic: "trimmed", Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Offset: 2}},
	}}})
	c.expectOutcome("the leader", rackFetch("a", "trimmed", 0), fetchOutcome{api.ErrOffsetOutOfRange, -1, 0})
	edited := func(edit func(*kmsg.FetchRequest, *kmsg.FetchRequestTopicPartition)) *kmsg.FetchRequest {
		req := rackFetch("a", "t", 0)
		edit(req, &req.Topics[0].Partitions[0])
		return req
	}
	type (
		request   = kmsg.FetchRequest
		partition = kmsg.FetchRequestTopicPartition
	)

	b.follow(2, true)
	c.expectOutcome("in range", rackFetch("a", "t", 0), fetchOutcome{0, -1, 2})
	c.expectOutcome("at the end", rackFetch("a", "t", 2), fetchOutcome{0, -1, 0})
	toLeader := fetchOutcome{0, 2, 0}
	for what, req := range map[string]*kmsg.FetchRequest{
		"past the end":           rackFetch("a", "t", 3),
		"before the start":       rackFetch("a", "trimmed", 0),
		"a negative offset":      rackFetch("a", "t", -5),
		"an unknown topic":       rackFetch("a", "u", 0),
		"an unknown topic id":    edited(func(r *request, _ *partition) { r.Version, r.Topics[0].TopicID[0] = 13, 1 }),
		"an unknown partition":   edited(func(_ *request, p *partition) { p.Partition = 2 }),
		"a later leader":         edited(func(_ *request, p *partition) { p.CurrentLeaderEpoch = 1000 }),
		"a later leader's batch": edited(func(_ *request, p *partition) { p.LastFetchedEpoch = 1000 }),
	} {
		c.expectOutcome(what, req, toLeader)
	}
	c.expectOutcome("another rack", rackFetch("b", "t", 0), fetchOutcome{api.ErrNotLeaderOrFollower, 2, 0})
	c.expectOutcome("in range again", rackFetch("a", "t", 0), fetchOutcome{0, -1, 2})
	if _, code := c.produce("t", encode("none", values("c"))); code != api.ErrNotLeaderOrFollower {
		t.Errorf("a Produce after a Fetch: error %d", code)
	}

	// A request that waits ends when the follower falls behind.
	waiting := rackFetch("a", "t", 2)
	waiting.MaxWaitMillis = int32(time.Hour.Milliseconds())
	await.True(t, "the follower has no consumers", func() bool { return !b.kafka.racks.hasConsumers() })
	c.send(waiting)
	await.True(t, "the request waits", b.kafka.racks.hasConsumers)
	b.follow(2, false)
	c.receive(waiting)
	c.expectOutcome("out of sync", rackFetch("a", "t", 0), toLeader)

	await.True(t, "the leader is remembered", func() bool { return b.kafka.racks.lastLeader.Load() == 2 })
	b.follow(-1, true)
	c.expectOutcome("cut off", rackFetch("a", "t", 0), fetchOutcome{api.ErrNotLeaderOrFollower, 2, 0})
	b.distort.Store(new(func(v *engine.View) { *v = engine.View{Refilling: true, Leader: 2} }))
	c.expectOutcome("under repair", rackFetch("a", "t", 0), toLeader)
}

// Racks change nothing unless both sides have one, and a node without one sends no reports.
func TestRack_WithoutRacksResponsesAreUnchanged(t *testing.T) {
	b, c := startInRack(t, "")
	o := b.kafka.opts
	o.Addr, o.Rack, o.Logger = "127.0.0.1:0", "a", slog.New(slog.DiscardHandler)
	o.Cluster = &rackCluster{peers: o.Cluster.Peers()}
	withRack := &testBroker{t: t, kafka: must(Listen(o))}
	t.Cleanup(func() { _ = withRack.kafka.Shutdown(context.Background()) })
	withRack.hear(rackReport{Node: 1, Rack: "b", Serves: true})
	other := withRack.dial()

	const notLeader = api.ErrNotLeaderOrFollower
	for _, role := range []struct {
		leads    bool
		outcomes map[int64]fetchOutcome // by offset
	}{
		{true, map[int64]fetchOutcome{0: {0, -1, 2}, 2: {0, -1, 0}, 3: {api.ErrOffsetOutOfRange, -1, 0}}},
		{false, map[int64]fetchOutcome{0: {notLeader, -1, 0}, 3: {notLeader, -1, 0}}},
	} {
		if !role.leads {
			b.follow(2, true)
		}
		for offset, want := range role.outcomes {
			c.expectOutcome("no racks", rackFetch("", "t", offset), want)
			response := func(c *testConn, rack string) []byte {
				return ask[*kmsg.FetchResponse](c, rackFetch(rack, "t", offset)).AppendTo(nil)
			}
			plain := response(c, "")
			if !bytes.Equal(response(c, "b"), plain) || !bytes.Equal(response(other, ""), plain) {
				t.Errorf("offset %d, leading %t: a rack on one side changes the response", offset, role.leads)
			}
		}
		if role.leads {
			expectRacks(t, c, "-", "-", "-")
			expectRacks(t, other, "a", "b", "-")
		}
	}
	await.True(t, "the node with a rack reports", func() bool { return o.Cluster.(*rackCluster).sent.Load() > 0 })
	if n := b.opts.Cluster.(*rackCluster).sent.Load(); n != 0 {
		t.Errorf("a node without a rack has sent %d reports", n)
	}
}

// expectRacks checks the brokers of Metadata and DescribeCluster. "-" stands for null.
func expectRacks(t *testing.T, c *testConn, want ...string) {
	t.Helper()
	var racks []*string
	for _, b := range ask[*kmsg.MetadataResponse](c, metadataRequest("t")).Brokers {
		racks = append(racks, b.Rack)
	}
	for _, b := range ask[*kmsg.DescribeClusterResponse](c, &kmsg.DescribeClusterRequest{}).Brokers {
		racks = append(racks, b.Rack)
	}
	if !slices.EqualFunc(racks, slices.Concat(want, want), func(got *string, want string) bool {
		return (got == nil && want == "-") || (got != nil && *got == want)
	}) {
		t.Errorf("the racks are %s, want %v twice", must(json.Marshal(racks)), want)
	}
}

func TestRack_AFollowerThatStopsSendsItsConsumersToTheLeader(t *testing.T) {
	b, c := startInRack(t, "a")
	b.follow(2, true)
	c.expectOutcome("before", rackFetch("a", "t", 0), fetchOutcome{0, -1, 2})
	b.kafka.racks.drain(b.ctx())
	c.expectOutcome("while it drains", rackFetch("a", "t", 0), fetchOutcome{0, 2, 0})
}
