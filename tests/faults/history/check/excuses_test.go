package check

import (
	"slices"
	"strings"
	"testing"
)

// verdict is a history with the rules that it breaks or, if it breaks none, an excuse that it needs.
type verdict struct {
	name  string
	want  string
	edits []edit
}

func requireVerdicts(t *testing.T, cases []verdict) {
	t.Helper()
	for _, c := range cases {
		h := honest()
		h.Removed[0] = 0
		all(c.edits...)(h)
		violations, excuses := Explain(h)
		var rules []string
		for _, v := range violations {
			rules = append(rules, string(v.Rule))
		}
		slices.Sort(rules)
		got := strings.Join(slices.Compact(rules), " ")
		if got != c.want && (got != "" || excuses[Excuse(c.want)] == 0) {
			t.Errorf("%s: got %v with the excuses %v, want %q", c.name, violations, excuses, c.want)
		}
	}
}

func all(edits ...edit) edit {
	return func(h *History) {
		for _, e := range edits {
			e(h)
		}
	}
}

// untold hides all positions from the producer, as the command line does.
func untold(h *History) {
	for _, m := range h.Messages {
		m.At = Position{Partition: anyPartition}
	}
}

// unread takes away the group, so that no delivery shows a position.
func unread(h *History) { h.Groups, h.Jobs = nil, nil }

func sentAt(t Time) edit {
	return func(h *History) { h.Messages[2].Sent, h.Messages[2].Answered = t, t+1 }
}

func twoHomes(h *History) { h.Spread, h.Homes = true, map[int]string{0: "g0", 1: "g1"} }

func TestExcuses_RemovalIsBoundedByTimeAndPartition(t *testing.T) {
	purgedTwo := all(purge(3, 5*s), unstored, lostTwo)
	otherPartition := func(h *History) {
		h.Removed[1], h.Purges = 9, []Purge{{Position{1, 10}, 4 * s, 5 * s}}
	}
	onlyM3Untold := func(h *History) { h.Messages[2].At = Position{Partition: anyPartition} }
	samePosition := func(h *History) { h.Messages[1].At = h.Messages[0].At }
	movedDelivery := func(h *History) { h.Jobs[3].At.Sequence, h.Removed[0] = 4, 4 }
	expired := all(retention("1000", 1), trimmed)
	requireVerdicts(t, []verdict{
		{"an unknown position may precede a purge", "purged", []edit{untold, unread, purge(4, 5*s), trimmed}},
		{"more are missing than were purged", "lost", []edit{untold, unread, purgedTwo}},
		{"two are confirmed at a purged sequence", "misplaced", []edit{
			untold, unread, purge(3, 5*s), lostTwo,
			func(h *History) { h.Messages[0].At.Sequence, h.Messages[1].At.Sequence = 1, 1 },
		}},
		{"it was sent after the purge", "lost", []edit{untold, unread, purge(4, 5*s), trimmed, sentAt(6 * s)}},
		{"it was delivered beyond the purge", "lost misplaced", []edit{untold, purgedTwo}},
		{"all purged positions belong to others", "lost", []edit{untold, unhandled, purgedTwo}},
		{"it was delivered from another partition", "lost misplaced", []edit{untold, unstored, otherPartition}},
		{"two are confirmed at a purged position", "misplaced", []edit{unread, samePosition, purge(3, 5*s), lostTwo}},
		{"retention has reached it", "expired", []edit{untold, expired}},
		{"retention has not reached it", "lost", []edit{onlyM3Untold, unread, retention("1000", 1), unstored, lostTwo}},
		{"it was too young for the old retention", "lost", []edit{expired, retention("0", 3*s+s/2)}},
		{"an unconfirmed but delivered one is trimmed", "lost", []edit{outcome(Unknown), purge(3, 5*s), trimmed}},
		{"retention hides a duplicate", "duplicate", []edit{expired, again(1, 0), movedDelivery}},
		{"retention hides a reordering", "reordered", []edit{expired, sentBeforeM2}},
		{"retention hides an overtaking", "overtaken", []edit{expired, startedBeforeM2}},
		{"a later message replaces it", "compacted", []edit{untold, compacted, firstReplaced}},
		{"only earlier messages have its key", "lost", []edit{untold, unhandled, compacted, unstored}},
		{"no message accounts for a compacted gap", "misplaced", []edit{untold, unread, compacted, func(h *History) {
			h.Log[2].At.Sequence = 4
		}}},
		{"a group skips a second copy", "unfinished", []edit{promising(Producer{}), storedTwice, func(h *History) {
			h.Jobs = h.Jobs[:3]
		}}},
	})
}

func TestExcuses_ARestoreIsBoundedByTimeAndReplicaGroup(t *testing.T) {
	of := func(name string) edit {
		return all(twoHomes, func(h *History) { h.Rollbacks[0].ReplicaGroup = name })
	}
	stopped := func(h *History) { h.Rollbacks[0].Stopped = 3*s - 1 }
	leftToChecks := func(h *History) {
		m := h.Messages[2]
		m.Decision, m.Abandoned, m.At.Sequence = Commit, true, 0
	}
	deliveredElsewhere := all(again(1, 0), func(h *History) { h.Jobs[3].At.Sequence = 4 })
	newWorker := func(h *History) { h.Jobs[2].WorkerStarted = 5 * s }
	gone, around := all(unstored, unhandled), rollback(2*s+2, 4*s)
	requireVerdicts(t, []verdict{
		{"its replica group is restored", "publish undone", []edit{gone, around, of("g0")}},
		{"another one is restored", "lost", []edit{gone, around, of("g1")}},
		{"it was delivered by another one", "lost misplaced", []edit{untold, unstored, around, of("g1")}},
		{"it was sent after the old brokers died", "lost", []edit{gone, around, stopped}},
		{"the restored brokers delivered it", "misplaced", []edit{unstored, around, newWorker}},
		{"a transaction was delivered before the backup", "lost misplaced", []edit{
			leftToChecks, unstored, rollback(14*s, 15*s),
		}},
		{"a transaction was prepared before the backup", "lost", []edit{leftToChecks, gone, rollback(4*s, 5*s)}},
		{"a transaction is committed again", "delivery undone", []edit{
			leftToChecks, deliveredElsewhere, rollback(4*s, 5*s),
		}},
		{"an acknowledgement is lost", "acknowledgement undone", []edit{
			again(15*s, 0), rollback(12*s, 14*s), of("g0"),
		}},
		{"one is lost elsewhere", "redelivered", []edit{again(15*s, 0), rollback(12*s, 14*s), of("g1")}},
		{"one is lost in the home of Kafka's offsets", "acknowledgement undone", []edit{
			again(15*s, 0), rollback(12*s, 14*s), of("g1"), func(h *History) { h.Groups[0].OffsetsHome = "g1" },
		}},
		{"a publish fails in it", "failed in a restore", []edit{outcome(Failed), around}},
		{"a publish fails before it", "gave-up", []edit{outcome(Failed), rollback(5*s, 6*s)}},
	})
}

func TestExcuses_AFaultCostsOnlyMessagesWithinCredit(t *testing.T) {
	credit := func(n int) edit { return func(h *History) { h.Groups[0].Credit = n } }
	fault := func(to Time, replicaGroup string) edit {
		return all(deadLettered("expired"),
			disturbed(Disturbance{From: 4 * s, To: to, Attempts: 3, ReplicaGroup: replicaGroup}))
	}
	const excused = string(faultAttempt)
	early, viaG1 := fault(5*s, ""), func(h *History) { h.Groups[0].Gateway = "g1" }
	crash := all(shared, twoHomes, deadLettered("connection"),
		disturbed(Disturbance{From: 10 * s, To: 15 * s, Attempts: 3, Culprit: "m1"}))
	requireVerdicts(t, []verdict{
		{"it waited in a backlog", "blameless", []edit{credit(1), early}},
		{"it was within credit", excused, []edit{credit(3), early}},
		{"the backlog was gone", excused, []edit{credit(1), fault(12*s, "")}},
		{"m1 awaited a retry", excused, []edit{credit(1), early, func(h *History) { h.Jobs[0].Attempt = 2 }}},
		{"it waited for its key", "blameless", []edit{shared, credit(8), early}},
		{"it could overtake another key", excused, []edit{shared, keyOfM3("other"), credit(1), early}},
		{"it was not due", "blameless", []edit{early, func(h *History) { h.Messages[2].Delay = 5 * s }}},
		{"the fault hit its replica group", excused, []edit{twoHomes, fault(5*s, "g0")}},
		{"the fault hit another one", "blameless", []edit{twoHomes, fault(5*s, "g1")}},
		{"the fault hit its gateway", excused, []edit{twoHomes, viaG1, fault(5*s, "g1")}},
		{"the culprit is in its replica group", "blameless", []edit{crash}},
		{"the culprit is in another one", "bystander", []edit{m3Elsewhere, withoutKeys, crash, func(h *History) {
			h.Letters[0].Sequence = 1
		}}},
	})
}

func TestExcuses_MessagesAfterARestoreWereNoBacklogBeforeIt(t *testing.T) {
	// A fourth message fails once in a fault, and a restore discards it. m1 to m3 start after the restore.
	discarded := func(h *History) {
		m, j := *h.Messages[2], *h.Jobs[2]
		m.Content, m.At, m.Sent, m.Answered = Content{Key: "k", Value: "m4:"}, Position{0, 4}, 4*s, 4*s+1
		m.Producer = &Producer{Name: "other"}
		j.Content, j.At, j.Attempt, j.Started, j.Ended, j.Acknowledged = m.Content, m.At, 2, 6*s, 6*s+1, 6*s+2
		h.Messages, h.Jobs, h.Groups[0].Credit = append(h.Messages, &m), append(h.Jobs, &j), 1
	}
	resent := func(h *History) {
		for _, m := range h.Messages[:3] {
			m.Answered += 7 * s
		}
	}
	restore := all(discarded, unordered, rollback(3*s+2, 7*s), disturbed(Disturbance{From: 4 * s, To: 5 * s, Attempts: 1}))
	requireVerdicts(t, []verdict{
		{"they were stored before it", "blameless", []edit{restore}},
		{"they were stored after the restore", string(faultAttempt), []edit{restore, resent}},
	})
}

func TestExcuses_AnUnexplainedAttemptTakesAWholeLease(t *testing.T) {
	// m3 is sent at 3 s and starts at 13 s, two seconds after m1.
	retried := func(lease string) edit {
		return func(h *History) {
			h.Jobs[2].Attempt = 2
			h.Changes = append(h.Changes, Change{Setting{"g", leaseMs}, lease, 1})
		}
	}
	requireVerdicts(t, []verdict{
		{"a lease has passed", string(unexplainedAttempt), []edit{retried("9000")}},
		{"the lease is longer", "blameless", []edit{retried("11000")}},
		{"it waited in a backlog", "blameless", []edit{retried("9000"), func(h *History) { h.Groups[0].Credit = 1 }}},
		{"it was not due", "blameless", []edit{retried("9000"), func(h *History) { h.Messages[2].Delay = 5 * s }}},
	})
}

func TestExcuses_ProducersNeedACause(t *testing.T) {
	election := func(from, to Time) edit { return disturbed(Disturbance{From: from, To: to}) }
	limit := func(bytes string) edit {
		return func(h *History) { h.Changes = append(h.Changes, Change{Setting{"", maxMessageBytes}, bytes, 1}) }
	}
	threePartitions := func(h *History) {
		h.Log[1].At, h.Log[2].At, h.Removed[1], h.Removed[2] = Position{1, 1}, Position{2, 1}, 0, 0
	}
	// m1 is a transaction whose producer was killed.
	inDoubt := func(h *History) {
		m := h.Messages[0]
		m.Transaction, m.Decision, m.Outcome = "m1", Commit, Unknown
	}
	followed := func(h *History) { h.Messages[0].Producer.TransactionalID = "p" }
	sentLate := func(h *History) { h.Messages[0].Sent = 5 * s }
	refused := all(sharesRefusals, outcome(Refused))
	requireVerdicts(t, []verdict{
		{"a refusal beside an oversized message", "shared refusal", []edit{refused, refusal(4 * s)}},
		{"a refusal after one", "gave-up", []edit{refused, refusal(3*s - 1)}},
		{"a batch above the limit", "shared refusal", []edit{refused, limit("100")}},
		{"a batch below the limit", "gave-up", []edit{refused, limit("1000")}},
		{"no leader in an election", "no leader", []edit{outcome(Leaderless), election(2*s, 4*s)}},
		{"no leader after later successes", "gave-up", []edit{outcome(Leaderless), election(1, s)}},
		{"forgotten, but known again", "gave-up", []edit{cautious, rollback(s, s+2), failsInAFault}},
		{"a key moves twice for one growth", "reordered", []edit{untold, unread, growth(1, 2), threePartitions}},
		{"a transaction in doubt stops a purge", "purge shortened", []edit{inDoubt, purge(3, 5*s)}},
		{"its successor had ended it", "resized", []edit{inDoubt, followed, purge(3, 5*s)}},
		{"it leaves a gap", string(unknownGap), []edit{inDoubt, unread, firstReplaced}},
		{"the gap is older", "misplaced", []edit{inDoubt, unread, firstReplaced, sentLate}},
	})
}

func TestCheck_FollowersHaveTheLeadersLog(t *testing.T) {
	follower := func(edits ...edit) edit {
		return func(h *History) {
			f := honest()
			f.Removed[0] = 0
			all(edits...)(f)
			h.Replicas = append(h.Replicas, Replica{"n1", f.Log, f.Removed})
		}
	}
	const later = string(readLater)
	requireVerdicts(t, []verdict{
		{"they are equal", "", []edit{follower()}},
		{"the second lacks a message", "diverged", []edit{follower(), follower(unstored)}},
		{"a key differs", "diverged", []edit{follower(keyOfM3("other"))}},
		{"it has a message twice", "diverged", []edit{follower(storedTwice)}},
		{"it shows an aborted message", "diverged", []edit{decided(Abort), unstored, unhandled, follower()}},
		{"it is trimmed without retention", "diverged", []edit{follower(lostTwo)}},
		{"retention has gone on", later, []edit{retention("1000", 1), follower(lostTwo)}},
		{"compaction has gone on", later, []edit{compacted, follower(firstReplaced)}},
		{"a publish in doubt arrives late", later, []edit{outcome(Unknown), unstored, unhandled, follower()}},
	})
}
