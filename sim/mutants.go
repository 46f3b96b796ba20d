package sim

import (
	"fmt"
	"io"
	"regexp"
	"slices"

	"github.com/mortarmq/mortarmq/internal/mutant"
)

// Mutant is a deliberate fault in the broker, in builds with the tag mutants.
type Mutant struct {
	Name, What string
	// By matches the failures that speak of the fault. A run that fails otherwise, because a node gives up, say, does not
	// count as having found it.
	By string
}

// Failures that speak of a fault.
const (
	otherMessage  = `was acknowledged for message|, which was acknowledged as`
	otherSequence = `^message .* was acknowledged at \d+, now at \d+|has message .* at \d+ and at \d+`
	otherRecords  = `have different records|has a record at .* has not|has two records`
	wrongTopic    = `a message of another topic|has lost the acknowledged message`
	comesAgain    = `although its ACK was confirmed|although it was rejected|although \d+ failed|before it was attempt`
	foundDamage   = `whose disk is intact, reports`
)

// Mutants are those that whole clusters have to find. Those of the replication protocol that only rare orders of events show are
// left to engine/replica's simulator, those of the journal's files to wal's.
var Mutants = []Mutant{
	{"commit-on-one-vote", "a leader commits what one node has flushed", otherMessage + "|" + otherSequence + "|" + otherRecords + "|" + comesAgain},
	{"no-truncation", "a follower keeps rounds that differ from the leader's", otherRecords},
	{"empty-disk-votes", "a node with an empty disk votes immediately", otherMessage + "|" + otherSequence + "|" + comesAgain},
	{"candidate-skips-fetch", "an elected node leads without the rounds that it lacks", otherMessage + "|" + otherSequence + "|" + otherRecords},
	{"answer-before-quorum", "a leader acknowledges publishes before a majority has flushed them", otherMessage + "|" + otherSequence + "|with the commit point at"},
	{"ack-before-flush", "a follower says that it has flushed what it has received", "says that it has flushed"},
	{"duplicate-answered-early", "a resent publish is acknowledged before the original is committed", "with the commit point at"},
	{"ledger-forgotten", "a new leader loses the delivery state", comesAgain},
	{"windows-forgotten", "a new leader loses the producer deduplication state", otherSequence},
	{"notice-before-commit", "a member hears of its partition before the assignment is committed", "of which a member heard|was given to member"},
	{"letter-written-twice", "a dead letter is written without checking for an existing copy", "was written twice"},
	{"sequence-reused", "a new leader gives out sequences of rounds that it has not committed yet", otherMessage + "|" + otherRecords},
	{"failed-flush-ignored", "a failed flush is treated as successful", foundDamage + "|" + otherMessage},
	{"batch-replayed-as-one", "recovery and followers count a batch as one message of its producer", "refused as overlapping"},
	{"batch-not-deduplicated", "a resent batch is stored again", otherSequence},
	{"shared-leases-released", "a member that leaves a shared group releases the leases of another", "has two live leases"},
	{"suspect-not-alone", "a last attempt after a lost consumer goes to a busy member", "holds a suspect beside"},
	{"filter-skips-rest-of-batch", "a tag filter skips the rest of a batch after one message that does not match", "group jobs never received"},
	{"key-released-early", "a key's next message is delivered before the ACK is committed", "of its key is unfinished"},
	{"keys-not-rebuilt", "a new leader does not read the keys of the open messages", "of its key is unfinished"},
	{"key-blocks-partition", "a message that waits for its key holds back all others", "while another key is failing"},
	{"age-ignores-delay", "a delayed message's age counts from its publish", "are beyond its maximum age"},
	{"redrive-reaches-all", "a message that is redriven for one group goes to all", "was redriven for another group"},
	{"pause-forgotten", "a new leader delivers to a paused group", "although it is paused"},
	{"unread-removed", "retention removes messages that a group has not received", "may have been removed"},
	{"added-partition-skipped", "a group starts an added partition by its start policy", "from-latest missed"},
	{"key-index-gap", "a key index skips the records that were written before it was loaded", "missed the message"},
	{"delayed-not-copied", "retention removes delayed messages without copying them to the timer store", "may have been removed"},
	{"span-ends-early", "a span of delayed messages ends when its first ones are due", "never received|may have been removed"},
	{"fired-early", "delayed messages leave their span a second early and are delivered unchecked", "although its delay is"},
	{"trim-before-copy", "compaction trims a partition without copying its survivors", "compacted topic has lost message"},
	{"tombstone-dropped-early", "compaction drops a tombstone in its first pass", "has lost the tombstone|is back with message"},
	{"level-not-persisted", "a follower reports a feature level that it has not persisted", "has not persisted"},
	{"runs-below-level", "a node writes run files before their feature level is finalized", "has run files below"},
	{"announcement-ignored", "a follower takes records of a reused topic id without recycling it", wrongTopic + "|" + otherRecords},
	{"catchup-keeps-old-topics", "a follower catches up without comparing topic incarnations", wrongTopic + "|" + otherRecords},
	{"write-split", "a transaction's message and its outcome are in different rounds", `transaction \d+ (appears \d+ times|has two outcomes)`},
	{"tx-decided-twice", "a rollback is confirmed while a commit is in flight", `transaction \d+ has two outcomes`},
	{"tx-forgotten", "a new leader loses the pending transactions", `transaction \d+ was prepared`},
	{"tx-letter-written-twice", "an undecided transaction is dead-lettered without checking the receipt", `transaction \d+ has \d+ dead letters`},
	{"kafka-tx-closed-early", "a Kafka transaction's ranges are closed before its decision commits", "appears in part"},
	{"kafka-tx-no-gate", "a shard appends a transactional batch outside its range", "which is open or aborted"},
	{"epoch-raised-late", "a Kafka producer is fenced in a second write, after its abort", "is not fenced|appears in part"},
	{"kafka-tx-no-floor", "aborted ranges are deleted without a floor", "which is open or aborted"},
	{"follower-serves-uncommitted", "a follower serves rounds that it has flushed, before they are committed", "later truncated|FETCH returned message .* but the log has|which is durable on only"},
	{"detached-ignores-delay", "a consumer without a leader gets delayed messages at once", "without a leader .* although its delay"},
	{"record-checksum-ignored", "the checksums of records are not compared", "which was not published like that|that nobody has published|FETCH returned corrupt|" + otherRecords},
}

// mutantBatch is how many seeds run between two looks at what they have found.
const mutantBatch = 25

// RunMutants has the runs find each of the faults named, all of them where there is none, and writes which seed did. It
// returns those that none of the seeds has found.
func RunMutants(o ManyOptions, names []string, w io.Writer) (missed []string) {
	defer mutant.Choose("")
	for _, m := range Mutants {
		if len(names) > 0 && !slices.Contains(names, m.Name) {
			continue
		}
		if !m.find(o, w) {
			missed = append(missed, m.Name)
		}
	}
	return missed
}

// find runs seeds until one has found the fault.
func (m *Mutant) find(o ManyOptions, w io.Writer) bool {
	speaks := regexp.MustCompile(m.By)
	others := 0
	for first, end := o.First, o.First+o.Count; first < end; first += mutantBatch {
		batch := o
		batch.First, batch.Count, batch.MaxFailures = first, min(mutantBatch, end-first), mutantBatch
		mutant.Choose(m.Name)
		s := RunMany(batch)
		mutant.Choose("")
		for _, f := range s.Failures {
			if !speaks.MatchString(f.Failure) {
				others++
				continue
			}
			if r := Run(Options{Seed: f.Seed}); r.Failure != "" {
				fmt.Fprintf(w, "seed %d fails without a mutant: %s\n", f.Seed, r.Failure)
				return false
			}
			fmt.Fprintf(w, "%-26s found by seed %d: %s\n", m.Name, f.Seed, f.Failure[:min(len(f.Failure), maxShown)])
			return true
		}
	}
	fmt.Fprintf(w, "%-26s NOT FOUND in %d seeds (%d failed for other reasons)\n", m.Name, o.Count, others)
	return false
}

// maxShown is how much of a failure RunMutants writes, in bytes.
const maxShown = 160
