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
