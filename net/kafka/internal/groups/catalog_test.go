package groups

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
	"github.com/mortarmq/mortarmq/net/kafka/internal/reconcile"
)

// catalogRig is a rig whose catalog has a table. Every topic has one partition.
type catalogRig struct {
	*rig
	stored *fakeTable
}

func (r catalogRig) Write(rows []coord.Row, done func(error))      { r.stored.WriteKafkaRows(rows, done) }
func (r catalogRig) Rows(ctx context.Context) ([]coord.Row, error) { return r.stored.KafkaRows(ctx) }
func (catalogRig) Find(string) (reconcile.Topic, bool) {
	return reconcile.Topic{PartitionCount: 1}, true
}

func withCatalogRig(t *testing.T, f func(r catalogRig)) {
	withRig(t, func(base *rig) {
		r := catalogRig{base, &fakeTable{rows: map[string][]byte{}}}
		r.newLeader()
		f(r)
	})
}

func (r catalogRig) newLeader() {
	r.failOver()
	r.catalogStore = catalogStore{table: r}
}

// beat returns how many partitions a member is assigned, or the negated error code.
func (r catalogRig) beat(group, id string, epoch int32) int {
	var reply reconcile.Reply
	var f failure
	h := &reconcile.Heartbeat{MemberID: id, Epoch: epoch, SubscribedTopics: []string{"orders"}, RebalanceTimeout: time.Minute}
	if code := r.withCatalog(group, func(k *catalog) { reply, f = k.heartbeat(group, h, r) }); code != 0 {
		return -int(code)
	}
	return len(reply.Assignment) - int(f.code)
}

func TestCatalog_AFailedWriteGivesNoPartitionASecondOwner(t *testing.T) {
	for commitsAnyway, wantForNext := range map[bool]int{false: 0, true: 1} {
		withCatalogRig(t, func(r catalogRig) {
			expect(r.rig, r.beat("g", "old", 0), 1)
			expect(r.rig, r.beat("other", "m", 0), 1)
			r.stored.hold = true
			results := make(chan int, 2)
			go func() { results <- r.beat("g", "old", reconcile.LeaveEpoch) }()
			synctest.Wait()
			expect(r.rig, int16(r.join("g").Code), codeLoadInProgress)
			go func() { results <- r.beat("g", "next", 0) }()
			synctest.Wait()
			expect(r.rig, len(results), 0)
			expect(r.rig, len(r.stored.held), 1)
			expect(r.rig, r.beat("other", "m", 2), 1) // waits for no other group

			r.stored.hold = false
			if commitsAnyway {
				r.stored.apply(r.stored.held[0].rows)
			}
			r.stored.held[0].done(errors.New("no quorum"))
			for range 2 {
				expect(r.rig, <-results, -int(api.ErrCoordinatorNotAvailable))
			}
			expect(r.rig, r.beat("g", "next", 0), wantForNext)
		})
	}
}

func TestCatalog_SessionsStartAgainWithANewLeaderAndIdleGroupsGo(t *testing.T) {
	withCatalogRig(t, func(r catalogRig) {
		expect(r.rig, r.beat("g", "dead", 0), 1)
		time.Sleep(defaultSessionTimeout - time.Second)
		r.newLeader()
		r.loadCatalog()
		time.Sleep(defaultSessionTimeout - time.Second)
		expect(r.rig, r.beat("g", "next", 0), 0)
		time.Sleep(2 * time.Second)
		expect(r.rig, r.beat("g", "next", 3), 1)
		r.pass(2*activityWriteInterval, func() {})
		expect(r.rig, len(r.stored.rows)+len(r.catalog.lastWriteByGroup)+r.catalog.budget.Used, 0)
	})
}

func TestCatalog_OffsetsDoNotExpireWhileTheGroupHasMembers(t *testing.T) {
	withCatalogRig(t, func(r catalogRig) {
		expect(r.rig, r.set("g", 7), 0)
		r.withCatalog("g", func(k *catalog) {
			k.putRecord("g", groupRecord{configs: map[string]string{"consumer.session.timeout.ms": "1800000"}})
		})
		r.beat("g", "m", 0)
		r.pass(offsetRetention+time.Hour, func() { expect(r.rig, r.beat("g", "m", 2), 1) })
		expect(r.rig, r.get("g"), 7)
		r.pass(offsetRetention+2*time.Hour, func() {})
		expect(r.rig, r.get("g"), -1)
		expect(r.rig, r.typeOf("g"), classicType)
		expect(r.rig, r.catalog.groupRecords["g"].sessionTimeout(), 30*time.Minute)
	})
}

func TestCatalog_LimitsTheGroups(t *testing.T) {
	withCatalogRig(t, func(r catalogRig) {
		for i := range maxGroups {
			expect(r.rig, r.beat(fmt.Sprint(i), "m", 0), 1)
		}
		expect(r.rig, r.beat("more", "m", 0), -int(reconcile.GroupFull))
		expect(r.rig, len(r.stored.rows), 2*maxGroups)
	})
}

func TestCatalog_ACorruptRowStopsOnlyItsGroup(t *testing.T) {
	key := groupKey("g")
	for name, damage := range map[string]func(rows map[string][]byte){
		"member":     func(rows map[string][]byte) { rows[key+"m"] = []byte{catalogVersion} },
		"group":      func(rows map[string][]byte) { rows[key] = []byte{catalogVersion} },
		"key":        func(rows map[string][]byte) { rows["?"] = rows[key]; delete(rows, key) },
		"two owners": func(rows map[string][]byte) { rows[key+"twin"] = rows[key+"m"] },
	} {
		t.Run(name, func(t *testing.T) {
			withCatalogRig(t, func(r catalogRig) {
				expect(r.rig, r.set("g", 7), 0)
				r.beat("g", "m", 0)
				damage(r.stored.rows)
				damaged := maps.Clone(r.stored.rows)
				r.beat("other", "m", 0)
				r.newLeader()
				expect(r.rig, r.beat("other", "m", 2), 1)
				expect(r.rig, r.beat("g", "next", 0), -int(api.ErrCoordinatorNotAvailable))
				expect(r.rig, int16(r.join("g").Code), codeLoadInProgress)
				expect(r.rig, r.set("g", 8), api.ErrCoordinatorNotAvailable)
				r.pass(offsetRetention+2*time.Hour, func() {})
				expect(r.rig, r.get("g"), 7)
				expect(r.rig, r.catalog.budget.Used, 0)
				expect(r.rig, reflect.DeepEqual(r.stored.rows, damaged), true)
			})
		})
	}
}

var sampleMember = reconcile.MemberChange{MemberID: "m", Member: &reconcile.Member{
	ID: "m", InstanceID: "i", Epoch: 5, PreviousEpoch: 4,
	Profile: reconcile.Profile{
		Client: reconcile.Client{ClientID: "c", Host: "h", User: "u"}, Rack: "r", Assignor: "a", TopicPattern: "p",
		RebalanceTimeout: time.Minute, SubscribedTopics: []string{"n"}, MatchedTopics: []string{"t"},
	},
	Assigned: map[reconcile.Partition]int32{{TopicID: [16]byte{8}, Index: 1}: 2},
	Revoking: map[reconcile.Partition]int32{{TopicID: [16]byte{9}, Index: 6}: 3},
}}

func TestCatalogRows_KeepTheirBytes(t *testing.T) {
	record := groupRecord{shareType, 5, map[string]string{"k": "v"}}
	for _, c := range []struct {
		row        coord.Row
		key, value string
		decodes    func([]byte) (ok, same bool)
	}{
		{record.row("g"), "\x00\x01g", "01 02 00000005 00000001 00000001 6b 00000001 76", func(b []byte) (bool, bool) {
			records := decodeGroupRecords([]coord.Row{{Key: "\x00\x01g", Value: b}})
			return len(records) == 1, reflect.DeepEqual(records["g"], record)
		}},
		{memberRow([16]byte{7}, "g", sampleMember), "\x00\x01gm", `01 07000000000000000000000000000000
			00000005 00000004 0000ea60 00000001 69 00000001 63 00000001 68 00000001 75 00000001 72 00000001 61
			00000001 70 00000001 00000001 6e 00000001 00000001 74
			00000001 08000000000000000000000000000000 00000001 00000001 00000002
			00000001 09000000000000000000000000000000 00000001 00000006 00000003`, func(b []byte) (bool, bool) {
			_, m, ok := decodeMember("m", b)
			return ok, reflect.DeepEqual(m, sampleMember.Member)
		}},
	} {
		want, _ := hex.DecodeString(strings.Join(strings.Fields(c.value), ""))
		if ok, same := c.decodes(want); c.row.Key != c.key || !bytes.Equal(c.row.Value, want) || !ok || !same {
			t.Errorf("%q is %x, want %x; decoded %v, equal %v", c.row.Key, c.row.Value, want, ok, same)
		}
		for n := range len(want) + 2 {
			if ok, _ := c.decodes(append(want, 0)[:n]); ok && n != len(want) {
				t.Errorf("%q is accepted with %d of %d bytes", c.key, n, len(want))
			}
		}
	}
}

func FuzzDecodeCatalog(f *testing.F) {
	f.Add(groupKey("g"), memberRow([16]byte{7}, "g", sampleMember).Value)
	f.Add(groupKey("g"), groupRecord{shareType, 5, map[string]string{"k": "v"}}.row("g").Value)
	f.Fuzz(func(t *testing.T, key string, value []byte) {
		if cluster, m, ok := decodeMember("m", value); ok {
			_, again, _ := decodeMember("m", memberRow(cluster, "g", reconcile.MemberChange{MemberID: "m", Member: m}).Value)
			if !reflect.DeepEqual(m, again) {
				t.Errorf("%+v became %+v", m, again)
			}
		}
		records := decodeGroupRecords([]coord.Row{{Key: key, Value: value}})
		for name, record := range records {
			again := decodeGroupRecords([]coord.Row{record.row(name)})
			if !record.isDefault() && !reflect.DeepEqual(records, again) {
				t.Errorf("%+v became %+v", records, again)
			}
		}
	})
}
