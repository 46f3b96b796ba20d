package check

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

const s = time.Second

// honest returns a history that keeps every promise. A producer publishes m1 to m3 at 1 s, 2 s and 3 s, and an ordered
// group finishes each of them 10 s later.
func honest() *History {
	p := &Producer{Name: "p", Once: true, Ordered: true, Persistent: true}
	h := &History{
		Groups: []*Group{{Name: "g", Created: 1, Started: 1}},
		Changes: []Change{
			{Setting{"", RetentionMs}, "0", 1},
			{Setting{"g", Ordered}, "true", 1},
		},
		Final: Final{Removed: map[int]uint64{}, Views: []View{{Setting{"", RetentionMs}, "g0", "0"}}},
	}
	for n := range Time(3) {
		c, at := Content{"k", "h", fmt.Sprintf("m%d:text", n+1)}, Position{0, uint64(n + 1)}
		h.Messages = append(h.Messages, &Message{
			Content: c, Producer: p, Sent: (n + 1) * s, Answered: (n+1)*s + 1, Outcome: Confirmed, At: at,
		})
		h.Log = append(h.Log, Entry{Content: c, At: at})
		h.Jobs = append(h.Jobs, &Job{
			Content: c, At: at, Group: "g", Worker: "w", Attempt: 1, Result: Succeeded,
			WorkerStarted: 1, Started: (n + 11) * s, Ended: (n+11)*s + 1, Acknowledged: (n+11)*s + 2,
		})
	}
	return h
}

type edit func(h *History)

// These edits are about m3 unless they say otherwise.

func unstored(h *History)  { h.Log = h.Log[:2] }
func unhandled(h *History) { h.Jobs = h.Jobs[:2] }
func unordered(h *History) { h.Changes[1].Value = "false" }
func spread(h *History)    { h.Spread = true }
func shared(h *History)    { h.Groups[0].Shared = true }
func byOffset(h *History)  { h.Groups[0].ByOffset = true }
func oversized(h *History) { h.Messages[2].Oversized = true }

func outcome(o Outcome) edit { return func(h *History) { h.Messages[2].Outcome = o } }

func decided(d Decision) edit { return func(h *History) { h.Messages[2].Decision = d } }

func promising(p Producer) edit { return func(h *History) { *h.Messages[0].Producer = p } }

// storedTwice has the group finish a second copy at 20 s.
func storedTwice(h *History) {
	h.Log = append(h.Log, Entry{Content: h.Log[2].Content, At: Position{0, 4}})
	again(1, 0)(h)
	h.Jobs[3].At.Sequence = 4
}

// refusal adds an oversized message that was refused at the given time. m3 is in flight from 3 s to 4 s.
func refusal(at Time) edit {
	return func(h *History) {
		h.Messages[2].Answered = 4 * s
		h.Messages = append(h.Messages, &Message{
			Content: Content{Value: "m4:"}, Producer: h.Messages[0].Producer, Oversized: true,
			Sent: 2 * s, Answered: at, Outcome: Refused,
		})
	}
}

func renumbers(h *History) { h.Messages[0].Producer.RenumbersAfterRefusal = true }

// renumbersFirst follows refusal, and gives the refused message a key. m1 has been confirmed with the key k.
func renumbersFirst(key string) edit {
	return func(h *History) { h.Messages[0].Producer.RenumbersFirstBatches, h.Messages[3].Key = true, key }
}

// newKeyAt adds a later message with the key "new", which the group finishes at 30 s.
func newKeyAt(at Position) edit {
	return func(h *History) {
		m, j := *h.Messages[0], *h.Jobs[0]
		m.Content, m.At, m.Sent, m.Answered = Content{Key: "new", Value: "m5:"}, at, 5*s, 6*s
		j.Content, j.At, j.Started, j.Ended, j.Acknowledged = m.Content, at, 30*s, 30*s+1, 30*s+2
		h.Messages, h.Jobs = append(h.Messages, &m), append(h.Jobs, &j)
		h.Log = append(h.Log, Entry{Content: m.Content, At: at})
	}
}

func sharesRefusals(h *History) { h.Messages[0].Producer.SharesRefusals = true }

func cautious(h *History) { h.Messages[0].Producer.FailsWhenForgotten = true }

// failsInAFault has m3 fail after a fault that began while it was in flight.
func failsInAFault(h *History) {
	h.Messages[2].Outcome, h.Messages[2].Answered = Failed, 5*s
	disturbed(Disturbance{From: 4 * s, To: 5 * s})(h)
}

func sentBeforeM2(h *History) { h.Messages[1], h.Messages[2] = h.Messages[2], h.Messages[1] }

func startedBeforeM2(h *History) { h.Jobs[2].Started = h.Jobs[1].Started - 1 }

func compacted(h *History)     { h.Compacted = true }
func firstReplaced(h *History) { h.Log = h.Log[1:] }

func trimmed(h *History) { h.Log, h.Removed[0] = nil, 3 }

// retention makes a change, and has the broker report its value.
func retention(value string, told Time) edit {
	return func(h *History) {
		h.Changes, h.Views[0].Value = append(h.Changes, Change{Setting{"", RetentionMs}, value, told}), value
	}
}

func view(name, source, value string) edit {
	return func(h *History) { h.Views = append(h.Views, View{Setting{"", name}, source, value}) }
}

func rollback(from, to Time) edit {
	return func(h *History) { h.Rollbacks = append(h.Rollbacks, Rollback{From: from, To: to}) }
}

// again runs m3 once more at 20 s.
func again(workerStarted, acknowledged Time) edit {
	return func(h *History) {
		j := *h.Jobs[2]
		j.WorkerStarted, j.Started, j.Ended, j.Acknowledged = workerStarted, 20*s, 20*s+1, acknowledged
		h.Jobs = append(h.Jobs, &j)
	}
}

// deadLettered gives m3 up at 20 s after three attempts, of which handlers saw these.
func deadLettered(reason string, results ...Result) edit {
	return func(h *History) {
		j := *h.Jobs[2]
		unhandled(h)
		for _, r := range results {
			j := j
			j.Result, j.Acknowledged = r, 0
			h.Jobs = append(h.Jobs, &j)
		}
		h.Letters = append(h.Letters, Letter{j.Content, "g", reason, 3, 3, 20 * s, 21 * s, 0})
	}
}

func disturbed(d Disturbance) edit {
	return func(h *History) { h.Disturbances = append(h.Disturbances, d) }
}

// abandoned leaves m3 to a producer group, unpublished.
func abandoned(h *History) {
	unstored(h)
	unhandled(h)
	h.Messages[2].At.Sequence = 0
	h.Messages[2].Abandoned, h.Groups = true, append(h.Groups, &Group{Name: "tx", Checker: true})
}

// givenUp dead-letters m3 as undecided after three checks with this result.
func givenUp(r Result) edit {
	return func(h *History) {
		c := h.Messages[2].Content
		h.Jobs = append(h.Jobs, slices.Repeat([]*Job{{Content: c, Group: "tx", Result: r}}, 3)...)
		h.Letters = append(h.Letters, Letter{c, "tx", reasonUndecided, 0, 3, 20 * s, 21 * s, 0})
	}
}

func rulesBroken(edits []edit) (rules []Rule, violations []Violation) {
	h := honest()
	for _, e := range edits {
		e(h)
	}
	violations = Check(h)
	for _, v := range violations {
		rules = append(rules, v.Rule)
	}
	slices.Sort(rules)
	return slices.Compact(rules), violations
}

func TestCheck_NamesEveryLie(t *testing.T) {
	crash := func(culprit string) edit {
		return disturbed(Disturbance{From: 10 * s, To: 15 * s, Attempts: 3, Culprit: culprit})
	}
	fault := func(from, to Time, group string, attempts int) edit {
		return disturbed(Disturbance{From: from, To: to, Group: group, Attempts: attempts})
	}
	expired := deadLettered("expired", Succeeded, Succeeded, Succeeded)
	for _, c := range []struct {
		name  string
		want  Rule
		edits []edit
	}{
		{"a confirmed message is missing", Lost, []edit{unstored, unhandled}},
		{"a message from before the backup is missing", Lost, []edit{unstored, unhandled, rollback(4*s, 5*s)}},
		{"a message from after the restore is missing", Lost, []edit{unstored, unhandled, rollback(s, 2*s)}},
		{"an oversized message is confirmed and dropped", Lost, []edit{unstored, unhandled, oversized}},
		{"a prepared message that its checker commits is missing", Lost, []edit{decided(Commit), abandoned}},
		{"a topic without retention is trimmed", Lost, []edit{trimmed}},
		{"the old retention trims", Lost, []edit{retention("1000", 1), retention("2592000000", 2*s), trimmed}},
		{"a compacted topic is trimmed", Lost, []edit{
			retention("1000", 1), view(CleanupPolicy, "kafka", "compact"), trimmed,
		}},
		{"compaction removes the newest message of a key", Lost, []edit{compacted, unstored, unhandled}},
		{"compaction does not wait for a group", Unfinished, []edit{
			compacted, firstReplaced, func(h *History) { h.Jobs = h.Jobs[1:] },
		}},
		{"nobody sent it", Phantom, []edit{func(h *History) { h.Messages = h.Messages[:2] }}},
		{"a refused message is stored", Phantom, []edit{oversized, outcome(Refused)}},
		{"an aborted message is stored", Phantom, []edit{decided(Abort)}},
		{"an aborted message is delivered", Phantom, []edit{decided(Abort), unstored}},
		{"a stored key differs", Corrupt, []edit{func(h *History) { h.Log[0].Key = "other" }}},
		{"a delivered value differs", Corrupt, []edit{func(h *History) { h.Jobs[0].Value += "!" }}},
		{"a dead letter's header differs", Corrupt, []edit{
			deadLettered("rejected", Rejected), func(h *History) { h.Letters[0].Header = "" },
		}},
		{"the confirmed sequence is another", Misplaced, []edit{func(h *History) { h.Messages[2].At.Sequence = 2 }}},
		{"the delivered sequence is another", Misplaced, []edit{
			again(1, 0), func(h *History) { h.Jobs[3].At.Sequence = 4 },
		}},
		{"a delivered message is missing", Misplaced, []edit{outcome(Unknown), unstored}},
		{"the log has a hole", Misplaced, []edit{func(h *History) {
			h.Log[2].At.Sequence, h.Messages[2].At.Sequence, h.Jobs[2].At.Sequence = 4, 4, 4
		}}},
		{"a resend is stored", Duplicate, []edit{storedTwice}},
		{"a resend is stored after a refusal", Duplicate, []edit{refusal(3*s + 1), storedTwice}},
		{"a refusal precedes a repeated message", Duplicate, []edit{renumbers, refusal(3*s - 1), storedTwice}},
		{"a refusal follows a repeated message", Duplicate, []edit{renumbers, refusal(5 * s), storedTwice}},
		{"a known producer repeats a message", Duplicate, []edit{refusal(3*s + 1), renumbersFirst("k"), storedTwice}},
		{"a first refusal precedes a repeat", Duplicate, []edit{refusal(3*s - 1), renumbersFirst("new"), storedTwice}},
		{"a first refusal is in another partition", Duplicate, []edit{
			refusal(3*s + 1), renumbersFirst("new"), storedTwice, newKeyAt(Position{1, 1}),
		}},
		{"there are two dead letters", Duplicate, []edit{
			deadLettered("rejected", Rejected), func(h *History) { h.Letters = append(h.Letters, h.Letters...) },
		}},
		{"a dead letter is published too", Duplicate, []edit{decided(Commit), givenUp(Errored), func(h *History) {
			h.Groups = append(h.Groups, &Group{Name: "tx", Checker: true})
		}}},
		{"a later message is stored first", Reordered, []edit{sentBeforeM2}},
		{"a key changes its partition", Reordered, []edit{func(h *History) {
			h.Log[2].At, h.Messages[2].At, h.Jobs[2].At = Position{1, 1}, Position{1, 1}, Position{1, 1}
		}}},
		{"a retrying producer fails", GaveUp, []edit{outcome(Failed)}},
		{"a cautious producer fails without a restore", GaveUp, []edit{cautious, failsInAFault}},
		{"a cautious producer fails without a fault", GaveUp, []edit{cautious, rollback(s, 2*s), outcome(Failed)}},
		{"another producer fails after a restore", GaveUp, []edit{rollback(s, 2*s), failsInAFault}},
		{"a small message is refused", GaveUp, []edit{outcome(Refused), unstored, unhandled}},
		{"a group skips a message", Unfinished, []edit{unhandled}},
		{"a failed job is not retried", Unfinished, []edit{func(h *History) { h.Jobs[2].Result = Errored }}},
		{"retention does not wait for a group", Unfinished, []edit{retention("1000", 1), trimmed, unhandled}},
		{"an undecided message vanishes", Unfinished, []edit{decided(Undecided), abandoned}},
		{"an ordered group runs ahead", Overtaken, []edit{startedBeforeM2}},
		{"an ordered group on a spread topic runs ahead", Overtaken, []edit{spread, startedBeforeM2}},
		{"a Kafka group runs ahead", Overtaken, []edit{unordered, byOffset, startedBeforeM2}},
		{"a delay is cut short", Early, []edit{func(h *History) { h.Messages[2].Delay = 11 * s }}},
		{"a new worker gets a finished message", Redelivered, []edit{again(15*s, 0)}},
		{"two acknowledgements are confirmed", Redelivered, []edit{again(1, 21*s)}},
		{"a finished message is dead-lettered", Redelivered, []edit{
			deadLettered("rejected", Rejected, Succeeded), func(h *History) { h.Jobs[3].Acknowledged = 14 * s },
		}},
		{"a slow success is dead-lettered", Blameless, []edit{expired}},
		{"a message is dead-lettered unseen", Blameless, []edit{deadLettered("expired")}},
		{"one failure uses three attempts", Blameless, []edit{deadLettered("nack", Errored)}},
		{"nobody rejected it", Blameless, []edit{deadLettered("rejected", Errored, Errored, Errored)}},
		{"the fault was too early", Blameless, []edit{expired, fault(s, 2*s, "", 3)}},
		{"the fault was too late", Blameless, []edit{expired, fault(21*s, 22*s, "", 3)}},
		{"the fault hit another group", Blameless, []edit{expired, fault(s, 22*s, "x", 3)}},
		{"one fault uses three attempts", Blameless, []edit{expired, fault(s, 22*s, "", 1)}},
		{"a plain group gives up a bystander", Blameless, []edit{deadLettered("connection"), crash("m1")}},
		{"a work queue gives up a bystander", Blameless, []edit{shared, deadLettered("connection"), crash("m1")}},
		{"attempts are used without a failure", Blameless, []edit{func(h *History) { h.Jobs[2].Attempt = 3 }}},
		{"a slow checker's commits are ignored", Blameless, []edit{decided(Commit), abandoned, givenUp(Succeeded)}},
		{"a change is undone", Settings, []edit{retention("5", s), func(h *History) { h.Views[0].Value = "0" }}},
		{"shares disagree after a failed change", Settings, []edit{retention("5", 0), view(RetentionMs, "g1", "0")}},
		{"the recorder saw a hang", Stuck, []edit{func(h *History) { h.Incidents = []Violation{{Rule: Stuck}} }}},
	} {
		if rules, violations := rulesBroken(c.edits); !slices.Equal(rules, []Rule{c.want}) {
			t.Errorf("%s: got %v, want only %s", c.name, violations, c.want)
		}
	}
}

func TestCheck_AcceptsWhatIsAllowed(t *testing.T) {
	during := func(attempts int, culprit string) edit {
		return disturbed(Disturbance{From: 10 * s, To: 15 * s, Group: "g", Attempts: attempts, Culprit: culprit})
	}
	orderedAt := func(told Time) edit {
		return func(h *History) { h.Changes = append(h.Changes, Change{Setting{"g", Ordered}, "true", told}) }
	}
	for name, edits := range map[string][]edit{
		"the honest history":                    nil,
		"an unanswered message is stored":       {outcome(Unknown)},
		"an unanswered message is not stored":   {outcome(Unknown), unstored, unhandled},
		"a single-shot producer fails":          {promising(Producer{Once: true}), outcome(Failed)},
		"an oversized message is refused":       {oversized, outcome(Refused), unstored, unhandled},
		"a refusal hits a neighbor":             {sharesRefusals, refusal(4 * s), outcome(Refused)},
		"a plain producer repeats and reorders": {promising(Producer{}), storedTwice, sentBeforeM2},
		"a first refusal renumbers a message":   {refusal(3*s + 1), renumbersFirst("new"), storedTwice},
		"a first refusal is in the same partition": {
			refusal(3*s + 1), renumbersFirst("new"), storedTwice, newKeyAt(Position{0, 5}),
		},
		"a refusal renumbers a message in flight": {renumbers, refusal(3*s + 1), storedTwice},
		"a forgotten producer fails in a fault":   {cautious, rollback(s, 2*s), failsInAFault},
		"a client is not told the position":       {func(h *History) { h.Messages[2].At = Position{Partition: -1} }},
		"a restore discards a later message":      {rollback(2*s, 4*s), unstored},
		"a restore discards an acknowledgement":   {rollback(12*s, 14*s), again(15*s, 21*s)},
		"retention removes finished messages":     {retention("1000", 1), trimmed},
		"a failed change of retention applies":    {retention("1000", 0), trimmed},
		"retention trims before it is lengthened": {retention("1000", 1), retention("2592000000", 4*s), trimmed},
		"retention passes a Kafka group":          {retention("1000", 1), trimmed, unhandled, byOffset},
		"compaction removes a replaced message":   {compacted, firstReplaced},
		"retention precedes a group": {
			retention("1000", 1), trimmed, unhandled, func(h *History) { h.Groups[0].Created = 5 * s },
		},
		"a failed change does not apply":            {retention("5", 0), func(h *History) { h.Views[0].Value = "0" }},
		"a plain group runs ahead":                  {unordered, startedBeforeM2},
		"a group runs ahead before it is ordered":   {unordered, orderedAt(4 * s), startedBeforeM2},
		"a share learns late that it is ordered":    {unordered, orderedAt(2), spread, startedBeforeM2},
		"a Kafka group ignores a delay":             {byOffset, func(h *History) { h.Messages[2].Delay = time.Hour }},
		"a running worker holds an old delivery":    {again(1, 0)},
		"a job fails every attempt":                 {deadLettered("nack", Errored, Errored, Errored)},
		"a job is rejected":                         {deadLettered("rejected", Rejected)},
		"one lease expires unnoticed":               {deadLettered("nack", Errored, Errored)},
		"a frozen worker's leases expire":           {deadLettered("expired", Succeeded), during(2, "")},
		"a job kills its worker":                    {shared, deadLettered("connection", Crashed), during(3, "m3")},
		"an aborted message stays away":             {decided(Abort), unstored, unhandled},
		"an undecided transaction is dead-lettered": {decided(Undecided), abandoned, givenUp(Errored)},
	} {
		if _, violations := rulesBroken(edits); len(violations) > 0 {
			t.Errorf("%s: %v", name, violations)
		}
	}
}
