package admin

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/admin"
	"github.com/mortarmq/mortarmq/tests/harness"
	"github.com/mortarmq/mortarmq/tests/harness/site"
	"github.com/mortarmq/mortarmq/tests/harness/spreadtest"
)

func TestDeadLetters_AreListedAndRedrivenThroughAFollower(t *testing.T) {
	t.Parallel()
	cluster := site.Start(t, site.Options{Nodes: 3})
	leader := cluster.Leader()
	r := dial(t, cluster.Nodes[(leader+1)%3].ClientAddr)
	r.createTopic("t", 2)
	r.wantKeys("g", admin.Filter{}, "")
	r.wantRedrive("g", admin.RedriveOptions{}, admin.RedriveResult{})
	r.deadLetter("t", "g", 1, 0, 1)

	for l, err := range r.adm.DeadLetters(r.ctx, "g", admin.Filter{}) {
		r.ok(err)
		if l.DeadLetteredAt.Before(l.StoredAt) || time.Since(l.StoredAt).Abs() > time.Hour {
			t.Errorf("stored at %v, dead-lettered at %v", l.StoredAt, l.DeadLetteredAt)
		}
		r.equal("the first dead letter", l, admin.DeadLetter{
			Sequence: 1, Topic: "t", Partition: 1, SourceSequence: 1, Key: []byte("k0"), Value: []byte("value of k0"),
			Properties: client.Properties{Headers: []client.Header{{Name: "h", Value: []byte("k0")}}},
			StoredAt:   l.StoredAt, DeadLetteredAt: l.DeadLetteredAt,
			Reason: admin.ReasonRejected, Attempts: 1, Error: "error 0",
		})
		break
	}
	r.wantKeys("g", admin.Filter{Topic: "t", Reason: admin.ReasonRejected}, "k0k1k2")
	r.wantKeys("g", admin.Filter{Sequence: 2}, "k1")
	r.wantKeys("g", admin.Filter{Key: []byte("k2")}, "k2")
	r.wantKeys("g", admin.Filter{Key: []byte{}}, "")
	r.wantKeys("g", admin.Filter{Reason: admin.ReasonExpired}, "")
	r.wantKeys("g", admin.Filter{Until: time.Now().Add(-time.Hour)}, "")
	for _, bad := range []admin.Filter{{Reason: "bogus"}, {ReplicaGroup: "g1"}} {
		if _, err := r.keys("g", bad); err == nil {
			t.Errorf("%+v was accepted", bad)
		}
	}

	_, err := r.adm.CreateGroup(r.ctx, "t", "other", client.StartLatest, admin.GroupSettings{})
	r.ok(err)
	r.wantRedrive("g", admin.RedriveOptions{DryRun: true, Limit: 2}, admin.RedriveResult{Redriven: 2, Left: 1})
	r.wantRedrive("g", admin.RedriveOptions{Filter: admin.Filter{Key: []byte("k2")}},
		admin.RedriveResult{Redriven: 1, Left: 2})
	r.wantKeys("g", admin.Filter{NotRedriven: true}, "k0k1")
	if _, err := r.adm.Redrive(r.ctx, "g", admin.RedriveOptions{AllGroups: true, OnlyThisGroup: true}); err == nil {
		t.Error("contradicting options were accepted")
	}
	r.wantRedrive("g", admin.RedriveOptions{AllGroups: true, Filter: admin.Filter{Sequence: 1}},
		admin.RedriveResult{Redriven: 1, Left: 1})
	for group, want := range map[string][]string{"g": {"k2", "k0"}, "other": {"k0"}} {
		k := r.join("t", group)
		for _, key := range want {
			m := r.receive(k)
			if string(m.Key) != key || m.Partition != 1 || !m.Redriven {
				t.Errorf("group %s got %+v, want %s redriven to partition 1", group, m, key)
			}
			r.ok(m.AckSync(r.ctx))
		}
		r.ok(k.Close(r.ctx))
	}

	r.ok(r.c.DeleteTopic(r.ctx, "t"))
	result, err := r.adm.Redrive(r.ctx, "g", admin.RedriveOptions{})
	if result != (admin.RedriveResult{Failed: 1}) || err == nil || !strings.Contains(err.Error(), "was deleted") {
		t.Errorf("without the topic: %+v, %v", result, err)
	}
	r.wantKeys("g", admin.Filter{NotRedriven: true}, "k1")
}

func TestRedrive_WarnsBeforeADeadLetterOvertakesAnother(t *testing.T) {
	t.Parallel()
	r := dial(t, site.Start(t, site.Options{}).Addrs())
	r.createTopic("t", 1)
	r.deadLetter("t", "g", 0)
	r.deadLetter("t", "g", 0)
	for _, dryRun := range []bool{true, false} {
		var warnings []string
		r.wantRedrive("g", admin.RedriveOptions{
			DryRun: dryRun, Filter: admin.Filter{Sequence: 2},
			OnWarning: func(text string) { warnings = append(warnings, text) },
		}, admin.RedriveResult{Redriven: 1, Left: 1})
		if len(warnings) != 1 || !strings.Contains(warnings[0], "dead letter 2 overtakes dead letter 1") {
			t.Errorf("dry run %t: got the warnings %q", dryRun, warnings)
		}
	}
}

func TestAdmin_CoversEveryReplicaGroupOfASpreadTopic(t *testing.T) {
	const topic = spreadtest.Topic
	spread := spreadtest.New(t, harness.GroupsOptions{Binary: site.Mortard()}, 2, 1)
	r := dial(t, spread.Groups[0].Addr())
	r.createTopic("plain", 1)
	r.ok(r.adm.UpdateTopic(r.ctx, topic, admin.TopicSettings{Retention: new(time.Hour)}))
	settings, err := r.adm.TopicSettings(r.ctx, topic)
	r.ok(err)
	r.equal("settings", settings, admin.TopicSettings{Retention: new(time.Hour)})
	r.deadLetter(topic, "g", 2, 0, 2)
	r.publish(topic, 1, "unread")
	r.publish(topic, 2, "unread")

	topics, err := r.topics()
	r.ok(err)
	r.equal("topics", topics, []admin.Topic{
		{Name: "$dlq.g", Partitions: 2, Messages: 3}, {Name: topic, Partitions: 3, Messages: 5},
		{Name: "plain", Partitions: 1},
	})
	groups, err := r.adm.Groups(r.ctx, topic)
	r.ok(err)
	r.equal("groups", groups, []admin.Group{{Topic: topic, Name: "g", Lag: 2, Waiting: 2}})

	r.wantKeys("g", admin.Filter{}, "k1k0k2")
	r.wantKeys("g", admin.Filter{Sequence: 1}, "k1k0")
	r.wantKeys("g", admin.Filter{ReplicaGroup: "g1"}, "k0k2")
	if _, err := r.adm.Redrive(r.ctx, "g", admin.RedriveOptions{Filter: admin.Filter{Sequence: 1}}); err == nil {
		t.Error("an ambiguous sequence was redriven")
	}
	last := admin.Filter{Match: func(l admin.DeadLetter) bool { return l.Partition == 2 && l.ReplicaGroup == "g1" }}
	r.wantRedrive("g", admin.RedriveOptions{Filter: last}, admin.RedriveResult{Redriven: 2, Left: 1})
	r.wantKeys("g", admin.Filter{NotRedriven: true}, "k1")

	spread.Groups[1].Kill()
	down := func(err error) bool {
		var share *client.ShareError
		return errors.As(err, &share) && share.Group == "g1"
	}
	if topics, err := r.topics(); len(topics) != 3 || !down(err) {
		t.Errorf("topics without g1: %v, %v", topics, err)
	}
	if keys, err := r.keys("g", admin.Filter{}); keys != "k1" || !down(err) {
		t.Errorf("dead letters without g1: %q, %v", keys, err)
	}
}
