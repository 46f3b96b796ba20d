package check

import (
	"slices"
	"testing"
)

// redriveAt runs the command for a second.
func redriveAt(t Time, confirmed bool) edit {
	return func(h *History) {
		r := RedriveRequest{Group: "g", Sent: t, Ended: t + s}
		if confirmed {
			r.Told = r.Ended
		}
		h.Redrives = append(h.Redrives, r)
	}
}

// copied stores a copy of m3, which g runs at ten seconds times its sequence.
func copied(sequence uint64, r Result) edit {
	return func(h *History) {
		c, at, t := h.Messages[2].Content, Position{0, sequence}, Time(sequence)*10*s
		h.Log = append(h.Log, Entry{Content: c, At: at, RedrivenTo: "g"})
		h.Jobs = append(h.Jobs, &Job{Content: c, At: at, Group: "g", Attempt: 1, Result: r, Started: t, Ended: t + 1})
		if r == Rejected {
			h.Letters = append(h.Letters, Letter{c, "g", reasonRejected, sequence, 1, t + s, t + 2*s, 0})
		}
	}
}

func TestCheck_RedrivesInTheMiddleOfARun(t *testing.T) {
	letter := deadLettered(reasonRejected, Rejected) // written at 20 s, and seen at 21 s
	asked, first, second := all(letter, redriveAt(30*s, true)), copied(4, Succeeded), copied(5, Succeeded)
	failsAgain := all(asked, copied(4, Rejected))
	otherGroup := func(byOffset bool) edit {
		return func(h *History) {
			h.Groups = append(h.Groups, &Group{Name: "other", ByOffset: byOffset})
			for _, j := range h.Jobs {
				o := *j
				o.Group, o.Result = "other", Succeeded
				h.Jobs = append(h.Jobs, &o)
			}
		}
	}
	drop := func(i int) edit { return func(h *History) { h.Log = slices.Delete(h.Log, i, i+1) } }
	empty := func(h *History) { h.Log, h.Removed[0] = nil, 4 }
	unread := func(h *History) {
		h.Jobs = slices.DeleteFunc(h.Jobs, func(j *Job) bool { return j.Group == "g" && j.At.Sequence == 4 })
	}
	reader := func(indexes ...int) edit {
		return func(h *History) {
			r := Replica{Node: "n1", Removed: h.Removed}
			for _, i := range indexes {
				r.Log = append(r.Log, h.Log[i])
			}
			h.Readers = append(h.Readers, r)
		}
	}
	olderRelease := func(h *History) { h.KafkaSeesCopies = true }
	onlyKafka := all(olderRelease, asked, first, otherGroup(true), unread, empty)
	requireVerdicts(t, []verdict{
		{"one copy", "", []edit{asked, first}},
		{"no copy", "lost", []edit{asked}},
		{"no copy of a letter that may be uncommitted", "", []edit{letter, redriveAt(20*s+1, true)}},
		{"no copy after a failure", "", []edit{letter, redriveAt(30*s, false)}},
		{"a copy after a failure", "", []edit{letter, redriveAt(30*s, false), first}},
		{"two copies after a retry", "redriven again", []edit{redriveAt(25*s, false), asked, first, second}},
		{"the failure preceded the letter", "duplicate", []edit{redriveAt(5*s, false), asked, first, second}},
		{"two confirmed redrives copy it twice", "duplicate", []edit{asked, redriveAt(32*s, true), first, second}},
		{"a copy without a letter", "phantom", []edit{redriveAt(30*s, true), first}},
		{"a copy before the request", "phantom", []edit{letter, redriveAt(45*s, true), first}},
		{"a copy is not finished", "unfinished", []edit{asked, copied(4, Errored)}},
		{"a copy fails again", "", []edit{failsAgain}},
		{"the next redrive copies it", "", []edit{failsAgain, redriveAt(45*s, true), second}},
		{"the next redrive leaves it", "lost", []edit{failsAgain, redriveAt(45*s, true)}},
		{"nobody rejected the copy", "blameless", []edit{failsAgain, func(h *History) { h.Jobs = h.Jobs[:3] }}},
		{"another native group gets it", "redelivered", []edit{asked, first, otherGroup(false)}},
		{"a Kafka group gets it", "redelivered", []edit{asked, first, otherGroup(true)}},
		{"it gets it from an older release", "", []edit{olderRelease, asked, first, otherGroup(true)}},
		{"a reader skips it", "", []edit{asked, first, reader(0, 1, 2)}},
		{"a reader gets it", "redelivered", []edit{asked, first, reader(0, 1, 2, 3)}},
		{"a reader skips its original too", "diverged", []edit{asked, first, reader(0, 1)}},
		{"a copy replaces its original", "lost misplaced", []edit{compacted, asked, first, drop(2)}},
		{"a copy vanishes", "misplaced", []edit{asked, first, drop(3)}},
		{"compaction removes a copy", "", []edit{compacted, asked, first, drop(3)}},
		{"a restore discards a copy", "delivery undone", []edit{asked, first, drop(3), rollback(29*s, 41*s)}},
		{"retention removes a finished copy", "expired", []edit{retention("1000", 1), asked, first, empty}},
		{"retention removes an unread copy", "lost", []edit{retention("1000", 1), asked, empty}},
		{"a purge removes a copy that only a Kafka group read", "purged unread", []edit{onlyKafka, purge(5, 45*s)}},
		{"that copy lies beyond the purge", "lost", []edit{onlyKafka, purge(4, 45*s)}},
		{"that purge preceded the redrive", "lost", []edit{onlyKafka, purge(5, 25*s)}},
		{"a purge removes an unread copy", "purged unread", []edit{asked, purge(5, 35*s), empty}},
	})
}
