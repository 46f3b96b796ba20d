package kafkaimport

import (
	"maps"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/mortarmq/mortarmq/cmd/internal/exit"
)

func TestProgress_MissedOffsetsFailTheRun(t *testing.T) {
	g, p := newProgress(), partition{"t", 0}
	g.begin(map[partition]extent{p: {}}, nil)
	if err := g.checkComplete(); err != nil {
		t.Fatal(err)
	}
	if !g.missed(p, 10, 25) || g.missed(p, 10, 25) {
		t.Error("a loss must be reported exactly once")
	}
	if err := g.checkComplete(); exit.Code(err) != exit.Local {
		t.Errorf("got %v, want the exit code 1", err)
	}
}

func TestCopier_RefusesOnlyAStartThatKafkaNeverHad(t *testing.T) {
	c, p := newCopier(nil), partition{"t", 0}
	for _, step := range []struct {
		name         string
		ours, theirs int64
		refused      bool
	}{
		{"the copy is behind", 0, 10, false},
		{"another importer has raised the start", 20, 20, false},
		{"Kafka's new leader has a lower start", 20, 15, false},
		{"the copy was purged", 21, 20, true},
		{"Kafka has removed the same messages", 21, 21, false},
	} {
		ours, theirs := map[partition]extent{p: {start: step.ours}}, map[partition]extent{p: {start: step.theirs}}
		if err := c.checkStarts([]partition{p}, ours, theirs); (err != nil) != step.refused {
			t.Errorf("%s: got %v", step.name, err)
		}
	}
}

func TestLayout_NoticesGroupsWithoutACoordinator(t *testing.T) {
	offsets := &topic{name: "__consumer_offsets", leaders: []leader{{node: 1}, {node: 2}}}
	l := &layout{topics: map[string]*topic{offsets.name: offsets}}
	if err := l.checkCoordinators(); err != nil {
		t.Fatal(err)
	}
	offsets.leaders[1].node = -1
	if l.checkCoordinators() == nil {
		t.Error("a partition without a leader was accepted")
	}
}

func TestRevert_ATrailingGapChangesOffsets(t *testing.T) {
	for ourEnd, want := range map[int64]bool{5: true, 6: false} {
		later := &tail{ours: extent{end: ourEnd}, theirs: extent{end: 5}, row: revertRow{SameOffsets: true}}
		if got := (&reverter{tails: []*tail{later}}).rows()[0].SameOffsets; got != want {
			t.Errorf("ends %d and 5: got same_offsets %v", ourEnd, got)
		}
	}
}

func TestConfigs_RetentionSurvivesALimitOnTheirTotalSize(t *testing.T) {
	m, set := &move{note: t.Logf}, configs{"a": "1", "b": "2", retentionMs: "3"}
	got, err := m.validSubset(topicResource("t"), set, func(some configs) error {
		if len(some) > 2 {
			return kerr.InvalidConfig
		}
		return nil
	})
	if want := (configs{"a": "1", retentionMs: "3"}); err != nil || !maps.Equal(got, want) {
		t.Errorf("got %v, %v, want %v", got, err, want)
	}
}

// Release 0.5.0 did not record the positions at the switch.
func TestRevert_WithoutRecordedPositionsTheHigherOneStays(t *testing.T) {
	p := partition{"t", 0}
	at := func(offset int64) group { return group{positions: positions{p: {offset: offset}}} }
	back := &groupReturn{file: newSwitchFile(""), out: &transfer{source: groups{"g": at(10)}}}
	if back.keepsPosition("g", at(9), p) || !back.keepsPosition("g", at(11), p) {
		t.Error("Kafka must keep its position exactly if that is higher")
	}
}
