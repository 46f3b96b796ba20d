package admin

import (
	"errors"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/client"
	"github.com/mortarmq/mortarmq/client/admin"
)

func TestTopicSettings_AreCreatedReadUpdatedAndReset(t *testing.T) {
	r := start(t, nil)
	want := admin.TopicSettings{
		Durability: client.DurabilityLocal, Retention: new(36 * time.Hour), RetentionBytes: new(uint64(1 << 40)),
		RetentionUnread: admin.UnreadDelete, Index: new(true), Compact: new(true), CompactMinLag: new(time.Minute),
		CompactMaxLag: new(time.Hour), CompactTombstone: new(time.Duration(0)), MaxKeyBytes: new(1000),
		Kafka: map[string]string{"segment.ms": "60000"},
	}
	check := func(what string) {
		t.Helper()
		got, err := r.adm.TopicSettings(r.ctx, "t")
		r.ok(err)
		r.equal(what, got, want)
	}
	for _, created := range []bool{true, false} {
		topic, err := r.adm.CreateTopic(r.ctx, "t", 3, want)
		r.ok(err)
		r.equal("created", topic.Created, created)
	}
	r.createTopic("t", 0) // nothing is set, so nothing is compared
	check("created")
	r.ok(r.adm.UpdateTopic(r.ctx, "t", want))
	check("written back")

	r.ok(r.adm.UpdateTopic(r.ctx, "t", admin.TopicSettings{Index: new(false), Retention: new(time.Hour)},
		admin.TopicCompactMinLag))
	want.Index, want.Retention, want.CompactMinLag = nil, new(time.Hour), nil
	check("updated")

	r.ok(r.adm.UpdateTopic(r.ctx, "t", admin.TopicSettings{}, admin.TopicDurability, admin.TopicRetention,
		admin.TopicRetentionBytes, admin.TopicRetentionUnread, admin.TopicIndex, admin.TopicCompact,
		admin.TopicCompactMaxLag, admin.TopicCompactTombstone, admin.TopicKafka))
	want = admin.TopicSettings{Compact: new(false), MaxKeyBytes: new(1000)}
	check("reset")

	_, mismatch := r.adm.CreateTopic(r.ctx, "t", 0, admin.TopicSettings{Index: new(true)})
	_, unknown := r.adm.TopicSettings(r.ctx, "missing")
	r.wantError(mismatch, client.ErrTopicExistsMismatch)
	r.wantError(unknown, client.ErrUnknownTopic)
	r.wantError(r.adm.UpdateTopic(r.ctx, "t", admin.TopicSettings{Retention: new(time.Nanosecond)}),
		client.ErrInvalidTopic)
	r.wantError(r.adm.UpdateTopic(r.ctx, "t", admin.TopicSettings{}, admin.TopicMaxKeyBytes), client.ErrInvalidTopic)
	r.wantEveryKey(want, r.adm.UpdateTopic(r.ctx, "t", admin.TopicSettings{}, admin.GroupLease))
	check("after refusals")
}

func TestGroupSettings_AreCreatedReadUpdatedAndReset(t *testing.T) {
	r := start(t, nil)
	r.createTopic("t", 2)
	want := admin.GroupSettings{
		MaxAttempts: new(7), RetryDelays: []time.Duration{10 * time.Millisecond, 30 * time.Second},
		Lease: new(time.Minute), Ordered: new(true), Strategy: admin.StrategyCircle,
		Handover: new(2 * time.Minute), MaxMembers: new(3),
		Tags: []string{"a", "b"}, MaxAge: new(time.Hour), IdleExpiry: new(48 * time.Hour), Paused: new(true),
	}
	check := func(group string) {
		t.Helper()
		got, err := r.adm.GroupSettings(r.ctx, "t", group)
		r.ok(err)
		r.equal("settings of "+group, got, want)
	}
	create := func(group string) {
		t.Helper()
		created, err := r.adm.CreateGroup(r.ctx, "t", group, client.StartLatest, want)
		r.ok(err)
		r.equal("created", created, true)
		check(group)
	}
	create("g")
	r.ok(r.adm.UpdateGroup(r.ctx, "t", "g",
		admin.GroupSettings{Ordered: new(false), Retry: admin.RetryRocketMQ, Tags: []string{}}, admin.GroupLease))
	want.Ordered, want.Retry, want.RetryDelays, want.Tags, want.Lease = nil, admin.RetryRocketMQ, nil, nil, nil
	check("g")
	r.ok(r.adm.UpdateGroup(r.ctx, "t", "g", admin.GroupSettings{}, admin.GroupMaxAttempts, admin.GroupRetry,
		admin.GroupOrdered, admin.GroupStrategy, admin.GroupHandover, admin.GroupMaxMembers, admin.GroupTags,
		admin.GroupMaxAge, admin.GroupIdleExpiry, admin.GroupPaused))
	want = admin.GroupSettings{}
	check("g")

	want = admin.GroupSettings{Shared: new(true)}
	create("queue")
	want = admin.GroupSettings{Broadcast: new(true)}
	create("everyone")

	_, mismatch := r.adm.CreateGroup(r.ctx, "t", "g", client.StartEarliest, admin.GroupSettings{MaxAttempts: new(2)})
	r.wantError(mismatch, client.ErrGroupExistsMismatch)
	r.wantError(r.adm.UpdateGroup(r.ctx, "t", "g", admin.GroupSettings{MaxAttempts: new(0)}),
		client.ErrInvalidGroupSettings)
	r.wantError(r.adm.UpdateGroup(r.ctx, "t", "missing", admin.GroupSettings{Paused: new(true)}),
		client.ErrUnknownGroup)
	r.wantEveryKey(want, r.adm.UpdateGroup(r.ctx, "t", "g", admin.GroupSettings{}, admin.TopicIndex))
}

func (r *rig) wantError(err, want error) {
	r.Helper()
	if !errors.Is(err, want) {
		r.Errorf("got %v, want %v", err, want)
	}
}

// wantEveryKey checks that settings has a field for each key that the broker lists when it refuses an unknown one.
func (r *rig) wantEveryKey(settings any, refusal error) {
	r.Helper()
	if refusal == nil {
		r.Fatal("an unknown key was accepted")
	}
	keys := strings.Split(regexp.MustCompile(`\(known: [^)]*`).FindString(refusal.Error()), ",")
	fields := reflect.TypeOf(settings).NumField()
	if _, ok := reflect.TypeOf(settings).FieldByName("RetryDelays"); ok {
		fields-- // it shares a key with Retry
	}
	if len(keys) != fields {
		r.Errorf("%T has %d settings, but the broker has %d: %v", settings, fields, len(keys), refusal)
	}
}
