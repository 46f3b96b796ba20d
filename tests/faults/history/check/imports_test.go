package check

import (
	"slices"
	"strings"
	"testing"
)

// importHistory has the messages a, b and c at the sequences 3, 4 and 9.
func importHistory() *History {
	source := []Entry{
		{Content: Content{Value: "a:"}, At: Position{Sequence: 3}},
		{Content: Content{Value: "b:"}, At: Position{Sequence: 4}},
		{Content: Content{Value: "c:"}, At: Position{Sequence: 9}},
	}
	return &History{Import: Import{
		Source:  source,
		Appends: []Append{{At: source[0].At, Stored: 3, Sent: 10, Told: 11}},
		Reads:   []Read{{Reader: "n0", From: 1, Next: 12, Log: slices.Clone(source)}},
	}}
}

func TestCheck_AnImportKeepsEveryOffset(t *testing.T) {
	again := func(h *History) {
		h.Import.Appends = append(h.Import.Appends, Append{At: Position{Sequence: 3}, Stored: 3, Sent: 30, Told: 31})
	}
	inGap := Entry{At: Position{Sequence: 10}}
	for name, c := range map[string]struct {
		change func(*History, *Read)
		want   string
	}{
		"intact":           {func(*History, *Read) {}, ""},
		"a part is read":   {func(_ *History, r *Read) { r.From, r.Next, r.Log = 4, 9, r.Log[1:2] }, ""},
		"the first is out": {func(_ *History, r *Read) { r.From, r.Log = 3, r.Log[1:] }, "n0 lacks a"},
		"the last is out":  {func(_ *History, r *Read) { r.Next, r.Log = 10, r.Log[:2] }, "n0 lacks c"},
		"a gap is closed":  {func(_ *History, r *Read) { r.Log[2].At.Sequence = 5 }, "n0 moves c"},
		"a gap is filled":  {func(_ *History, r *Read) { r.Log = append(r.Log, inGap) }, "n0 invents 0/10"},
		"read twice":       {func(_ *History, r *Read) { r.Log = append(r.Log, r.Log[2]) }, "n0 repeats c"},
		"out of order":     {func(_ *History, r *Read) { slices.Reverse(r.Log[1:]) }, "n0 reorders b"},
		"stored elsewhere": {func(h *History, _ *Read) { h.Import.Appends[0].Stored = 1 }, "entry 0/3 renumbered"},
		"stored again":     {func(h *History, _ *Read) { again(h) }, "entry 0/3 confirmed"},
		"stored again after a restore": {func(h *History, _ *Read) {
			again(h)
			h.Rollbacks = []Rollback{{From: 5, To: 20}}
		}, ""},
		"stored again although the backup had it": {func(h *History, _ *Read) {
			again(h)
			h.Rollbacks = []Rollback{{From: 12, To: 20}}
		}, "entry 0/3 confirmed"},
	} {
		h := importHistory()
		c.change(h, &h.Import.Reads[0])
		got := Check(h)
		reported := len(got) == 1 && got[0].Rule == Imported && strings.HasPrefix(got[0].Text, c.want)
		if (c.want == "" && len(got) > 0) || (c.want != "" && !reported) {
			t.Errorf("%s: got %v, want %q", name, got, c.want)
		}
	}
}
