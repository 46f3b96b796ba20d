package client

import (
	"errors"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/protocol"
)

func TestRoute_RetiredAddressesAreForgotten(t *testing.T) {
	t.Parallel()
	for _, restored := range []bool{false, true} {
		groups, ctx := newFakeGroups(t, 2, 1, 1, 1), testContext(t)
		c, old, next := dialFake(t, groups[0].fakeBroker), groups[1].share, groups[2].share
		if _, err := c.Route(ctx, "orders"); err != nil {
			t.Fatal(err)
		}
		inner, _ := c.ShareClient(old)
		inner.link.Nodes.SetPresumedLeader(old.Addrs[0])
		groups.change(func(r *Route) {
			r.Shares[1].Addrs = next.Addrs
			if restored {
				r.Shares[1].ClusterID = next.ClusterID
			}
		})
		if _, err := c.Route(ctx, "orders"); err != nil {
			t.Fatal(err)
		}
		_, _ = c.ShareClient(old) // as the cached route of another topic does
		got := inner.link.Nodes.KnownAddrs()
		if !slices.Equal(got, next.Addrs) {
			t.Errorf("restored %v: the client tries %v, want %v", restored, got, next.Addrs)
		}
	}
}

func TestRoute_FromARestoredCopyNeedsAnotherKnownGroup(t *testing.T) {
	t.Parallel()
	groups, ctx := newFakeGroups(t, 2, 1, 1), testContext(t)
	earlier := dialFake(t, groups[0].fakeBroker)
	if _, err := earlier.Route(ctx, "orders"); err != nil {
		t.Fatal(err)
	}
	groups[0].inspect(func() {
		groups[0].misbehave = func(_ *fakeConn, op protocol.Op, payload []byte) ([]byte, bool, bool) {
			var q protocol.RouteQuery
			return protocol.AppendErr(nil, protocol.CodeRouteConflict, op, ""), op == protocol.OpRoute && q.Decode(payload) == nil && !q.List, false
		}
	})
	if _, err := earlier.Route(ctx, "orders"); err != nil {
		t.Errorf("a client that knows another group: %v", err)
	}
	c := dialFake(t, groups[0].fakeBroker)
	_, listErr := c.Routes(ctx)
	_, err := c.NewProducer(ctx, "orders", ProducerOptions{})
	if !errors.Is(listErr, protocol.CodeRouteConflict) || !errors.Is(err, protocol.CodeRouteConflict) || len(c.replicaGroupClients.all()) > 0 {
		t.Errorf("got %v and %v, and %d groups are known", listErr, err, len(c.replicaGroupClients.all()))
	}
}
