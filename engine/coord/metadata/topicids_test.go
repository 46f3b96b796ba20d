package metadata

import (
	"bytes"
	"errors"
	"testing"
)

func applyNext(t *testing.T, s *State, mutations ...Mutation) {
	t.Helper()
	for _, m := range mutations {
		decoded, err := DecodeMutation(AppendMutation(nil, m))
		if err == nil {
			err = s.Apply(s.MutationID()+1, 1, decoded)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

func anyID(uint16) bool { return true }

func TestTopicIDs_AreReusedOldestFirstAfterRelease(t *testing.T) {
	s := NewState()
	for i, name := range []string{"a", "b", "c", "d"} {
		applyNext(t, s, &TopicCreated{Topic: uint16(i + 1), Partitions: 1, Name: name})
	}
	applyNext(t, s, &TopicDeleted{Topic: 4}, &FeatureLevel{Level: 2}, &TopicDeleted{Topic: 3}, &TopicDeleted{Topic: 1}, &TopicDeleted{Topic: 2})
	if err := s.Apply(s.MutationID()+1, 1, &TopicCreated{Topic: 4, Partitions: 1, Name: "x"}); !errors.Is(err, ErrInvalid) {
		t.Fatalf("reusing an id before its release: %v", err)
	}
	applyNext(t, s, &TopicIDsReleased{Count: 3})
	inc, snapshot := s.MutationID(), s.AppendSnapshot(nil)
	s, err := DecodeSnapshot(snapshot)
	if err != nil || !bytes.Equal(s.AppendSnapshot(nil), snapshot) {
		t.Fatalf("the snapshot does not round-trip: %v", err)
	}
	if !s.IncarnationDeleted(3, 0) || s.IncarnationDeleted(3, inc) || !s.IncarnationDeleted(2, 0) || s.IncarnationDeleted(2, inc+1) {
		t.Error("IncarnationDeleted confuses incarnations")
	}
	for _, step := range []struct {
		name string
		want uint16
	}{{"x", 4}, {"c", 1}, {"y", 3}} {
		if got := s.ReusableTopicID(step.name, anyID); got != step.want {
			t.Fatalf("%s gets id %d, want %d", step.name, got, step.want)
		}
		applyNext(t, s, &TopicCreated{Topic: step.want, Partitions: 1, Name: step.name})
	}
	if got := s.ReusableTopicID("z", anyID); got != 0 {
		t.Errorf("id %d is offered before its release", got)
	}
}

func TestTopicIDs_OneNameCanBeRecreatedForever(t *testing.T) {
	s := NewState()
	applyNext(t, s, &FeatureLevel{Level: 2})
	for id := uint16(1); id <= sameNameReuseThreshold; id++ {
		applyNext(t, s, &TopicCreated{Topic: id, Partitions: 1, Name: "t"}, &TopicDeleted{Topic: id})
	}
	applyNext(t, s, &TopicIDsReleased{Count: sameNameReuseThreshold - 1})
	if got := s.ReusableTopicID("t", anyID); got != 0 {
		t.Errorf("the name gets id %d back too early", got)
	}
	applyNext(t, s, &TopicIDsReleased{Count: 1})
	if got := s.ReusableTopicID("t", anyID); got != 1 {
		t.Errorf("the name gets id %d, want its oldest", got)
	}
}
