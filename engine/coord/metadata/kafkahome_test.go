package metadata

import (
	"bytes"
	"errors"
	"reflect"
	"testing"

	"github.com/mortarmq/mortarmq/internal/kafkahome"
	"github.com/mortarmq/mortarmq/protocol"
)

func kafkaCluster(version uint64) kafkahome.Cluster {
	addrs := []string{"host:7188"}
	return kafkahome.Cluster{ID: 9, Version: version, LastSlot: 1, Members: []kafkahome.Member{
		{Group: "g1", ClusterID: kafkahome.ID{1}, Addrs: addrs},
		{Group: "g2", ClusterID: kafkahome.ID{2}, Addrs: addrs, Slot: 1},
	}}
}

func configureKafka(s *State, c kafkahome.Cluster, cluster byte) error {
	m, err := s.PlanKafkaHome(func(was kafkahome.State) (kafkahome.State, error) {
		return was.Configure(c, [16]byte{cluster})
	})
	if m == nil {
		return err
	}
	decoded, err := DecodeMutation(AppendMutation(nil, m))
	if err != nil {
		return err
	}
	return s.Apply(s.MutationID()+1, 1, decoded)
}

func stateAtLevel(t *testing.T, level uint16, more ...Mutation) *State {
	s := NewState()
	for _, m := range append([]Mutation{&FeatureLevel{Level: level}}, more...) {
		if err := s.Apply(s.MutationID()+1, 1, m); err != nil {
			t.Fatal(err)
		}
	}
	return s
}

func TestKafkaHome_NeedsItsLevelAndSurvivesASnapshot(t *testing.T) {
	if err := configureKafka(stateAtLevel(t, kafkaHomeLevel-1), kafkaCluster(1), 1); !errors.Is(err, ErrInvalid) {
		t.Errorf("below the level: got %v", err)
	}
	s := stateAtLevel(t, kafkaHomeLevel, &TopicCreated{Topic: 1, Partitions: 1, Name: "t"}, &TopicGrown{1, 2})
	if version := s.AppendSnapshot(nil)[0]; version != addedPartitionsSnapshotVersion {
		t.Errorf("without a home the snapshot has version %d", version)
	}
	if err := configureKafka(s, kafkaCluster(1), 2); err != nil {
		t.Fatal(err)
	}
	snapshot := s.AppendSnapshot(nil)
	back, err := DecodeSnapshot(snapshot)
	if err != nil || !reflect.DeepEqual(back.KafkaHome(), s.KafkaHome()) || !back.KafkaHome().IsSecondary() ||
		!bytes.Equal(back.AppendSnapshot(nil), snapshot) {
		t.Fatalf("read back %+v, %v", back, err)
	}
	prefix := s.appendKafkaHomePrefix(nil)
	bad := [][]byte{append(bytes.Clone(prefix), snapshot...), bytes.Replace(snapshot, []byte(`"self"`), []byte(`"SELF"`), 1),
		bytes.Replace(snapshot, []byte(`"self":"g2"`), []byte(`"self":"g3"`), 1)}
	for n := range len(prefix) + 1 {
		bad = append(bad, snapshot[:n])
	}
	for _, b := range bad {
		if _, err := DecodeSnapshot(b); !errors.Is(err, ErrMalformed) {
			t.Errorf("%q: got %v", b, err)
		}
	}
}

func TestKafkaHome_TakesOnlyNewerMembersOfItsOwnController(t *testing.T) {
	s := stateAtLevel(t, kafkaHomeLevel)
	sameVersion, foreign, twice, left := kafkaCluster(2), kafkaCluster(3), kafkaCluster(3), kafkaCluster(4)
	sameVersion.LastSlot++
	foreign.ID++
	twice.Members[1].Slot = 0
	left.Members = left.Members[:1]
	for _, step := range []struct {
		what    string
		cluster kafkahome.Cluster
		as      byte
		want    error
		self    string
	}{
		{"joining", kafkaCluster(2), 2, nil, "g2"},
		{"the same again", kafkaCluster(2), 2, nil, "g2"},
		{"a deposed controller", kafkaCluster(1), 2, protocol.CodeStaleRoute, "g2"},
		{"a change without a version", sameVersion, 2, protocol.CodeStaleRoute, "g2"},
		{"another controller", foreign, 2, protocol.CodeRouteConflict, "g2"},
		{"equal broker ids", twice, 2, protocol.CodeInvalidRoute, "g2"},
		{"a restored copy", kafkaCluster(3), 7, nil, "g2"},
		{"leaving", left, 2, nil, ""},
		{"a deposed controller that would bring it back", kafkaCluster(3), 2, protocol.CodeStaleRoute, ""},
		{"joining another controller's", foreign, 1, nil, "g1"},
	} {
		if err := configureKafka(s, step.cluster, step.as); !errors.Is(err, step.want) || s.KafkaHome().Self != step.self {
			t.Fatalf("%s: got %v as %q, want %v as %q", step.what, err, s.KafkaHome().Self, step.want, step.self)
		}
	}
}

func TestKafkaHome_OnlyTheHomeAdoptsAPlainTopic(t *testing.T) {
	for cluster, adopts := range map[byte]bool{1: true, 2: false} {
		s := stateAtLevel(t, kafkaHomeLevel, &TopicCreated{Topic: 1, Partitions: 2, Name: "t"})
		if err := configureKafka(s, kafkaCluster(1), cluster); err != nil {
			t.Fatal(err)
		}
		r := protocol.TopicRoute{Topic: "t", ID: 1, Epoch: 1, State: protocol.RouteActive, KeyPartitions: 2}
		r.Shares = []protocol.Share{{Group: "g", ClusterID: [16]byte{cluster}, Addrs: []string{"host:1"}, Partitions: 2}}
		if _, err := s.PlanRoute(&r, [16]byte{cluster}); !errors.Is(err, protocol.CodeRouteConflict) {
			t.Errorf("SET_ROUTE would take the plain topic: %v", err)
		}
		_, planErr := s.PlanAdoption(&r, [16]byte{cluster})
		applyErr := s.Apply(s.MutationID()+1, 1, &RouteChanged{Route: Route{TopicRoute: r}, Owner: RouteOwner{cluster}})
		if (planErr == nil) != adopts || (applyErr == nil) != adopts {
			t.Errorf("cluster %d: got %v and %v", cluster, planErr, applyErr)
		}
		if _, err := DecodeSnapshot(s.AppendSnapshot(nil)); err != nil || s.TopicByName("t").ID != 1 {
			t.Errorf("cluster %d: %v", cluster, err)
		}
	}
}
