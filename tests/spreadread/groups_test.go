package spreadread

import (
	"context"
	"errors"
	"reflect"
	"testing"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/internal/spread"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/tests/harness"
)

func (r *rig) share(i int) *client.Client {
	share, err := r.client.ShareClient(r.route.Shares[i])
	r.ok(err)
	return share
}

// groupIn returns the statistics of a consumer group in one share, or nil.
func (r *rig) groupIn(share int, group string) *stat.Group {
	report, err := spread.Ask(r.ctx, r.share(share), protocol.Stats{Topic: topic})
	r.ok(err)
	for i := range report.Groups {
		if report.Groups[i].Group == group {
			return &report.Groups[i]
		}
	}
	return nil
}

// wantSettings checks that a group has the settings of share 0 in another share, apart from where it started.
func (r *rig) wantSettings(share int, group string) {
	r.Helper()
	added := r.groupIn(share, group)
	if added == nil {
		r.Fatalf("share %d lacks group %s", share, group)
	}
	got, want := *added.Settings, *r.groupIn(0, group).Settings
	if got.Start = want.Start; !reflect.DeepEqual(got, want) {
		r.Errorf("group %s has the settings %+v in share %d, want %+v", group, got, share, want)
	}
}

// wantInherited is wantSettings that also checks the group's lag.
func (r *rig) wantInherited(share int, group string, lag uint64) {
	r.Helper()
	r.wantSettings(share, group)
	r.await("the lag of "+group+" is right", func() bool { return r.Failed() || r.groupIn(share, group).Lag == lag })
}

func TestGroups_AdministrationInheritsInAnAddedShare(t *testing.T) {
	r := newRig(t, harness.GroupsOptions{Count: 2}, 1)
	declare := func(group string, opts client.GroupOptions) error {
		created, err := r.client.DeclareGroup(r.ctx, topic, group, opts)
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
		"pause":  func(g string) error { return r.client.PauseGroup(r.ctx, topic, g) },
		"update": func(g string) error { return r.client.UpdateGroup(r.ctx, topic, g, []byte(`{"lease_ms":61000}`)) },
		"reset": func(g string) error {
			_, err := r.client.ResetGroup(r.ctx, topic, g, client.AtSequence(1), client.ResetOptions{})
			return err
		},
	}
	for group := range calls {
		_, err := r.client.DeclareGroup(r.ctx, topic, group, client.GroupOptions{Start: protocol.StartLatest, MaxMembers: 7})
		r.ok(err)
	}
	r.grow(1)
	r.publish(5, 1)
	for group, call := range calls {
		r.ok(call(group))
		r.wantInherited(1, group, 5)
	}
	if err := r.client.PauseGroup(r.ctx, topic, "absent"); !errors.Is(err, client.ErrUnknownGroup) || r.groupIn(1, "absent") != nil {
		t.Errorf("pausing a group that does not exist: %v", err)
	}

	latest := client.GroupOptions{Start: protocol.StartLatest}
	created, err := r.client.DeclareGroup(r.ctx, topic, "new", latest)
	if r.ok(err); !created {
		t.Error("a new group was not reported as created")
	}
	r.wantInherited(1, "new", 0)

	r.groups[1].Kill()
	r.refusedBy("g1", func(ctx context.Context) error {
		_, err := r.client.DeclareGroup(ctx, topic, "partial", latest)
		return err
	})
	if r.groupIn(0, "partial") != nil {
		t.Error("a group that starts at the latest messages was created in the founding share before the added one")
	}
}

func TestGroups_AreCopiedToANewShareFromAnyFounder(t *testing.T) {
	r := newRig(t, harness.GroupsOptions{Count: 3}, 1, 1)
	for group, settings := range map[string]string{"plain": "", "queue": `{"shared":true,"paused":true,"tags":["a"]}`, "all": `{"broadcast":true}`} {
		_, err := r.client.DeclareGroup(r.ctx, topic, group, client.GroupOptions{Start: protocol.StartLatest, Settings: []byte(settings)})
		r.ok(err)
	}
	r.grow(1)
	r.publish(3, 2)
	r.groups[1].Kill()
	for range 2 {
		r.ok(r.share(2).CopyGroups(r.ctx, topic, []client.Share{r.route.Shares[1], r.route.Shares[0]}))
	}
	r.wantInherited(2, "plain", 3)
	r.wantSettings(2, "queue")
	r.wantSettings(2, "all")
}
