package stat

import (
	"maps"
	"slices"
	"strings"
	"testing"
)

func TestUnrelatedGroups_NeedsEvidenceForEveryShare(t *testing.T) {
	held := map[string][]uint64{"g1": {1}, "g2": {1, 2}}
	for name, c := range map[string]struct {
		home, other *LetterSources
		want        string
	}{
		"no report":             {nil, &LetterSources{Unread: []uint64{1, 2}}, ""},
		"no plain topic":        {&LetterSources{Held: held, Unread: []uint64{1, 2}}, nil, ""},
		"nothing known":         {&LetterSources{Plain: true, Held: held}, nil, ""},
		"one topic ruled out":   {&LetterSources{Plain: true, Held: held, Unread: []uint64{1}}, nil, "g1"},
		"two reports combined":  {&LetterSources{Plain: true, Held: held, Unread: []uint64{1}}, &LetterSources{Unread: []uint64{2}}, "g1 g2"},
		"read in another share": {&LetterSources{Plain: true, Held: held, Unread: []uint64{1, 2}}, &LetterSources{Read: []uint64{2}}, "g1"},
	} {
		if got := strings.Join(slices.Sorted(maps.Keys(UnrelatedGroups(c.home, []*LetterSources{c.other}))), " "); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
