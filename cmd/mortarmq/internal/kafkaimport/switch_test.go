package kafkaimport

import (
	"testing"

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
