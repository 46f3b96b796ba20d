package routes

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
)

const topic = "orders"

// namedRequest is a request that touches the topic.
type namedRequest struct {
	name   string
	v1     bool // version 1 has it
	byName bool
	request
}

// everyRequest returns all requests that name the topic, or its share by id, in an order in which they succeed.
func everyRequest(id uint16) []namedRequest {
	declare := func(name string, flags uint16) namedRequest {
		return namedRequest{name, true, true, &protocol.Declare{
			Topic: []byte(topic), Flags: flags, Settings: []byte("{}"), Group: []byte("g"), Reset: protocol.Reset{Partition: protocol.AnyPartition},
		}}
	}
	var b batch.Builder
	b.Add(&batch.Message{Value: []byte("v")})
	one := b.Finish(nil, batch.None)
	const group, update = protocol.DeclareFlagGroup, protocol.DeclareFlagUpdate | protocol.DeclareFlagSettings
	wide := uint32(id)
	return []namedRequest{
		declare("declare", 0), declare("look up", protocol.DeclareFlagLookup), declare("update", update),
		declare("describe", protocol.DeclareFlagLookup|protocol.DeclareFlagDescribe),
		declare("locate", protocol.DeclareFlagLocate), declare("incarnation", protocol.DeclareFlagIncarnation), declare("purge", protocol.DeclareFlagPurge),
		declare("create a group", group), declare("look a group up", group|protocol.DeclareFlagLookup), declare("update a group", group|update),
		declare("reset a group", group|protocol.DeclareFlagReset), declare("delete a group", group|protocol.DeclareFlagDelete),
		{"publish", true, false, &protocol.Pub{TopicID: id, Value: []byte("v")}},
		{"publish a large message", true, false, &protocol.Pub{TopicID: id, Value: make([]byte, 300<<10)}},
		{"publish a batch", false, false, &protocol.PubBatch{TopicID: wide, Batch: one}},
		{"fetch", false, false, &protocol.Fetch{TopicID: wide, MaxBytes: 1024}},
		{"fetch without an incarnation", false, false, &protocol.Fetch{TopicID: wide, Incarnation: protocol.UnknownIncarnation, MaxBytes: 1024}},
		{"find", false, false, &protocol.Query{TopicID: wide, Term: []byte("k")}},
		{"trace", false, false, &protocol.Trace{TopicID: wide, Sequence: 1}},
		{"prepare", false, false, &protocol.TxPrepare{TopicID: wide, Group: []byte("p"), Batch: one,
			Schedule: protocol.TxSchedule{CheckAfterMs: 60_000, CheckIntervalMs: 60_000, MaxChecks: 1, TimeoutMs: 600_000}}},
		{"end an unknown transaction", false, false, &protocol.TxEnd{TopicID: wide, Group: []byte("p"), ID: protocol.TxID{1}, Decision: protocol.TxCommit}},
		{"list transactions", false, false, &protocol.TxList{TopicID: wide}},
		{"answer checks", false, false, &protocol.TxListen{TopicID: wide, Group: []byte("p")}},
		{"subscribe", true, false, &protocol.Sub{TopicID: id, Group: []byte("g"), Partition: protocol.AnyPartition}},
	}
}

func TestShare_OnlyAConnectionThatFollowsAnActiveRouteReachesIt(t *testing.T) {
	t.Parallel()
	ctx, groups := startGroups(t, 3, 1)
	route := protocol.TopicRoute{
		Topic: topic, ID: 7, Epoch: 1, State: protocol.RoutePlacing, KeyPartitions: 5, Shares: []protocol.Share{groups[0].Share(2), groups[1].Share(3)},
	}
	holder, bystander := groups[1].Addr(), groups[2].Addr()
	v1, v2, following := connect(t, harness.Dial, holder), connect(t, harness.DialV2, holder), connect(t, harness.DialRoutes, holder)
	elsewhere := []*harness.Conn{connect(t, harness.Dial, bystander), connect(t, harness.DialRoutes, bystander)}
	const guessedID = 1

	for _, state := range []protocol.RouteState{protocol.RoutePlacing, protocol.RouteActive} {
		route.Epoch, route.State = route.Epoch+1, state
		harness.Check(t, groups.SetRoute(ctx, route, nil))
		for _, r := range everyRequest(guessedID) {
			what := fmt.Sprintf("%s while %v", r.name, state)
			_, err := ask(v2, r)
			wantCode(t, what, err, protocol.CodeSpreadTopic)
			if r.v1 {
				_, err = ask(v1, r)
				wantCode(t, what+" with version 1", err, protocol.CodeSpreadTopic)
			}
			for _, c := range elsewhere {
				if r.byName {
					_, err = ask(c, r)
					wantCode(t, what+" in a group without a share", err, protocol.CodeSpreadTopic)
				}
			}
			if _, err = ask(following, r); state == protocol.RoutePlacing {
				wantCode(t, what, err, protocol.CodeRouteNotActive)
			} else if err != nil && !errors.Is(err, protocol.CodeTxUnknown) {
				t.Errorf("%s: %v", what, err)
			}
		}
	}

	for _, c := range []*harness.Conn{v1, following} {
		_, err := ask(c, &protocol.Declare{Topic: []byte(topic), Flags: protocol.DeclareFlagDelete})
		wantCode(t, "delete", err, protocol.CodeSpreadTopic)
		if !strings.Contains(fmt.Sprint(err), "mortarctl") {
			t.Errorf("the error does not say how to delete the topic: %v", err)
		}
		plain, err := c.Declare("plain", 1)
		harness.Check(t, err)
		_, err = c.Publish(&protocol.Pub{TopicID: plain.TopicID})
		harness.Check(t, err)
	}

	// Only the three accepted publishes were stored.
	result, err := following.Publish(&protocol.Pub{TopicID: guessedID})
	harness.Check(t, err)
	if result.Sequence != 4 {
		t.Errorf("the share's next sequence is %d, want 4", result.Sequence)
	}
	want := stat.Spread{State: "active", Epoch: 3, ReplicaGroup: "g1", ReplicaGroups: 2, FirstPartition: 2, Partitions: 5}
	if topics := adminTopics(t, groups[1].Broker); len(topics) != 2 || topics[0].Spread == nil || *topics[0].Spread != want || topics[1].Spread != nil {
		t.Errorf("the admin port lists %+v", topics)
	}
	await.True(t, "the change is in the audit log", func() bool {
		log := groups[1].Broker.Log()
		return strings.Contains(log, "route.set") && strings.Contains(log, "epoch=3 state=active shares=g0:2@")
	})
}

func adminTopics(t *testing.T, d *harness.Daemon) (topics []stat.Topic) {
	t.Helper()
	harness.Check(t, d.FetchJSON("/topics", &topics))
	return topics
}

func TestRoute_SurvivesACrashAndItsDeletionFreesTheName(t *testing.T) {
	t.Parallel()
	ctx, groups := startGroups(t, 2, 1)
	route, err := groups.Spread(ctx, topic, 2)
	harness.Check(t, err)
	route, err = groups.Grow(ctx, route, 1)
	harness.Check(t, err)
	publish := func() (sequence uint64) {
		harness.Check(t, groups[1].Do(ctx, func(c *harness.Conn) error {
			share, err := c.Declare(topic, 1)
			if err != nil {
				return err
			}
			result, err := c.Publish(&protocol.Pub{TopicID: share.TopicID})
			sequence = result.Sequence
			return err
		}))
		return sequence
	}
	crash := func() *harness.Conn {
		groups[1].Kill()
		harness.Check(t, groups[1].Restart(ctx))
		return connect(t, harness.DialV2, groups[1].Addr())
	}
	publish()

	c := crash()
	got, err := askRoutes(c, protocol.RouteQuery{Topic: topic})
	harness.Check(t, err)
	if len(got.Routes) != 1 || !got.Routes[0].Equal(&route) {
		t.Errorf("after the crash the route is %+v, want %+v", got, route)
	}
	got, err = askRoutes(c, protocol.RouteQuery{Topic: protocol.DLQPrefix + "billing"})
	harness.Check(t, err)
	if len(got.Routes) != 0 || len(got.Groups) != 2 || got.Groups[1].ClusterID != groups[1].ClusterID {
		t.Errorf("dead letters are said to be in %+v", got)
	}
	_, err = c.Declare(topic, 0)
	wantCode(t, "declare after the crash", err, protocol.CodeSpreadTopic)
	if sequence := publish(); sequence != 2 {
		t.Errorf("after the crash the share continues with %d, want 2", sequence)
	}

	harness.Check(t, groups.Delete(ctx, route))
	c = crash()
	wantCode(t, "a deposed controller's route", groups[1].SetRoute(ctx, route, nil), protocol.CodeStaleRoute)
	if plain, err := c.Declare(topic, 1); err != nil || plain.Existed {
		t.Errorf("a plain topic of the freed name: %+v, %v", plain, err)
	}
	if sequence := publish(); sequence != 1 {
		t.Errorf("the new topic starts with %d, want 1", sequence)
	}
	_, err = groups.Spread(ctx, topic, 1, 1)
	wantCode(t, "a route for the plain topic's name", err, protocol.CodeRouteConflict)
}

func TestRoute_ReachesEveryNodeOfACluster(t *testing.T) {
	t.Parallel()
	ctx, groups := startGroups(t, 1, 3)
	cluster := groups[0].Cluster
	everyNodeLists := func(want ...protocol.TopicRoute) {
		t.Helper()
		for _, addr := range groups[0].Addrs {
			for {
				var got protocol.RouteResult
				c, err := harness.DialV2(addr, "")
				if err == nil {
					got, err = askRoutes(c, protocol.RouteQuery{List: true})
					c.Close()
				}
				if err == nil && slices.EqualFunc(got.Routes, want, func(a, b protocol.TopicRoute) bool { return a.Equal(&b) }) {
					break
				}
				select {
				case <-ctx.Done():
					t.Fatalf("%s lists %+v, %v; want %+v", addr, got, err, want)
				case <-time.After(20 * time.Millisecond):
				}
			}
		}
	}
	deleted, err := groups.Spread(ctx, "deleted", 1)
	harness.Check(t, err)
	everyNodeLists(deleted)

	// The leader misses a creation and a deletion, and has to catch up.
	leader, err := cluster.Leader(ctx)
	harness.Check(t, err)
	cluster.Node(leader).Kill()
	kept, err := groups.Spread(ctx, topic, 2)
	harness.Check(t, err)
	harness.Check(t, groups.Delete(ctx, deleted))
	harness.Check(t, cluster.Launch(leader))
	everyNodeLists(kept)

	// An empty replacement gets the routes with a snapshot.
	harness.Check(t, cluster.AwaitHealthy(ctx))
	cluster.Node(leader).Kill()
	harness.Check(t, os.RemoveAll(cluster.DataDir(leader)))
	harness.Check(t, cluster.Launch(leader))
	everyNodeLists(kept)
	harness.Check(t, cluster.Crashed())
}
