package metadata

import (
	"encoding/hex"
	"errors"
	"reflect"
	"testing"

	"github.com/mortarmq/mortarmq/protocol"
)

func TestDefinitionStamped_KeepsItsEncodingAndNeedsLevel3(t *testing.T) {
	const frozen = "010f" + "0001" + "0000000000000007" + "09000000000000000000000000000000" +
		"00000001" + "0001" + "0000000000000005"
	stamp := &DefinitionStamped{Topic: 1, Stamp: Stamp{7, [16]byte{9}}, Groups: []StampedGroup{{1, 5}}}
	encoded := AppendMutation(nil, stamp)
	if got := hex.EncodeToString(encoded); got != frozen {
		t.Errorf("encoded as %s", got)
	}
	if decoded, err := DecodeMutation(encoded); err != nil || !reflect.DeepEqual(decoded, stamp) {
		t.Errorf("decoded as %+v, %v", decoded, err)
	}

	s := NewState()
	apply := func(m Mutation) error { return s.Apply(s.MutationID()+1, 1, m) }
	route := protocol.TopicRoute{Topic: "t", ID: 1, Epoch: 1, State: protocol.RouteActive, KeyPartitions: 1,
		Shares: []protocol.Share{{Group: "a", ClusterID: [16]byte{9}, Addrs: []string{"h:1"}, Partitions: 1}}}
	share := &TopicCreated{Topic: 1, Partitions: 1, Name: "t"}
	if err := errors.Join(apply(&FeatureLevel{Level: 2}),
		apply(&RouteChanged{Route: Route{TopicRoute: route}, Owner: RouteOwner{9}, Share: share}),
		apply(&GroupCreated{Group: 1, Topic: 1, Name: "g"})); err != nil {
		t.Fatal(err)
	}
	if err := apply(stamp); !errors.Is(err, ErrInvalid) || s.AppendSnapshot(nil)[0] != routesSnapshotVersion {
		t.Errorf("at level 2: %v, snapshot version %d", err, s.AppendSnapshot(nil)[0])
	}
	if err := errors.Join(apply(&FeatureLevel{Level: 3}), apply(stamp)); err != nil {
		t.Fatal(err)
	}
	snapshot := s.AppendSnapshot(nil)
	for n := range snapshot {
		if _, err := DecodeSnapshot(snapshot[:n]); !errors.Is(err, ErrMalformed) {
			t.Fatalf("the first %d bytes of a snapshot: %v", n, err)
		}
	}
	restored, err := DecodeSnapshot(snapshot)
	if err != nil || restored.Topic(1).Stamp != stamp.Stamp || restored.Group(1).DefinedID != 5 {
		t.Errorf("the snapshot lacks the stamp: %v", err)
	}
}
