package check

import (
	"slices"
	"testing"
)

func gapBeforeM3(h *History) {
	at := Position{0, 4}
	h.Messages[2].At, h.Log[2].At, h.Jobs[2].At = at, at, at
}

func paged(h *History) { h.PagesAborts = true }

func TestCheck_KafkaTransactions(t *testing.T) {
	// m2 and m3 form a transaction whose producer was killed.
	inDoubt := func(h *History) {
		for _, m := range h.Messages[1:] {
			m.Transaction, m.Decision, m.Outcome = "m3", Commit, Unknown
		}
	}
	// m2 is a transaction of its own.
	aborted := func(h *History) { h.Messages[1].Transaction, h.Messages[1].Decision = "m2", Abort }
	hideM2 := func(h *History) { h.Log = slices.Delete(h.Log, 1, 2) }
	skipM2 := func(h *History) { h.Jobs = slices.Delete(h.Jobs, 1, 2) }
	moveM3 := func(h *History) { h.Log[1].At.Sequence, h.Jobs[1].At.Sequence, h.Messages[2].At.Sequence = 4, 4, 4 }
	answered := func(at Time) edit {
		return func(h *History) { h.Messages[1].Answered = at }
	}
	// m1 was confirmed this long after m2 was sent.
	overlap := func(d Time) edit {
		return func(h *History) { h.Messages[0].Answered = h.Messages[1].Sent + d }
	}
	stopsAtM1 := []edit{aborted, answered(6 * s), hideM2, skipM2, purge(3, 5*s)}
	intact := func(h *History) { h.Removed[0] = 0 }
	lostOne := func(h *History) { h.Log, h.Removed[0] = h.Log[1:], 1 }
	for name, c := range map[string]struct {
		edits []edit
		want  []Rule
	}{
		"all of it is stored":            {[]edit{inDoubt}, nil},
		"none of it is stored":           {[]edit{inDoubt, unstored, unhandled, hideM2, skipM2}, nil},
		"an abort leaves a gap":          {[]edit{aborted, hideM2, skipM2}, nil},
		"its start is missing":           {[]edit{inDoubt, hideM2, skipM2}, []Rule{Partial}},
		"its end is missing":             {[]edit{inDoubt, unstored, unhandled}, []Rule{Partial}},
		"a gap exceeds what is aborted":  {[]edit{aborted, hideM2, skipM2, moveM3}, []Rule{Misplaced}},
		"a group gets what is aborted":   {[]edit{aborted, hideM2}, []Rule{Phantom}},
		"a purge cuts it":                {[]edit{inDoubt, purge(3, 5*s), lostTwo}, nil},
		"compaction cuts it":             {[]edit{inDoubt, compacted, intact, hideM2}, nil},
		"a control record follows it":    {[]edit{paged, aborted, hideM2, skipM2, moveM3}, nil},
		"a control record lacks a cause": {[]edit{paged, gapBeforeM3}, []Rule{Misplaced}},
		"a purge ends before its gap":    {[]edit{inDoubt, hideM2, skipM2, purge(2, 5*s), lostOne}, []Rule{Partial}},
		"it stops a purge while open":    {[]edit{aborted, answered(6 * s), hideM2, skipM2, purge(3, 5*s), lostOne}, nil},
		"it begins before its message":   {append(stopsAtM1, overlap(1)), nil},
		"it begins before it is sent":    {append(stopsAtM1, overlap(-1)), []Rule{Resized}},
		"it stops a purge once ended":    {[]edit{aborted, hideM2, skipM2, purge(3, 5*s), lostOne}, []Rule{Resized}},
		"it stops a purge too early":     {[]edit{aborted, answered(6 * s), hideM2, skipM2, purge(3, 5*s)}, []Rule{Resized}},
	} {
		if rules, violations := rulesBroken(c.edits); !slices.Equal(rules, c.want) {
			t.Errorf("%s: got %v, want %v", name, violations, c.want)
		}
	}
}
