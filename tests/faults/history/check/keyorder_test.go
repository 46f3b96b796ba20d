package check

import "testing"

func TestCheck_AKeyStepsBackOnlyAfterAFault(t *testing.T) {
	// A second worker has m2 from 5 s until after m3 has started.
	lingers := all(shared, func(h *History) {
		j := *h.Jobs[1]
		h.Jobs[0].Started, h.Jobs[0].Ended = 4*s, 4*s+1
		j.Started, j.Ended, j.Acknowledged = 5*s, 14*s, 0
		h.Jobs = append(h.Jobs, &j)
	})
	transfer := disturbed(Disturbance{From: 6 * s, To: 8 * s, Planned: true})
	election := func(at Time) edit { return disturbed(Disturbance{From: at, To: at + 1, RoleChange: true}) }
	kill := func(at Time, group string) edit { return disturbed(Disturbance{From: at, To: at + 1, Group: group}) }
	transferUntil := func(to Time) edit { return disturbed(Disturbance{From: 5 * s, To: to, Planned: true}) }
	shareConsumer := func(h *History) { h.Jobs[3].ShareConsumer = true }
	requireVerdicts(t, []verdict{
		{"a share consumer outlasts a recall", "recall overdue", []edit{lingers, shareConsumer, transferUntil(13 * s)}},
		{"the recall ends early", "stepped-back", []edit{lingers, shareConsumer, transferUntil(13*s - 1)}},
		{"a native worker in a long transfer", "stepped-back", []edit{lingers, transferUntil(13 * s)}},
		{"no cause", "stepped-back", []edit{lingers}},
		{"no order", "", []edit{lingers, unordered}},
		{"it ends in time", "", []edit{lingers, func(h *History) { h.Jobs[3].Ended = 13*s - 1 }}},
		{"a transfer", "stepped-back", []edit{lingers, transfer, election(7 * s)}},
		{"an election after it", "lease ended", []edit{lingers, transfer, election(9 * s)}},
		{"a kill", "lease ended", []edit{lingers, kill(7*s, "")}},
		{"an earlier kill", "stepped-back", []edit{lingers, kill(s, "")}},
		{"a later kill", "stepped-back", []edit{lingers, kill(15*s, "")}},
		{"a kill in another group", "stepped-back", []edit{lingers, kill(7*s, "other")}},
		{"an expired lease", "lease ended", []edit{lingers, func(h *History) { h.Jobs[1].Attempt = 2 }}},
	})
}

func TestCheck_ADeclinedMessageIsNeverStored(t *testing.T) {
	declined := all(promising(Producer{Once: true}), outcome(Declined))
	requireVerdicts(t, []verdict{
		{"absent", "", []edit{declined, unstored, unhandled}},
		{"stored", "phantom", []edit{declined}},
		{"delivered and then removed", "phantom", []edit{declined, retention("1000", 1), trimmed}},
	})
}

func TestCheck_AKeyMovesOnlyForwardAndInARunningProducer(t *testing.T) {
	moved := func(places ...Position) edit {
		return func(h *History) {
			h.Removed[1], h.Growths = 0, []Growth{{Partitions: 2, Sent: 10, Told: 20}}
			for i, at := range places {
				h.Messages[i].At, h.Log[i].At, h.Jobs[i].At = at, at, at
			}
		}
	}
	once := moved(Position{0, 1}, Position{1, 1}, Position{1, 2})
	back := moved(Position{0, 1}, Position{1, 1}, Position{0, 2})
	started := func(at Time) edit { return func(h *History) { h.Messages[0].Producer.Started = at } }
	lags := func(h *History) { h.Messages[0].Producer.AsksFollowers = true }
	requireVerdicts(t, []verdict{
		{"a running producer", "key moved", []edit{once, started(19)}},
		{"a new producer", "reordered", []edit{once, started(21)}},
		{"a new producer that asks followers", "key moved", []edit{once, started(21), lags}},
		{"the key returns", "reordered", []edit{back}},
		{"it returns after asking a follower", "key moved", []edit{back, lags}},
	})
}

func TestCheck_APartialRedriveMayLeaveADeadLetter(t *testing.T) {
	requireVerdicts(t, []verdict{{"no copy", "", []edit{
		deadLettered(reasonRejected, Rejected), redriveAt(30*s, true),
		func(h *History) { h.Redrives[0].Partial = true },
	}}})
}

func TestCheck_OnlyAMessageWithoutAKeyIsRerouted(t *testing.T) {
	overtaken := all(sentBeforeM2, func(h *History) { h.Messages[0].Producer.Reroutes = true })
	twoPartitions := func(h *History) { h.Removed[1] = 0 }
	confirmedFirst := func(h *History) { h.Messages[1].Sent, h.Messages[1].Answered = s+2, s+3 }
	requireVerdicts(t, []verdict{
		{"in flight together", "rerouted", []edit{withoutKeys, overtaken, twoPartitions}},
		{"with a key", "reordered", []edit{overtaken, twoPartitions}},
		{"one partition", "reordered", []edit{withoutKeys, overtaken}},
		{"one after the other", "reordered", []edit{withoutKeys, overtaken, twoPartitions, confirmedFirst}},
		{"another client", "reordered", []edit{withoutKeys, sentBeforeM2, twoPartitions}},
	})
}
