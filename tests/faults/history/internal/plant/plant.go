// Package plant tests the checker on a recorded history. It damages copies of the history in ways that nothing in the
// run can explain, and requires the checker to report each damaged message.
//
// It shares no logic with package check, so that an excuse that is too wide there is not repeated here.
package plant

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/mortarmq/mortarmq/tests/faults/history/check"
)

// Missed is the rule that the checker reports what was planted.
const Missed check.Rule = "missed"

// rounds is how many copies of a history share the faults of one kind. Each message is damaged in one of them, so that
// its neighbors are intact.
const rounds = 3

// fault is the damage to one message, with the violation that it must cause.
type fault struct {
	rule check.Rule
	// words are the first three of the violation's text, or the first five for check.Unfinished.
	words string
	// excusable is set if something in the run may have had the same effect.
	excusable bool
}

var kinds = []struct {
	name  string
	plant func(*trial) []fault
}{
	{"lost", (*trial).lose},
	{"lost unseen", (*trial).loseUnseen},
	{"trimmed", (*trial).trim},
	{"lost on a follower", (*trial).loseOnFollowers},
	{"skipped", (*trial).skip},
	{"dead-lettered", (*trial).deadLetter},
	{"given up unasked", (*trial).misdirectGiveUps},
	{"declined", (*trial).decline},
	{"stepped back", (*trial).stepBack},
	{"redriven backwards", (*trial).reverseLetters},
	{"old partition count", (*trial).growEarlier},
	{"stamped ahead", (*trial).stampAhead},
	{"stamped behind", (*trial).stampBehind},
	{"delivered early", (*trial).deliverEarly},
	{"imported wrongly", (*trial).damageImport},
	{"leader's epoch wrong", (*trial).misstateEpochs},
	{"position's epoch too high", (*trial).overstatePositions},
	{"id forgotten", (*trial).forgetIDs},
	{"cancel inverted", (*trial).invertCancels},
	{"limits ignored", (*trial).ignoreLimits},
}

// Count is the result for one kind of fault. Required are those that nothing can explain, and Reported those of them
// that the checker reported.
type Count struct {
	Kind                        string
	Planted, Required, Reported int
}

// Counts has every kind of fault.
type Counts []Count

func (counts Counts) String() string {
	var parts []string
	for _, c := range counts {
		parts = append(parts, fmt.Sprintf("%s %d/%d/%d", c.Kind, c.Reported, c.Required, c.Planted))
	}
	return strings.Join(parts, ", ") + " (reported/required/planted)"
}

// Run plants faults in copies of h, which must have no violations, and returns a violation for each that judge missed.
func Run(h *check.History, judge func(*check.History) []check.Violation) (counts Counts, missed []check.Violation) {
	for _, kind := range kinds {
		count := Count{Kind: kind.name}
		for round := range rounds {
			t := newTrial(h, round)
			faults := kind.plant(t)
			count.Planted += len(faults)
			if faults = slices.DeleteFunc(faults, func(f fault) bool { return f.excusable }); len(faults) == 0 {
				continue
			}
			count.Required += len(faults)
			reported := faultsOf(judge(&t.History))
			for _, f := range faults {
				if reported[f] {
					count.Reported++
					continue
				}
				text := fmt.Sprintf("the checker did not report a planted fault (%s): %s", kind.name, f.words)
				missed = append(missed, check.Violation{Rule: Missed, Text: text})
			}
		}
		counts = append(counts, count)
	}
	return counts, missed
}

func faultsOf(violations []check.Violation) map[fault]bool {
	faults := map[fault]bool{}
	for _, v := range violations {
		words, n := strings.Fields(v.Text), 3
		if v.Rule == check.Unfinished {
			n = 5
		}
		faults[fault{rule: v.Rule, words: strings.Join(words[:min(n, len(words))], " ")}] = true
	}
	return faults
}

// trial is a copy of a history that may be damaged. Messages and jobs are shared, so they are replaced, not changed.
type trial struct {
	check.History
	round    int
	replicas []check.Replica
	// The maps are by message id. victims are this round's share of the messages.
	messages map[string]*check.Message
	victims  map[string]bool
	jobs     map[string][]*check.Job
}

func newTrial(h *check.History, round int) *trial {
	t := &trial{
		History: *h, round: round, replicas: h.Replicas,
		messages: map[string]*check.Message{}, victims: map[string]bool{}, jobs: map[string][]*check.Job{},
	}
	t.Log, t.Jobs, t.Letters = slices.Clone(h.Log), slices.Clone(h.Jobs), slices.Clone(h.Letters)
	t.Removed = maps.Clone(h.Removed)
	t.Replicas, t.Readers = nil, nil // intact logs would give a loss away
	for i, m := range h.Messages {
		t.messages[m.ID()], t.victims[m.ID()] = m, i%rounds == round
	}
	for _, j := range h.Jobs {
		if j.At.Sequence > 0 { // not a transaction's check
			t.jobs[j.ID()] = append(t.jobs[j.ID()], j)
		}
	}
	return t
}
