package metadata

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/protocol"
)

// route returns a route of topic "t" with a share of two partitions for each letter of groups. A group's cluster id is its letter; upper
// case stands for the same group after a restore.
func route(epoch uint64, state protocol.RouteState, groups string) protocol.TopicRoute {
	r := protocol.TopicRoute{Topic: "t", ID: 1, Epoch: epoch, State: state, KeyPartitions: 2}
	for _, g := range groups {
		r.Shares = append(r.Shares, protocol.Share{Group: strings.ToLower(string(g)), ClusterID: [16]byte{byte(g)}, Addrs: []string{"h:1"}, Partitions: 2})
	}
	return r
}

func tryApply(s *State, m Mutation) error { return s.Apply(s.MutationID()+1, 1, m) }

func stateWithRoutes(t testing.TB, routes ...protocol.TopicRoute) *State {
	t.Helper()
	s := NewState()
	if err := tryApply(s, &FeatureLevel{Level: 2}); err != nil {
		t.Fatal(err)
	}
	for _, r := range routes {
		if err := setRoute(s, r, 'a'); err != nil {
			t.Fatal(err)
		}
	}
	return s
}

// setRoute does what the coordinator of a replica group does, and passes the mutation through its encoding.
func setRoute(s *State, r protocol.TopicRoute, cluster byte) error {
	next, err := s.PlanRoute(&r, [16]byte{cluster})
	if next == nil {
		return err
	}
	if _, err := s.CheckRouteRoom(next, RouteUsage{}); err != nil {
		return err
	}
	m := &RouteChanged{Route: *next}
	if t := s.TopicByName(r.Topic); t == nil && next.Local != NoShare {
		m.Share = &TopicCreated{Topic: s.LastTopic() + 1, Partitions: next.localPartitionCount(), Name: r.Topic}
	} else if t != nil && next.Local == NoShare {
		m.Share = &TopicDeleted{Topic: t.ID}
	}
	decoded, err := DecodeMutation(AppendMutation(nil, m))
	if err != nil {
		return err
	}
	return tryApply(s, decoded)
}

const placing, active, deleting, deleted = protocol.RoutePlacing, protocol.RouteActive, protocol.RouteDeleting, protocol.RouteDeleted

func TestRoutes_Transitions(t *testing.T) {
	with := func(r protocol.TopicRoute, change func(*protocol.TopicRoute)) protocol.TopicRoute {
		change(&r)
		return r
	}
	otherID := func(r *protocol.TopicRoute) { r.ID++ }
	type history = []protocol.TopicRoute
	holder, bystander := history{route(5, active, "ab")}, history{route(5, active, "b")}
	gone := history{route(5, active, "ab"), route(6, deleting, "ab"), route(6, deleted, "ab")}
	const stale, conflict = protocol.CodeStaleRoute, protocol.CodeRouteConflict
	for _, c := range []struct {
		name    string
		before  history // applied as group a
		next    protocol.TopicRoute
		cluster byte
		want    any // an error code, or the resulting state
	}{
		{"place", nil, route(1, placing, "ba"), 'a', "epoch 1, share 1 in topic 1"},
		{"activate", history{route(1, placing, "a")}, route(4, active, "a"), 'a', "epoch 4, share 0 in topic 1"},
		{"repeat", holder, route(5, active, "ab"), 'a', "epoch 5, share 0 in topic 1"},
		{"append another group", holder, route(6, active, "abc"), 'a', "epoch 6, share 0 in topic 1"},
		{"append this group", bystander, route(6, active, "ba"), 'a', "epoch 6, share 1 in topic 1"},
		{"new addresses", holder, with(route(6, active, "ab"), func(r *protocol.TopicRoute) { r.Shares[0].Addrs[0] = "i:2" }), 'a', "epoch 6, share 0 in topic 1"},
		{"another group was restored", holder, route(6, active, "aB"), 'a', "epoch 6, share 0 in topic 1"},
		{"a restored copy keeps its share", holder, route(6, active, "abc"), 'A', "epoch 6, share 0 in topic 1"},
		{"a restored copy takes over", holder, route(6, active, "Ab"), 'A', "epoch 6, share 0 in topic 1"},
		{"begin to delete", holder, route(6, deleting, "ab"), 'a', "epoch 6, no share"},
		{"first seen while deleting", nil, route(6, deleting, "ab"), 'a', "epoch 6, no share"},
		{"repeat a deletion", gone, route(6, deleted, "ab"), 'a', "no route"},
		{"delete an earlier topic", holder, with(route(9, deleted, "ab"), otherID), 'a', "epoch 5, share 0 in topic 1"},
		{"recreate", gone, with(route(1, active, "a"), otherID), 'a', "epoch 1, share 0 in topic 2"},
		{"return after being forgotten", history{bystander[0], route(5, deleted, "b")}, bystander[0], 'a', "epoch 5, no share"},

		{"older epoch", holder, route(4, active, "ab"), 'a', stale},
		{"earlier state", holder, route(6, placing, "ab"), 'a', stale},
		{"another id", holder, with(route(6, active, "ab"), otherID), 'a', stale},
		{"resurrect", gone, route(7, active, "ab"), 'a', stale},
		{"same epoch", holder, route(5, active, "abc"), 'a', conflict},
		{"drop a share", holder, route(6, active, "a"), 'a', conflict},
		{"reorder", holder, route(6, active, "ba"), 'a', conflict},
		{"resize", holder, with(route(6, active, "ab"), func(r *protocol.TopicRoute) { r.Shares[1].Partitions++ }), 'a', conflict},
		{"change the modulus", holder, with(route(6, active, "ab"), func(r *protocol.TopicRoute) { r.KeyPartitions = 4 }), 'a', conflict},
		{"give the share away", holder, route(6, active, "Ab"), 'a', conflict},
		{"take over without the data", bystander, route(6, active, "B"), 'B', conflict},
		{"a second share for a restored copy", holder, route(6, active, "abc"), 'c', conflict},
		{"remove with a share", holder, route(6, deleted, "ab"), 'a', conflict},
	} {
		// Every case starts from a snapshot and ends with one, so they must hold all that the rules depend on.
		s := reloaded(t, stateWithRoutes(t, c.before...))
		before := s.AppendSnapshot(nil)
		err := setRoute(s, c.next, c.cluster)
		if code, refused := c.want.(protocol.ErrorCode); refused {
			if !errors.Is(err, code) || !bytes.Equal(before, s.AppendSnapshot(nil)) {
				t.Errorf("%s: got %v, want %s and no change", c.name, err, code.Name())
			}
		} else if got := describeRoute(reloaded(t, s)); err != nil || got != c.want {
			t.Errorf("%s: got %q, %v; want %q", c.name, got, err, c.want)
		}
	}
}

func reloaded(t *testing.T, s *State) *State {
	t.Helper()
	again, err := DecodeSnapshot(s.AppendSnapshot(nil))
	if err != nil {
		t.Fatal(err)
	}
	if again.routes.encodedBytes != s.routes.encodedBytes {
		t.Errorf("the routes count as %d bytes, and %d after a snapshot", s.routes.encodedBytes, again.routes.encodedBytes)
	}
	return again
}

func describeRoute(s *State) string {
	switch r, t := s.Routes().Find("t"), s.TopicByName("t"); {
	case r == nil:
		return "no route"
	case t == nil:
		return fmt.Sprintf("epoch %d, no share", r.Epoch)
	default:
		return fmt.Sprintf("epoch %d, share %d in topic %d", r.Epoch, r.Local, t.ID)
	}
}

func TestRoutes_ALogThatSeparatesAShareFromItsRouteIsInvalid(t *testing.T) {
	for name, c := range map[string]struct {
		groups string
		m      Mutation
	}{
		"delete the share":          {"a", &TopicDeleted{Topic: 1}},
		"create a plain topic":      {"b", &TopicCreated{Topic: 1, Partitions: 1, Name: "t"}},
		"leave the share behind":    {"a", &RouteChanged{Route: Route{route(2, deleting, "a"), NoShare}}},
		"name a share but add none": {"b", &RouteChanged{Route: Route{route(2, active, "ba"), 1}}},
		"create another topic":      {"b", &RouteChanged{Route: Route{route(2, active, "ba"), 1}, Share: &TopicCreated{Topic: 1, Partitions: 2, Name: "u"}}},
	} {
		if err := tryApply(stateWithRoutes(t, route(1, active, c.groups)), c.m); !errors.Is(err, ErrInvalid) {
			t.Errorf("%s: %v", name, err)
		}
	}
	if err := setRoute(NewState(), route(1, active, "a"), 'a'); !errors.Is(err, ErrInvalid) {
		t.Errorf("a route at feature level 1: %v", err)
	}
}

func TestRoutes_AreBounded(t *testing.T) {
	s := stateWithRoutes(t)
	set := func(i int, epoch uint64, state protocol.RouteState) error {
		r := route(epoch, state, "b")
		r.Topic, r.ID = fmt.Sprint("t", i), uint64(i+1)
		return setRoute(s, r, 'a')
	}
	if _, err := s.CheckRouteRoom(&Route{TopicRoute: route(1, active, "b")}, RouteUsage{Bytes: MaxRouteBytes}); !errors.Is(err, protocol.CodeInvalidRoute) {
		t.Errorf("a route beyond the size limit: %v", err)
	}
	for i := range MaxRoutes + 1 {
		if err := set(i, 1, active); errors.Is(err, protocol.CodeInvalidRoute) != (i == MaxRoutes) {
			t.Fatalf("route %d: %v", i, err)
		}
	}
	for i := range maxDeletedRouteIDs + 1 {
		if err := errors.Join(set(i, 2, deleting), set(i, 2, deleted)); err != nil {
			t.Fatal(err)
		}
	}
	if forgotten, remembered := set(0, 1, active), set(1, 1, active); forgotten != nil || !errors.Is(remembered, protocol.CodeStaleRoute) {
		t.Errorf("the oldest deleted id: %v; the next: %v", forgotten, remembered)
	}
}

// FuzzRouteState checks that whatever snapshot and mutation are accepted leave a state whose snapshot can be read.
func FuzzRouteState(f *testing.F) {
	for _, groups := range []string{"a", "b"} {
		snapshot := stateWithRoutes(f, route(1, active, groups)).AppendSnapshot(nil)
		f.Add(snapshot, AppendMutation(nil, &RouteChanged{Route: Route{route(2, deleting, groups), NoShare}, Share: &TopicDeleted{Topic: 1}}))
		f.Add(snapshot, AppendMutation(nil, &RouteChanged{Route: Route{route(2, active, "ba"), 1}, Share: &TopicCreated{Topic: 1, Partitions: 2, Name: "t"}}))
	}
	f.Fuzz(func(t *testing.T, snapshot, mutation []byte) {
		s, err := DecodeSnapshot(snapshot)
		if err != nil {
			return
		}
		if again := s.AppendSnapshot(nil); !bytes.Equal(again, snapshot) {
			t.Fatalf("snapshot %x encodes again as %x", snapshot, again)
		}
		m, err := DecodeMutation(mutation)
		if err != nil || m.Type() != TypeRouteChanged {
			return
		}
		if again := AppendMutation(nil, m); !bytes.Equal(again, mutation) {
			t.Fatalf("mutation %x encodes again as %x", mutation, again)
		}
		if err := s.Apply(s.MutationID()+1, s.Epoch(), m); err != nil && !bytes.Equal(s.AppendSnapshot(nil), snapshot) {
			t.Fatalf("a refused mutation changed the state: %v", err)
		}
		reloaded(t, s)
	})
}

func TestRouteOwner_SurvivesTheLogAndASnapshot(t *testing.T) {
	s, owner := stateWithRoutes(t), RouteOwner{1, 15: 2}
	m, err := DecodeMutation(AppendMutation(nil, &RouteChanged{Route: Route{route(1, active, "b"), NoShare}, Owner: owner}))
	if err == nil {
		err = s.Apply(s.MutationID()+1, s.Epoch(), m)
	}
	if err == nil {
		s, err = DecodeSnapshot(s.AppendSnapshot(nil))
	}
	if err != nil {
		t.Fatal(err)
	}
	if got := s.RouteOwner(); got != owner || got.Copied(owner) || !got.Copied([16]byte{3}) {
		t.Errorf("the owner is %x, want %x", got, owner)
	}
}
