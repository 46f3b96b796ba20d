package check

import "testing"

func TestCheck_OnlyARequestExplainsAnOperatorsDeadLetter(t *testing.T) {
	asked := func(r GiveUp) edit { return func(h *History) { h.GiveUps = append(h.GiveUps, r) } }
	// The handler of m3, which was sent at 3 s, fails once. The dead letter is written at 20 s.
	letter := all(deadLettered(reasonRejected, Errored), func(h *History) { h.Letters[0].Attempts = 1 })
	m3, partition := Position{0, 3}, Position{0, 0}
	request := asked(GiveUp{"g", m3, 19 * s, 21 * s})
	requireVerdicts(t, []verdict{
		{"no request", "blameless", []edit{letter}},
		{"a request for the message", "given up by an operator", []edit{letter, request}},
		{"a request in doubt", "given up by an operator", []edit{letter, asked(GiveUp{"g", m3, 19 * s, 0})}},
		{"a request for all", "given up by an operator", []edit{letter, asked(GiveUp{"g", partition, 19 * s, 21 * s})}},
		{"a later request", "blameless", []edit{letter, asked(GiveUp{"g", m3, 21 * s, 0})}},
		{"a request before the publish", "blameless", []edit{letter, asked(GiveUp{"g", partition, s, 2 * s})}},
		{"another message", "blameless", []edit{letter, asked(GiveUp{"g", Position{0, 2}, 19 * s, 0})}},
		{"another partition", "blameless", []edit{letter, asked(GiveUp{"g", Position{1, 0}, 19 * s, 0})}},
		{"another group", "blameless", []edit{letter, asked(GiveUp{"other", m3, 19 * s, 0})}},
		{"attempts that nobody failed", "blameless",
			[]edit{letter, request, func(h *History) { h.Letters[0].Attempts = 5 }}},
		{"a confirmed request has no dead letter", "lost", []edit{request}},
	})
}

func TestCheck_ARedrivenCopyMayFollowItsKeyToAnAddedPartition(t *testing.T) {
	moved := all(deadLettered(reasonRejected, Rejected), redriveAt(30*s, true), copied(4, Succeeded), func(h *History) {
		at := Position{1, 1}
		h.Log[len(h.Log)-1].At, h.Jobs[len(h.Jobs)-1].At, h.Removed[0], h.Removed[1] = at, at, 0, 0
	})
	grown := func(at Time) edit { return func(h *History) { h.Growths = []Growth{{2, at, at + s}} } }
	requireVerdicts(t, []verdict{
		{"partitions were added before", "key moved", []edit{moved, grown(25 * s)}},
		{"partitions were added later", "misplaced", []edit{moved, grown(50 * s)}},
	})
}
