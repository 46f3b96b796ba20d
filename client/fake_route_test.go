package client

import (
	"fmt"
	"testing"

	"github.com/mortarmq/mortarmq/protocol"
)

// fakeGroups are fake brokers over which the topic "orders" is spread.
type fakeGroups []*fakeShare

// fakeShare is one replica group. Its fields are guarded by the broker's lock.
type fakeShare struct {
	*fakeBroker
	share   Share
	log     *fakeTopic
	route   *Route
	follows map[*fakeConn]bool
	// misbehave, if set, sees each request first.
	misbehave func(c *fakeConn, op protocol.Op, payload []byte) (reply []byte, handled, hangUp bool)
}

// newFakeGroups starts a group for each partition count. The first placed of them have a share.
func newFakeGroups(tb testing.TB, placed int, partitions ...int) fakeGroups {
	var groups fakeGroups
	for i, n := range partitions {
		b := newFakeBroker(tb)
		g := &fakeShare{fakeBroker: b, log: b.addTopic("orders", n), follows: map[*fakeConn]bool{},
			share: Share{Group: fmt.Sprint("g", i), ClusterID: [16]byte{byte(i + 1)}, Addrs: []string{b.addr()}, Partitions: uint16(n)}}
		b.inspect(func() { b.ClusterID = g.share.ClusterID })
		b.hook(g.request)
		groups = append(groups, g)
	}
	r := &Route{Topic: "orders", ID: 7, Epoch: 1, State: protocol.RouteActive}
	for _, g := range groups[:placed] {
		r.Shares = append(r.Shares, g.share)
	}
	r.KeyPartitions = uint16(r.Partitions())
	groups.setRoute(r)
	return groups
}

func (gs fakeGroups) setRoute(r *Route) {
	for _, g := range gs {
		g.inspect(func() { g.route = r })
	}
}

// change gives every group the next epoch of the route.
func (gs fakeGroups) change(edit func(*Route)) {
	var r Route
	gs[0].inspect(func() { r = gs[0].route.Clone() })
	r.Epoch++
	edit(&r)
	gs.setRoute(&r)
}

func (g *fakeShare) request(c *fakeConn, op protocol.Op, payload []byte) (reply []byte, handled, hangUp bool) {
	if g.misbehave != nil {
		if reply, handled, hangUp = g.misbehave(c, op, payload); handled {
			return reply, handled, hangUp
		}
	}
	var (
		connect protocol.Connect
		declare protocol.Declare
		query   protocol.RouteQuery
	)
	switch {
	case op == protocol.OpConnect && connect.Decode(payload) == nil:
		g.follows[c] = connect.Flags&protocol.ConnectFlagRoutes != 0
	case op == protocol.OpRoute && query.Decode(payload) == nil:
		var result protocol.RouteResult
		if g.route != nil && (query.List || query.Topic == g.route.Topic) {
			result.Routes = []Route{*g.route}
		}
		return result.AppendOK(nil), true, false
	case op == protocol.OpDeclare && declare.Decode(payload) == nil && string(declare.Topic) == "orders" && g.route != nil && !g.follows[c]:
		return protocol.AppendErr(nil, protocol.CodeSpreadTopic, op, ""), true, false
	}
	return nil, false, false
}

// down makes the group drop every connection, until the returned function is called.
func (g *fakeShare) down() (up func()) {
	g.inspect(func() {
		g.misbehave = func(*fakeConn, protocol.Op, []byte) ([]byte, bool, bool) { return nil, true, true }
	})
	g.dropConnections()
	return func() { g.inspect(func() { g.misbehave = nil }) }
}

// values returns what the group has stored.
func (g *fakeShare) values() (all []string) {
	for i := range g.log.partitions {
		all = append(all, g.stored(g.log, i)...)
	}
	return all
}

// StartExampleGroups starts the replica groups g0 and g1 with two partitions each of the topic "orders", and returns the address of g0.
func StartExampleGroups() string { return newFakeGroups(exampleTB{}, 2, 2, 2)[0].addr() }
