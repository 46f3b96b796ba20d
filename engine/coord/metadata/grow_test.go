package metadata

import (
	"bytes"
	"errors"
	"testing"

	"github.com/mortarmq/mortarmq/internal/testkit/fixture"
	"github.com/mortarmq/mortarmq/protocol"
)

// grown returns base with two more partitions in its topic, and with a group and a member that came afterwards.
func grown(t *testing.T) *State {
	t.Helper()
	s := base(t)
	applyNext(t, s, &FeatureLevel{Level: 3}, &TopicTrimmed{Topic: 1, Parts: []TrimmedPart{{2, 9}}},
		&TopicGrown{Topic: 1, Partitions: 5},
		&GroupCreated{Group: 2, Topic: 1, Name: "later"}, &MemberJoined{Group: 1, Member: 9, MembershipEpoch: 3})
	return s
}

func TestTopicGrown_RemembersWhoIsOlderThanThePartitions(t *testing.T) {
	s := grown(t)
	for _, s := range []*State{s, reloaded(t, s)} {
		topic, g := s.Topic(1), s.Group(1)
		got := [...]int{int(topic.Partitions), int(topic.Added), len(g.Parts), int(g.Added), int(g.Members[0].Added),
			int(g.Members[2].Added), int(s.Group(2).Added), int(topic.First(2)), s.partitionCount, s.cursorCount}
		if want := [...]int{5, 2, 5, 2, 2, 0, 0, 9, 5, 10}; got != want {
			t.Errorf("got %v, want %v", got, want)
		}
		applyNext(t, s, &TopicTrimmed{Topic: 1, Parts: []TrimmedPart{{4, 2}}}, &TopicDeleted{Topic: 1})
		if s.partitionCount != 0 || s.cursorCount != 0 || s.AppendSnapshot(nil)[0] == addedPartitionsSnapshotVersion {
			t.Errorf("the deletion left %d partitions and %d assignments", s.partitionCount, s.cursorCount)
		}
	}
}

func TestTopicGrown_SnapshotKeepsItsBytesAndRefusesOthers(t *testing.T) {
	b := grown(t).AppendSnapshot(nil)
	want := fixture.Hex(t, `06 00000004  0001 0000 0000000000000000 0002  0001 0001 0000000000000000 0002
		0001 0001 0000000000000004 0002  0001 0001 0000000000000008 0002`)
	if !bytes.HasPrefix(b, want) {
		t.Fatalf("the snapshot is %x, want the prefix %x", b, want)
	}
	for i := range want {
		if _, err := DecodeSnapshot(b[:i+1]); err == nil {
			t.Errorf("the first %d bytes are accepted", i+1)
		}
		damaged := bytes.Clone(b)
		damaged[i] ^= 0x40
		if _, err := DecodeSnapshot(damaged); err == nil {
			t.Errorf("a change of byte %d is accepted", i)
		}
	}
}

func TestTopicGrown_RefusesWhatContradictsTheState(t *testing.T) {
	if tryApply(base(t), &TopicGrown{Topic: 1, Partitions: 4}) == nil {
		t.Error("a topic grew at the first feature level")
	}
	for _, m := range []*TopicGrown{{2, 6}, {1, 5}, {1, 4}, {1, MaxPartitionsPerTopic + 1}} {
		if tryApply(grown(t), m) == nil {
			t.Errorf("%+v was applied", m)
		}
	}
}

func TestCheckGrowth_CountsWhatIsPending(t *testing.T) {
	s := grown(t)
	applyNext(t, s, &TopicCreated{Topic: 2, Partitions: 1, Name: "$dlq.g"})
	if cursors, err := s.CheckGrowth(s.Topic(1), 8, 0, 0); cursors != 6 || err != nil {
		t.Errorf("three partitions for two groups: %d cursors, %v", cursors, err)
	}
	for name, c := range map[string]struct {
		topic, count        uint16
		partitions, cursors int
	}{
		"fewer":               {1, 4, 0, 0},
		"beyond the topic's":  {1, MaxPartitionsPerTopic + 1, 0, 0},
		"beyond the broker's": {1, 6, MaxPartitions - 6, 0},
		"too many cursors":    {1, 6, 0, MaxAssignments - 11},
		"dead letters":        {2, 2, 0, 0},
	} {
		_, err := s.CheckGrowth(s.Topic(c.topic), c.count, c.partitions, c.cursors)
		if !errors.Is(err, protocol.CodeInvalidPartitions) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestCheckSameTopic_AcceptsEveryCountSinceTheCreation(t *testing.T) {
	topic := grown(t).Topic(1)
	for count, want := range []bool{true, false, false, true, true, true, false} {
		if err := topic.CheckSameTopic(uint16(count), nil); (err == nil) != want {
			t.Errorf("%d partitions: %v", count, err)
		}
	}
}
