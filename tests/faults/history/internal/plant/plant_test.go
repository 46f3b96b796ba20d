package plant

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/tests/faults/history/check"
)

const s = time.Second

// recorded returns a valid history of 30 messages, one a second, which a slow worker starts from 100 s on. The first 6
// are purged. The odd ones have no confirmed position, and every fifth is an abandoned transaction.
func recorded() *check.History {
	h := &check.History{
		Groups:       []*check.Group{{Name: "g", Shared: true, Credit: 1, Created: 1, Started: 1}},
		Purges:       []check.Purge{{Before: check.Position{Sequence: 7}, Sent: 8 * s, Told: 9 * s}},
		Disturbances: []check.Disturbance{{From: 40 * s, To: 50 * s, Attempts: 2}},
		Rollbacks: []check.Rollback{
			{From: 20 * s, To: 25 * s, ReplicaGroup: "g1"}, {From: 200 * s, To: 201 * s, ReplicaGroup: "g0"},
		},
		Final:  check.Final{Removed: map[int]uint64{0: 6}, Read: 300 * s},
		Shifts: []check.Shift{{From: 1, To: 200 * s, ReplicaGroup: "g0"}},
		Homes:  map[int]string{0: "g0", 1: "g1"},
	}
	producer := &check.Producer{Name: "p", Once: true}
	for n := uint64(1); n <= 30; n++ {
		c, at, t := check.Content{Value: fmt.Sprintf("m%d:", n)}, check.Position{Sequence: n}, check.Time(n)*s
		m := &check.Message{Content: c, Producer: producer, Sent: t, Answered: t + 1, Outcome: check.Confirmed, At: at}
		if n%5 == 0 {
			m.Decision, m.Abandoned, m.At.Sequence = check.Commit, true, 0
		} else if n%2 == 1 {
			m.At = check.Position{Partition: -1}
		}
		h.Messages, h.Log = append(h.Messages, m), append(h.Log, check.Entry{Content: c, At: at, Stored: t})
		h.Jobs = append(h.Jobs, &check.Job{
			Content: c, At: at, Group: "g", Worker: "w", Attempt: 1, Result: check.Succeeded,
			Started: 100*s + t, Ended: 100*s + t + 1,
		})
	}
	h.Log = h.Log[6:]
	h.Replicas = []check.Replica{{Node: "n1", Log: h.Log, Removed: h.Removed}}
	return h
}

func TestRun_TheCheckerReportsEveryKind(t *testing.T) {
	h := recorded()
	if violations := check.Check(h); len(violations) > 0 {
		t.Fatal(violations)
	}
	counts, missed := Run(h, check.Check)
	want := Counts{
		{"lost", 24, 24, 24},
		{"lost unseen", 24, 21, 21}, // m7 may be purged, and m21 and m23 may have gone to the restored g1
		{"trimmed", 48, 48, 48},
		{"lost on a follower", 24, 24, 24},
		{"skipped", 30, 24, 24},
		{"dead-lettered", 30, 28, 28},
		{Kind: "given up unasked"}, // this needs an operator
		{"declined", 24, 24, 24},
		{Kind: "stepped back"}, {Kind: "redriven backwards"}, {Kind: "old partition count"}, // these need keys
		{"stamped ahead", 24, 24, 24},
		{"stamped behind", 24, 24, 24},
		{Kind: "delivered early"}, // this needs delays
		{Kind: "imported wrongly"},
		{Kind: "leader's epoch wrong"}, {Kind: "position's epoch too high"},
		{Kind: "id forgotten"}, {Kind: "cancel inverted"}, {Kind: "limits ignored"}, // these need a job queue
	}
	if len(missed) > 0 || !slices.Equal(counts, want) {
		t.Errorf("got %v, want %v; missed: %v", counts, want, missed)
	}
	if !reflect.DeepEqual(h, recorded()) {
		t.Error("planting has changed the history")
	}
}

func TestRun_TheCheckerReportsADelayThatIsCut(t *testing.T) {
	h := recorded()
	h.Messages[28].Delay, h.Messages[29].Delay = s, 6*s // the wrong clock may cost the first
	counts, missed := Run(h, check.Check)
	if !slices.Contains(counts, Count{"delivered early", 2, 1, 1}) || len(missed) > 0 {
		t.Errorf("got %v; missed: %v", counts, missed)
	}
}

type judge = func(*check.History) []check.Violation

// excusing returns a checker that accepts the loss of some messages.
func excusing(excused func(*check.Message) bool) judge {
	return func(h *check.History) []check.Violation {
		return slices.DeleteFunc(check.Check(h), func(v check.Violation) bool {
			return v.Rule == check.Lost && slices.ContainsFunc(h.Messages, func(m *check.Message) bool {
				return excused(m) && strings.HasPrefix(v.Text, m.String())
			})
		})
	}
}

// ignoring returns a checker that does not see a part of the history.
func ignoring(hide func(*check.History)) judge {
	return func(h *check.History) []check.Violation {
		partial := *h
		hide(&partial)
		return check.Check(&partial)
	}
}

func TestRun_NoticesALoophole(t *testing.T) {
	for name, lenient := range map[string]judge{
		"an unknown position matches every purge":  excusing(func(m *check.Message) bool { return m.At.Partition < 0 }),
		"a restore excuses abandoned transactions": excusing(func(m *check.Message) bool { return m.Abandoned }),
		"a restore excuses every replica group":    ignoring(func(h *check.History) { h.Homes = nil }),
		"timestamps may be in the future":          ignoring(func(h *check.History) { h.Read = 1000 * s }),
		"followers are not compared":               ignoring(func(h *check.History) { h.Replicas = nil }),
		"a fault is charged to the backlog": ignoring(func(h *check.History) {
			h.Groups = []*check.Group{{Name: "g", Shared: true, Created: 1, Started: 1}}
		}),
	} {
		if counts, missed := Run(recorded(), lenient); len(missed) == 0 {
			t.Errorf("%s: nothing was missed: %v", name, counts)
		}
	}
}
