package coord

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/protocol"
)

func inCluster(id byte) func(*Options) {
	return func(o *Options) { o.ClusterID = func() [16]byte { return [16]byte{id} } }
}

// setRouteFrame gives topic "t" one share, in the group with the given cluster id.
func setRouteFrame(epoch uint64, state protocol.RouteState, cluster byte, settings string) []byte {
	share := protocol.Share{Group: "a", ClusterID: [16]byte{cluster}, Addrs: []string{"h:1"}, Partitions: 2}
	route := protocol.TopicRoute{Topic: "t", ID: 1, Epoch: epoch, State: state, KeyPartitions: 2, Shares: []protocol.Share{share}}
	return (&protocol.SetRoute{Route: route, Settings: []byte(settings)}).AppendFrame(nil)
}

func routeBench(t *testing.T) (*bench, *stubClient) {
	b := newBench(t, inCluster(1))
	b.enableFeatures()
	c := b.client()
	c.follows = true
	return b, c
}

func TestSetRoute_RefusalsLeaveTheConnectionOpenAndStoreNothing(t *testing.T) {
	b := newBench(t, inCluster(1))
	c := b.client()
	b.want("epoch 0", b.do(c, setRouteFrame(0, protocol.RouteActive, 1, "")), "ERR 0x0084")
	b.want("unknown setting", b.do(c, setRouteFrame(1, protocol.RouteActive, 1, `{"colour":1}`)), "ERR 0x000B")
	if c.last != "" || len(b.c.meta.Routes()) != 0 || b.c.meta.LastTopic() != 0 {
		t.Errorf("closed with %q; %d routes, %d topics", c.last, len(b.c.meta.Routes()), b.c.meta.LastTopic())
	}
}

func TestSetRoute_AndAPlainTopicTakeTurnsForAName(t *testing.T) {
	plain, spread := declare("t", 2, 0), setRouteFrame(1, protocol.RouteActive, 1, "")
	elsewhere := setRouteFrame(1, protocol.RouteActive, 2, "")
	for _, c := range []struct {
		first, second []byte
		want          string
	}{{plain, spread, "ERR 0x0083"}, {spread, plain, "ERR 0x0080"}, {elsewhere, plain, "ERR 0x0080"}, {spread, spread, "OK SET_ROUTE"}} {
		b, _ := routeBench(t)
		client := b.client()
		first, second := b.send(client, c.first), b.send(client, c.second)
		if len(client.answers) != 0 || len(b.log.pending) != 1 {
			t.Errorf("before the commit: answers %v, %d proposals", client.answers, len(b.log.pending))
		}
		b.commit()
		b.want("the first", client.answers[first], "OK")
		b.want("the second", client.answers[second], c.want)
		if b.c.catalog.pendingRouteUsage != (metadata.RouteUsage{}) {
			t.Errorf("%+v still count as proposed", b.c.catalog.pendingRouteUsage)
		}
	}
}

func TestSetRoute_DeletingEndsTheShareAndKeepsTheName(t *testing.T) {
	b, c := routeBench(t)
	b.want("create", b.do(c, setRouteFrame(1, protocol.RouteActive, 1, `{"index":true}`)), "OK")
	b.want("settings", b.topicJSON("t"), `{"index":true}`)
	b.want("subscribe", b.do(c, sub("g", 1)), "OK SUB")
	b.d.take()
	b.want("deleting", b.do(c, setRouteFrame(2, protocol.RouteDeleting, 1, "")), "OK")
	if calls := b.d.take(); !strings.Contains(calls, "ended=0x0008") || !slices.Equal(b.store.dropped, []uint16{1}) {
		t.Errorf("delivery heard %q, and the store dropped %v", calls, b.store.dropped)
	}
	if _, exists := b.c.Registry().ByName("t"); exists || !b.c.Registry().Spread("t") {
		t.Error("the registry must have the route and no share")
	}
	b.want("declare", b.do(c, declare("t", 2, 0)), "ERR 0x0008")
	b.want("deleted", b.do(c, setRouteFrame(2, protocol.RouteDeleted, 1, "")), "OK")
	b.want("declare", b.do(b.client(), declare("t", 2, 0)), "OK DECLARE id=2")
}

func TestShare_ARestoredCopyTakesNoPublishesUntilTheRouteNamesIt(t *testing.T) {
	b, c := routeBench(t)
	b.want("create", b.do(c, setRouteFrame(1, protocol.RouteActive, 1, "")), "OK")
	b.start(inCluster(2))
	refusal := func(op protocol.Op) string {
		share, _ := b.c.Registry().ByName("t")
		c.next++
		b.c.RefuseShare(share, c, c.next, op)
		return c.answers[c.next]
	}
	publishes := []protocol.Op{protocol.OpPub, protocol.OpPubBatch, protocol.OpTxPrepare}
	for _, op := range publishes {
		b.want(op.String(), refusal(op), "ERR 0x0083 this replica group was restored")
	}
	if got := refusal(protocol.OpFetch); got != "" {
		t.Errorf("FETCH: %s", got)
	}
	b.want("take over", b.do(c, setRouteFrame(2, protocol.RouteActive, 2, "")), "OK")
	for _, op := range publishes {
		if got := refusal(op); got != "" {
			t.Errorf("%v: %s", op, got)
		}
	}
}

func TestRoutePage_ListsEveryRouteOnce(t *testing.T) {
	var table metadata.RouteTable
	shares := slices.Repeat([]protocol.Share{{Addrs: []string{strings.Repeat("h", 250)}}}, 100)
	for i := range 25 {
		table = append(table, &metadata.Route{TopicRoute: protocol.TopicRoute{Topic: fmt.Sprintf("t%02d", i), Shares: shares}})
	}
	var sizes []int
	for after, more := "", true; more; {
		page := routePage(table.After(after))
		sizes, after, more = append(sizes, len(page.Routes)), page.Routes[len(page.Routes)-1].Topic, page.More
	}
	if want := []int{9, 9, 7}; !slices.Equal(sizes, want) {
		t.Errorf("pages of %v routes, want %v", sizes, want)
	}
}

func TestRoute_ARestoredCopyLeadsNobodyToTheOriginal(t *testing.T) {
	for holder, newHolder := range map[byte]byte{1: 2, 9: 9} { // with and without a share
		b, c := routeBench(t)
		b.want("create", b.do(c, setRouteFrame(1, protocol.RouteActive, holder, "")), "OK")
		check := func(cluster byte, want string) {
			t.Helper()
			for _, topic := range []string{"t", "$dlq.g"} {
				b.want(topic, b.do(c, (&protocol.RouteQuery{Topic: topic}).AppendFrame(nil)), want)
			}
			b.want("list", b.do(c, (&protocol.RouteQuery{List: true}).AppendFrame(nil)), "OK")
			view := b.c.Registry().RouteView([16]byte{cluster})
			if member := want == "OK"; view.Spans("t") != member || (len(view.ReplicaGroups()) > 0) != member {
				t.Errorf("share on cluster %d: cluster %d names the groups %v", holder, cluster, view.ReplicaGroups())
			}
		}
		check(1, "OK")
		b.start(inCluster(2))
		check(2, "ERR 0x0083 this replica group was restored")
		epoch := uint64(1) // without a share, the route stays as it is
		if newHolder != holder {
			epoch++
		}
		b.want("take over", b.do(c, setRouteFrame(epoch, protocol.RouteActive, newHolder, "")), "OK")
		check(2, "OK")
	}
}
