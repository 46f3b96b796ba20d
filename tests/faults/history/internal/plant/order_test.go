package plant

import (
	"fmt"
	"slices"
	"testing"

	"github.com/mortarmq/mortarmq/tests/faults/history/check"
)

// keyed returns a valid history of six messages with one key, handled during a transfer. The first three are rejected
// and redriven. The others go to an added partition.
func keyed() *check.History {
	h := &check.History{
		Groups:       []*check.Group{{Name: "g", Shared: true, Created: 1, Started: 1}},
		Changes:      []check.Change{{Setting: check.Setting{Group: "g", Name: check.Ordered}, Value: "true", Told: 1}},
		Growths:      []check.Growth{{Partitions: 2, Sent: 3 * s, Told: 4 * s}},
		Redrives:     []check.RedriveRequest{{Group: "g", Sent: 10 * s, Told: 11 * s}},
		Disturbances: []check.Disturbance{{From: s, To: 9 * s, Planned: true}},
		Final:        check.Final{Removed: map[int]uint64{0: 0, 1: 0}},
	}
	store := func(e check.Entry, t check.Time, r check.Result) {
		h.Log, h.Jobs = append(h.Log, e), append(h.Jobs, &check.Job{
			Content: e.Content, At: e.At, Group: "g", Attempt: 1, Result: r, Started: t, Ended: t + 1,
		})
	}
	producer := &check.Producer{Name: "p", Once: true, Ordered: true, Started: 2}
	for n := range 6 {
		c, t := check.Content{Key: "k", Value: fmt.Sprintf("m%d:", n)}, check.Time(n+1)*s
		at := check.Position{Partition: n / 3, Sequence: uint64(n%3 + 1)}
		h.Messages = append(h.Messages,
			&check.Message{Content: c, Producer: producer, Sent: t, Answered: t + 1, Outcome: check.Confirmed, At: at})
		store(check.Entry{Content: c, At: at}, t+2, []check.Result{check.Rejected, check.Succeeded}[at.Partition])
	}
	for _, m := range h.Messages[:3] {
		h.Letters = append(h.Letters,
			check.Letter{Content: m.Content, Group: "g", Reason: "rejected", Sequence: m.At.Sequence, Written: m.Sent})
		at := check.Position{Sequence: m.At.Sequence + 3}
		store(check.Entry{Content: m.Content, At: at, RedrivenTo: "g"}, m.Sent+20*s, check.Succeeded)
	}
	return h
}

func TestRun_TheCheckerReportsEveryBreachOfAKeysOrder(t *testing.T) {
	if violations := check.Check(keyed()); len(violations) > 0 {
		t.Fatal(violations)
	}
	counts, missed := Run(keyed(), check.Check)
	want := Counts{{"stepped back", 2, 2, 2}, {"redriven backwards", 2, 2, 2}, {"old partition count", 1, 1, 1}}
	if len(missed) > 0 || slices.ContainsFunc(want, func(c Count) bool { return !slices.Contains(counts, c) }) {
		t.Errorf("got %v; missed: %v", counts, missed)
	}
	lenient := ignoring(func(h *check.History) { h.Disturbances = []check.Disturbance{{From: s, To: 9 * s}} })
	if _, missed := Run(keyed(), lenient); len(missed) != 2 {
		t.Errorf("a checker that treats a transfer as a crash missed %v", missed)
	}
}

func TestRun_AShareJobThatKeptATransferWaitingNeedNotBeReported(t *testing.T) {
	for shareConsumer, required := range map[bool]int{false: 2, true: 1} {
		h := keyed()
		h.Disturbances[0].To = 30 * s
		h.Jobs[3].ShareConsumer = shareConsumer
		for _, j := range h.Jobs[4:6] { // the next jobs of its key start 9 s later
			j.Started, j.Ended = j.Started+9*s, j.Ended+9*s
		}
		counts, missed := Run(h, check.Check)
		if len(missed) > 0 || !slices.Contains(counts, Count{"stepped back", 2, required, required}) {
			t.Errorf("share consumer: %t; got %v; missed: %v", shareConsumer, counts, missed)
		}
	}
}
