package metadata

import (
	"errors"
	"testing"

	"github.com/mortarmq/mortarmq/internal/feature"
)

func TestWriteFence_IsInSnapshotsButNotInBackups(t *testing.T) {
	s := NewState()
	if err := s.Apply(1, 1, &WriteFence{On: true}); !errors.Is(err, ErrInvalid) {
		t.Fatalf("a fence at the base level: %v", err)
	}
	if err := s.Apply(1, 1, &FeatureLevel{Level: 2}); err != nil {
		t.Fatal(err)
	}
	for _, on := range []bool{true, false} {
		m, err := DecodeMutation(AppendMutation(nil, &WriteFence{On: on}))
		if err == nil {
			err = s.Apply(s.MutationID()+1, 1, m)
		}
		saved, savedErr := DecodeSnapshot(s.AppendSnapshot(nil))
		copied, copiedErr := DecodeSnapshot(s.AppendUnfencedSnapshot(nil))
		if err := errors.Join(err, savedErr, copiedErr); err != nil {
			t.Fatal(err)
		}
		if s.Fenced() != on || saved.Fenced() != on || copied.Fenced() || saved.FeatureLevel() != 2 {
			t.Errorf("set to %v: state %v, snapshot %v at level %d, backup %v", on, s.Fenced(), saved.Fenced(), saved.FeatureLevel(), copied.Fenced())
		}
	}
}

func TestWriteFence_GetsANewIDOnlyAfterItWasLifted(t *testing.T) {
	s := NewState()
	for i, step := range []struct {
		mutation Mutation
		want     uint64
	}{
		{&FeatureLevel{Level: uint16(feature.FenceIDs.Level) - 1}, 0},
		{&WriteFence{On: true}, 0},
		{&FeatureLevel{Level: uint16(feature.FenceIDs.Level)}, 0},
		{&WriteFence{On: true}, 0},
		{&WriteFence{}, 0},
		{&WriteFence{On: true}, 6},
		{&WriteFence{On: true}, 6},
		{&WriteFence{}, 0},
		{&WriteFence{On: true}, 9},
	} {
		err := s.Apply(s.MutationID()+1, 1, step.mutation)
		saved, savedErr := DecodeSnapshot(s.AppendSnapshot(nil))
		_, copiedErr := DecodeSnapshot(s.AppendUnfencedSnapshot(nil))
		if err := errors.Join(err, savedErr, copiedErr); err != nil {
			t.Fatal(err)
		}
		if s.FenceID() != step.want || saved.FenceID() != step.want {
			t.Errorf("step %d: the id is %d, and %d in a snapshot; want %d", i, s.FenceID(), saved.FenceID(), step.want)
		}
	}
}
