package spreadread

import (
	"context"
	"errors"
	"reflect"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
)

// wantSettings checks that a group has the settings of share 0 in another share, apart from where it started.
func (r *rig) wantSettings(share int, group string) {
	r.Helper()
	added := r.GroupIn(share, group)
	if added == nil {
		r.Fatalf("share %d lacks group %s", share, group)
	}
	got, want := *added.Settings, *r.GroupIn(0, group).Settings
	got.Start = want.Start
	if !reflect.DeepEqual(got, want) {
		r.Errorf("group %s has the settings %+v in share %d, want %+v", group, got, share, want)
	}
}

// wantInherited is wantSettings that also checks the group's lag.
func (r *rig) wantInherited(share int, group string, lag uint64) {
	r.Helper()
	r.wantSettings(share, group)
	r.Await("the lag of "+group+" is right", func() bool { return r.Failed() || r.GroupIn(share, group).Lag == lag })
}

func TestGroups_AdministrationInheritsInAnAddedShare(t *testing.T) {
	r := newRig(t, harness.GroupsOptions{Count: 2}, 1)
	declare := func(group string, opts client.GroupOptions) error {
		created, err := r.Client.DeclareGroup(r.Ctx, topic, group, opts)
		if created {
			t.Errorf("the existing group %s was reported as created", group)
		}
		return err
	}
	calls := map[string]func(string) error{
		"latest":   func(g string) error { return declare(g, client.GroupOptions{Start: protocol.StartLatest}) },
		"earliest": func(g string) error { return declare(g, client.GroupOptions{}) },
		"mismatch": func(g string) error {
			if err := declare(g, client.GroupOptions{Start: protocol.StartLatest, MaxMembers: 8}); !errors.Is(err, protocol.CodeGroupExistsMismatch) {
				t.Errorf("declaring other settings: %v", err)
			}
			return nil
		},
		"pause":  func(g string) error { return r.Client.PauseGroup(r.Ctx, topic, g) },
		"update": func(g string) error { return r.Client.UpdateGroup(r.Ctx, topic, g, []byte(`{"lease_ms":61000}`)) },
		"reset": func(g string) error {
			_, err := r.Client.ResetGroup(r.Ctx, topic, g, client.AtSequence(1), client.ResetOptions{})
			return err
		},
	}
	for group := range calls {
		_, err := r.Client.DeclareGroup(r.Ctx, topic, group, client.GroupOptions{Start: protocol.StartLatest, MaxMembers: 7})
		r.OK(err)
	}
	r.Grow(1)
	r.Publish(5, 1)
	for group, call := range calls {
		r.OK(call(group))
		r.wantInherited(1, group, 5)
	}
	if err := r.Client.PauseGroup(r.Ctx, topic, "absent"); !errors.Is(err, client.ErrUnknownGroup) || r.GroupIn(1, "absent") != nil {
		t.Errorf("pausing a group that does not exist: %v", err)
	}

	latest := client.GroupOptions{Start: protocol.StartLatest}
	created, err := r.Client.DeclareGroup(r.Ctx, topic, "new", latest)
	r.OK(err)
	if !created {
		t.Error("a new group was not reported as created")
	}
	r.wantInherited(1, "new", 0)

	r.Groups[1].Kill()
	r.RefusedBy("g1", func(ctx context.Context) error {
		_, err := r.Client.DeclareGroup(ctx, topic, "partial", latest)
		return err
	})
	if r.GroupIn(0, "partial") != nil {
		t.Error("a group that starts at the latest messages was created in the founding share before the added one")
	}
}

func TestGroups_AreCopiedToANewShareFromAnyFounder(t *testing.T) {
	r := newRig(t, harness.GroupsOptions{Count: 3}, 1, 1)
	for group, settings := range map[string]string{"plain": "", "queue": `{"shared":true,"paused":true,"tags":["a"]}`, "all": `{"broadcast":true}`} {
		_, err := r.Client.DeclareGroup(r.Ctx, topic, group, client.GroupOptions{Start: protocol.StartLatest, Settings: []byte(settings)})
		r.OK(err)
	}
	r.Grow(1)
	r.Publish(3, 2)
	r.Groups[1].Kill()
	for range 2 {
		r.OK(r.Share(2).CopyGroups(r.Ctx, topic, []client.Share{r.Route.Shares[1], r.Route.Shares[0]}))
	}
	r.wantInherited(2, "plain", 3)
	r.wantSettings(2, "queue")
	r.wantSettings(2, "all")
}
