package control

import (
	"testing"

	"github.com/mortarmq/mortarmq/protocol"
)

// alter gives one group the next epoch of topic t behind the controller's back.
func (w *world) alter(group string, edit func(*Route)) {
	w.t.Helper()
	r := w.registry().Topics["t"].Route.next(protocol.RouteActive)
	edit(r)
	if err := w.groups[group].setRoute(r.TopicRoute, nil); err != nil {
		w.t.Fatal(err)
	}
	w.restart()
	w.settle()
}

func TestAdopt_NeedsAShareHolderAndRegisteredGroups(t *testing.T) {
	appendShare := func(name string) func(*world, *Route) {
		return func(w *world, r *Route) {
			w.group(name).created["t"]++
			r.Shares = append(r.Shares, w.group(name).share(1))
		}
	}
	for _, c := range []struct {
		from, problem string
		edit          func(*world, *Route)
	}{
		{"b", "no share of it there", func(_ *world, r *Route) { r.State = protocol.RouteDeleting }},
		{"b", "no share of it there", appendShare("b")},
		{"a", `"x", which is not registered`, appendShare("x")},
	} {
		w := newWorld(t, "a", "b")
		w.create("t", Placement{Groups: []string{"a"}})
		w.alter(c.from, func(r *Route) { c.edit(w, r) })
		w.want("t", "active a:4", c.from)
		w.wantNothingDeleted()
		wantText(t, w.registry().Groups[c.from].Problems, c.problem)
	}
}

func TestAdopt_ResumesOnceTheOperatorConfirmsTheGroup(t *testing.T) {
	w := newWorld(t, "a", "b", "c")
	w.create("t", Placement{Groups: []string{"a"}})
	w.alter("b", func(r *Route) { r.Shares = append(r.Shares, w.groups["b"].share(1)) })
	w.extend("t", "b")
	w.want("t", "active a:4 b:1")

	w.group("x").created["t"]++
	w.alter("a", func(r *Route) { r.Shares = append(r.Shares, w.groups["x"].share(2)) })
	w.extend("t", "c") // waits, or two routes would have one epoch
	w.add("x")
	w.want("t", "active a:4 b:1 x:2 c:4")
}

func TestExtend_ARefusedShareIsWithdrawn(t *testing.T) {
	for _, late := range []bool{false, true} {
		w := newWorld(t, "a", "b")
		w.create("t", Placement{Groups: []string{"a"}})
		b := w.groups["b"]
		b.full = true
		if err := w.try(func(r *Registry) (Change, error) { return r.ExtendTopic("t", "b", 0, indexed) }); err != nil {
			t.Fatal(err)
		}
		w.step()
		grown := w.registry().Topics["t"].Route
		w.step()
		wantText(t, w.registry().Topics["t"].Failure, "no room")
		b.full = false
		if late { // an earlier controller's request overtakes the withdrawal
			if err := b.setRoute(grown.TopicRoute, nil); err != nil {
				t.Fatal(err)
			}
			w.restart()
			w.settle()
		} else {
			w.settle()
			w.want("t", "active a:4")
			wantText(t, b.setRoute(grown.TopicRoute, nil), "cannot become")
			w.extend("t", "b")
		}
		w.want("t", "active a:4 b:4")
		w.wantNothingDeleted()
	}
}

func TestRestoredGroup_WithoutAShareIsClaimed(t *testing.T) {
	w := newWorld(t, "a", "b")
	w.create("t", Placement{Groups: []string{"a"}})
	b := w.groups["b"]
	b.ClusterID = ClusterID{99}
	if !b.state.RouteOwner().Copied(b.ClusterID) {
		t.Fatal("the group does not count as a copy")
	}
	w.request(func(r *Registry) (Change, error) { return r.UpdateGroup(b.Group, b.routes(), true) })
	if b.state.RouteOwner().Copied(b.ClusterID) {
		t.Error("the group still counts as a copy")
	}
}

func TestExtend_TheShareOfARestoredGroupIsNeverWithdrawn(t *testing.T) {
	w := newWorld(t, "a", "b")
	w.create("t", Placement{Groups: []string{"a"}})
	if err := w.try(func(r *Registry) (Change, error) { return r.ExtendTopic("t", "b", 0, indexed) }); err != nil {
		t.Fatal(err)
	}
	w.step()
	b := w.groups["b"]
	b.ClusterID, b.full = ClusterID{99}, true // restored from a backup that is older than the share
	w.request(func(r *Registry) (Change, error) { return r.UpdateGroup(b.Group, b.routes(), true) })
	wantText(t, w.registry().Groups["b"].Problems, "no room")
	if shares := w.registry().Topics["t"].Route.Shares; len(shares) != 2 {
		t.Fatalf("the shares are %v", shares)
	}
	b.full = false
	w.settle()
	w.want("t", "active a:4 b:4")
}
