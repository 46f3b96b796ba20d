package control

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/internal/kafkahome"
	"github.com/mortarmq/mortarmq/protocol"
)

func (g *fakeGroup) kafkaStatus() *kafkahome.Status {
	g.mu.Lock()
	defer g.mu.Unlock()
	status := *g.kafka
	status.FeatureLevel = cmp.Or(status.FeatureLevel, g.state.FeatureLevel())
	if s := g.state.KafkaHome(); s != nil {
		status.Cluster, status.Self = s.Cluster, s.Self
	}
	return &status
}

func (l link) KafkaStatus(ctx context.Context, _ kafkahome.StatusRequest) (kafkahome.Status, error) {
	if l.g.kafka == nil {
		return kafkahome.Status{}, fmt.Errorf("no Kafka listener: %w", protocol.CodeFeatureNotEnabled)
	}
	return *l.g.kafkaStatus(), l.Ping(ctx)
}

func (l link) ConfigureKafka(_ context.Context, c kafkahome.Cluster) error {
	return l.w.effect(func() error {
		m, err := l.g.state.PlanKafkaHome(func(s kafkahome.State) (kafkahome.State, error) {
			return s.Configure(c, l.g.ClusterID)
		})
		if m != nil {
			l.g.apply(m)
		}
		return err
	})
}

func (l link) ExtendKafkaGroups(_ context.Context, e kafkahome.Extension) error {
	return l.w.effect(func() error {
		held := l.g.state.Routes().Find(e.Topic).Partitions()
		l.g.extended = fmt.Sprintf("%s from %d to %d", e.Topic, held, e.Partitions)
		return nil
	})
}

// newKafkaWorld has the home h, which sorts between the others, and the secondaries a and z. x is not a member.
func newKafkaWorld(t *testing.T) *world {
	w := newWorld(t, "a", "h", "x", "z")
	for _, g := range w.groups {
		g.kafka = &kafkahome.Status{Listeners: "TLS"}
	}
	w.request(func(r *Registry) (Change, error) { return r.SetHome("h", w.groups["h"].kafkaStatus()) })
	w.request(w.joining("a", false))
	w.request(w.joining("z", false))
	return w
}

func (w *world) joining(name string, force bool) func(*Registry) (Change, error) {
	return func(r *Registry) (Change, error) {
		return r.JoinKafka(name, w.groups[name].kafkaStatus(), w.groups["h"].kafkaStatus(), force)
	}
}

// wantMembers checks the slots in the registry, such as "h0 a1", and that each member has them and is ready.
func (w *world) wantMembers(want string) {
	w.t.Helper()
	r, got := w.registry(), ""
	for _, m := range r.Kafka.Members {
		got += fmt.Sprintf(" %s%d", m.Group, m.Slot)
		if held := w.groups[m.Group].kafkaStatus(); !held.Cluster.Equal(&r.Kafka) || !r.Groups[m.Group].Kafka.Ready {
			w.t.Fatalf("%s has %+v, and the registry %+v", m.Group, held, r)
		}
	}
	if got != " "+want {
		w.t.Fatalf("the members are%s, want %s", got, want)
	}
}

func (w *world) partitionsAt(group, topic string) int {
	return w.groups[group].state.Routes().Find(topic).Partitions()
}

func TestKafka_ASlotIsNeverReused(t *testing.T) {
	w := newKafkaWorld(t)
	w.wantMembers("h0 a1 z2")
	wantText(t, w.try(func(r *Registry) (Change, error) { return r.RemoveGroup("h", true) }), "remove its secondaries")
	w.request(func(r *Registry) (Change, error) { return r.RemoveGroup("z", false) })
	if self := w.groups["z"].kafkaStatus().Self; self != "" {
		t.Errorf("the removed group still is %q", self)
	}
	w.request(w.joining("x", false))
	w.wantMembers("h0 a1 x3")

	w.store = newMemStore() // etcd has lost its data
	w.restart()
	w.add("a")
	wantText(t, w.registry().KafkaProblems(), `"h" belongs to the Kafka cluster but is not registered`)
	for _, name := range []string{"z", "x", "h"} {
		w.add(name)
	}
	w.request(w.joining("z", false))
	w.wantMembers("h0 a1 x3 z4")
}

func TestKafka_RefusesAGroupThatCouldNotWork(t *testing.T) {
	w := newKafkaWorld(t)
	wantText(t, w.try(func(r *Registry) (Change, error) { return r.SetHome("x", nil) }), `"h" is the home`)
	for reason, status := range map[string]kafkahome.Status{
		"feature level 4":       {FeatureLevel: 4},
		"needs home_token_file": {Access: kafkahome.Access{Required: true}},
		"need the same token":   {Access: kafkahome.Access{Tokens: []string{"other"}}},
		"or add --force":        {PlainTopics: []string{"local"}},
	} {
		w.groups["x"].kafka = &status
		wantText(t, w.try(w.joining("x", false)), reason)
	}
	w.groups["x"].kafka = &kafkahome.Status{PlainTopics: []string{"local"}}
	w.request(w.joining("x", true))
	w.wantMembers("h0 a1 z2 x3")
}

func TestKafka_ReportsWhatDiffersFromTheHome(t *testing.T) {
	w := newKafkaWorld(t)
	equal := kafkahome.Access{Required: true, Tokens: []string{"old"}, Logins: "users"}
	for _, g := range w.groups {
		g.kafka.Access = equal
	}
	for problem, edit := range map[string]func(*kafkahome.Status){
		"":                        func(s *kafkahome.Status) { s.Tokens = []string{"old", "new"} },
		"is at feature level 6":   func(s *kafkahome.Status) { s.FeatureLevel = 6 },
		"listener with no TLS":    func(s *kafkahome.Status) { s.Listeners = "no TLS" },
		"other logins or grants":  func(s *kafkahome.Status) { s.Logins = "others" },
		"another token":           func(s *kafkahome.Status) { s.Tokens = []string{"new", "old"} },
		"does not reach the home": func(s *kafkahome.Status) { s.Silent = []string{"h"} },
	} {
		w.groups["a"].kafka = &kafkahome.Status{Listeners: "TLS", Access: equal}
		edit(w.groups["a"].kafka)
		w.settle()
		problems := w.registry().KafkaProblems()
		wantText(t, problems, problem)
		if len(problems) != min(len(problem), 1) {
			t.Errorf("got %q, want only %q", problems, problem)
		}
	}
}

func TestKafka_ATopicBeginsInTheHomeIfKafkaClientsCanReachAllOfIt(t *testing.T) {
	w := newKafkaWorld(t)
	w.create("all", Placement{Partitions: 3})
	w.want("all", "active h:1 a:1 z:1")
	w.create("two", Placement{Partitions: 2, Spread: 2})
	w.want("two", "active h:1 a:1")
	w.create("named", Placement{Partitions: 2, Groups: []string{"z", "h"}})
	w.want("named", "active h:1 z:1")
	w.create("mixed", Placement{Partitions: 2, Groups: []string{"h", "x"}})
	w.want("mixed", "active x:1 h:1")
	wantText(t, w.try(func(r *Registry) (Change, error) { return r.ExtendTopic("all", "x", 0, indexed) }), "join-kafka x")
	w.setDown("h", true)
	w.create("later", Placement{Partitions: 3})
	w.want("later", "pending")
	w.setDown("h", false)
	w.want("later", "active h:1 a:1 z:1")
}

// The controller dies at each of its writes in turn, and etcd loses its data while a secondary is down.
func TestKafka_TheHomeGetsNewPartitionsLast(t *testing.T) {
	for killIn := range 12 {
		w := newKafkaWorld(t)
		w.create("t", Placement{Partitions: 2, Groups: []string{"h"}})
		w.setDown("z", true)
		w.killIn = killIn
		w.extend("t", "a")
		wantText(t, w.registry().KafkaProblems(), `only when replica group "z"`)
		w.killIn, w.store = 0, newMemStore()
		w.restart()
		w.add("a")
		w.add("h")
		if got := []int{w.partitionsAt("h", "t"), w.partitionsAt("a", "t")}; !slices.Equal(got, []int{2, 4}) {
			t.Fatalf("kill at %d: the home and the new group have %v partitions while a secondary has 2", killIn, got)
		}
		w.groups["z"].down = false
		w.add("z")
		w.want("t", "active h:2 a:2")
	}
}

// The controller dies at each of its writes in turn.
func TestKafka_GroupsAreExtendedBeforeTheHomeHasThePartitions(t *testing.T) {
	for killIn := range 16 {
		w := newKafkaWorld(t)
		w.create("t", Placement{Partitions: 2, Groups: []string{"h"}})
		w.killIn = killIn
		w.extend("t", "a")
		w.want("t", "active h:2 a:2")
		if home, other := w.groups["h"].extended, w.groups["a"].extended; home != "t from 2 to 4" || other != "" {
			t.Errorf("kill at %d: the home extended %q, and a secondary %q", killIn, home, other)
		}
	}
}

func TestKafka_MembersFollowAddressesAndRestores(t *testing.T) {
	w := newKafkaWorld(t)
	a := w.groups["a"]
	a.Addrs = []string{"moved:7188"}
	w.request(func(r *Registry) (Change, error) { return r.UpdateGroup(a.Group, nil, false) })
	w.wantMembers("h0 a1 z2")
	a.ClusterID = ClusterID{99}
	w.request(func(r *Registry) (Change, error) { return r.UpdateGroup(a.Group, nil, true) })
	wantText(t, w.registry().KafkaProblems(), "is not the cluster that joined")
	w.request(func(r *Registry) (Change, error) { return r.ReplaceMember(a.Group) })
	w.wantMembers("h0 a1 z2")
	if m := w.registry().Kafka.Member("a"); m.Addrs[0] != "moved:7188" || m.Restores != 1 {
		t.Errorf("the member is %+v", m)
	}
}

// The backup has "old" with fewer partitions, and lacks "new".
func TestKafka_ARestoredHomeBecomesTheHomeOnlyWithEveryRoute(t *testing.T) {
	w := newKafkaWorld(t)
	home := w.groups["h"]
	w.create("old", Placement{Partitions: 1, Groups: []string{"h"}})
	backup := home.state.AppendSnapshot(nil)
	w.extend("old", "a")
	w.create("new", Placement{Partitions: 2, Groups: []string{"h", "z"}})

	restored, err := metadata.DecodeSnapshot(backup)
	if err != nil {
		t.Fatal(err)
	}
	home.state, home.ClusterID = restored, ClusterID{99}
	refusal := w.registry().CheckRestoredHome(func(topic string) (bool, error) { return topic == "new", nil })
	wantText(t, refusal, `has "new" as a plain topic`)
	err = w.try(func(r *Registry) (Change, error) {
		change, err := r.UpdateGroup(home.Group, home.routes(), true)
		member, memberErr := r.ReplaceMember(home.Group)
		maps.Copy(change, member)
		return change, errors.Join(err, memberErr)
	})
	if err != nil {
		t.Fatal(err)
	}
	for busy := true; busy; {
		busy = w.step()
		if home.state.KafkaHome().Includes(home.ClusterID) && home.state.Routes().Find("new") == nil {
			t.Fatal("the copy is the home, and would call a topic unknown")
		}
	}
	w.wantMembers("h0 a1 z2")
	w.want("old", "active h:1 a:1")
}

func TestKafka_AnAdoptionIsRefusedIfItsExtensionWouldBe(t *testing.T) {
	r := newKafkaWorld(t).registry()
	plain := PlainTopic{Name: "t", Partitions: 2}
	if err := r.CheckAdoption(plain, "a", 0); err != nil || len(r.Topics) > 0 {
		t.Fatalf("got %v, and the topics %v", err, r.Topics)
	}
	wantText(t, r.CheckAdoption(plain, "a", 65535), "would have 65537 partitions")
	wantText(t, r.CheckAdoption(PlainTopic{Name: "t", Partitions: 40000}, "a", 0), "would have 80000 partitions")
	wantText(t, r.CheckAdoption(plain, "x", 0), "join-kafka x")
	wantText(t, r.CheckAdoption(plain, "absent", 0), "is not registered")
	wantText(t, r.CheckAdoption(plain, "h", 0), "in the home")
	plain.Settings = make([]byte, MaxSettingsLen+1)
	wantText(t, r.CheckAdoption(plain, "a", 0), "the settings have")
}
