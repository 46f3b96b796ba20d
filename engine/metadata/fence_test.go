package metadata

import (
	"errors"
	"testing"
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
