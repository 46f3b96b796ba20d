package sim

import (
	"fmt"
	"go/format"
	"io"
	"os"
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
	unreplaced    = `node \d (has deleted|does not serve) \d+ messages`
	twoWritable   = `are writable at once`
	leaderStays   = `has refused all writes`
	foundDamage   = `whose disk is intact, reports`
)

// Mutants are those that whole clusters have to find. Those of the replication protocol that only rare orders of events show are
// left to engine/cluster/replica's simulator, those of the journal's files to wal's.
var Mutants = []Mutant{
	{"commit-on-one-vote", "a leader commits what one node has flushed", otherMessage + "|" + otherSequence + "|" + otherRecords + "|" + comesAgain},
	{"no-truncation", "a follower keeps rounds that differ from the leader's", otherRecords + "|later truncated"},
	{"empty-disk-votes", "a node with an empty disk votes immediately", otherMessage + "|" + otherSequence + "|" + comesAgain},
	{"candidate-skips-fetch", "an elected node leads without the rounds that it lacks", otherMessage + "|" + otherSequence + "|" + otherRecords},
	{"leader-counts-own-lease", "a leader relies on a follower for longer than that follower's lease", twoWritable},
	{"restart-shortens-lease", "a node that restarts with a shorter lease forgets its longer promise", twoWritable},
	{"heartbeat-ends-inherited-lease", "a heartbeat replaces the promise of an earlier process", twoWritable},
	{"lease-record-dropped-early", "the record of a longer lease is removed while its promise holds", twoWritable},
	{"empty-disk-keeps-lease", "a leader relies on the promise of a node that has lost its disk", twoWritable},
	{"lagging-follower-keeps-leader", "a leader that cannot commit stays if a follower has never caught up",
		leaderStays},
	{"absent-follower-keeps-leader", "a leader that cannot commit stays if it is cut off from a follower", leaderStays},
	{"leader-without-lease-stays", "a leader stays although every renewal arrives too late", leaderStays},
	{"answer-before-quorum", "a leader acknowledges publishes before a majority has flushed them", otherMessage + "|" + otherSequence + "|with the commit point at"},
	{"waiting-round-votes", "a leader counts a round that waits for its slow disk as flushed",
		otherMessage + "|" + otherSequence + "|which is durable on only"},
	{"respond-before-hand-over", "a leader acknowledges a round before readers have it", "after the OK misses it"},
	{"visible-before-quorum", "a leader serves a round before it is committed", "which is durable on only"},
	{"store-before-flush", "a leader's store gets a round before its journal has it", "ahead of its own journal"},
	{"files-skip-journal-wait", "snapshots and removals wait for no journal", "ahead of its own journal"},
	{"files-wait-for-own-journal", "snapshots and removals wait only for their own shard's journal",
		"ahead of another shard's journal"},
	{"seal-waits-for-flush", "a leader seals a round only after it has flushed the previous one",
		"waits for the hanging journal"},
	{"ack-before-flush", "a follower says that it has flushed what it has received", "says that it has flushed"},
	{"duplicate-answered-early", "a resent publish is acknowledged before the original is committed", "with the commit point at"},
	{"ledger-forgotten", "a new leader loses the delivery state", comesAgain},
	{"windows-forgotten", "a new leader loses the producer deduplication state", otherSequence},
	{"notice-before-commit", "a member hears of its partition before the assignment is committed", "of which a member heard|was given to member"},
	{"letter-written-twice", "a dead letter is written without checking for an existing copy", "was written twice"},
	{"sequence-reused", "a new leader gives out sequences of rounds that it has not committed yet", otherMessage + "|" + otherRecords},
	{"failed-flush-ignored", "a failed flush is treated as successful", foundDamage + "|" + otherMessage},
	{"late-write-not-awaited", "a node starts while a write of its killed predecessor is in flight", foundDamage},
	{"trash-shrunk-before-flush", "a file is truncated before its rename into the trash is durable",
		"a power cut can undo its rename"},
	{"batch-replayed-as-one", "recovery and followers count a batch as one message of its producer", "refused as overlapping"},
	{"gap-served-from-tail", "a FETCH returns the gap records that are in memory",
		"where the source has no such message"},
	{"batch-not-deduplicated", "a resent batch is stored again", otherSequence},
	{"publish-overtakes-backlog", "a small publish passes the backlog of its own topic", "publishes were reordered"},
	{"shared-leases-released", "a member that leaves a shared group releases the leases of another", "has two live leases"},
	{"suspect-not-alone", "a last attempt after a lost consumer goes to a busy member", "holds a suspect beside"},
	{"suspects-first", "suspects occupy every member and go before all other messages", "while suspects were delivered"},
	{"expired-holds-key", "an expired message holds back its key until its retry", "behind one that has expired"},
	{"returned-first", "a new owner gets waiting messages by due time, not by sequence", "a new owner gets task"},
	{"filter-skips-rest-of-batch", "a tag filter skips the rest of a batch after one message that does not match", "group jobs never received"},
	{"key-released-early", "a key's next message is delivered before the ACK is committed", "of its key is unfinished"},
	{"keys-not-rebuilt", "a new leader does not read the keys of the open messages", "of its key is unfinished"},
	{"key-blocks-partition", "a message that waits for its key holds back all others", "while another key is failing"},
	{"age-ignores-delay", "a delayed message's age counts from its publish", "are beyond its maximum age"},
	{"redrive-reaches-all", "a message that is redriven for one group goes to all", "was redriven for another group"},
	{"override-forgotten", "a new leader does not know of an operator's retry or dead letter",
		"although an operator has"},
	{"override-takes-job", "an operator's dead letter takes a job from its worker without force", "without being told"},
	{"uncommitted-id-ignored", "a repeated id is stored again while its first write is in flight", "times under one id"},
	{"cancelled-sent-in-frame", "a frame of several messages includes cancelled ones", "after it was cancelled"},
	{"pause-forgotten", "a new leader delivers to a paused group", "although it is paused"},
	{"unread-removed", "retention removes messages that a group has not received", "may have been removed"},
	{"added-partition-skipped", "a group starts an added partition by its start policy", "from-latest missed"},
	{"key-index-gap", "a key index skips the records that were written before it was loaded", "missed the message"},
	{"delayed-not-copied", "retention removes delayed messages without copying them to the timer store",
		"may have been removed|" + unreplaced},
	{"span-ends-early", "a span of delayed messages ends when its first ones are due", "never received|may have been removed"},
	{"fired-early", "delayed messages leave their span a second early and are delivered unchecked", "although its delay is"},
	{"trim-before-copy", "compaction trims a partition without copying its survivors", "compacted topic has lost message"},
	{"tombstone-dropped-early", "compaction drops a tombstone in its first pass", "has lost the tombstone|is back with message"},
	{"trim-ahead-of-parcels", "a follower applies a trim before it has the parcels", unreplaced},
	{"trim-on-other-journal", "a node relies on parcels that were lost with their journal",
		"without a journal: " + unreplaced},
	{"discard-before-repair", "a damaged partition is discarded before its replacement arrives",
		unreplaced + ".* of orders"},
	{"level-not-persisted", "a follower reports a feature level that it has not persisted", "has not persisted"},
	{"serves-below-level", "a new leader serves before the oldest feature level is committed", "serves below the oldest"},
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
	{"kafka-tx-epoch-kept", "a Kafka transaction of version 2 ends without raising the epoch",
		"which is open or aborted|appears in part"},
	{"kafka-tx-page-forgotten", "an aborted range is left out when ranges move to the disk", "which is open or aborted"},
	{"follower-serves-uncommitted", "a follower serves rounds that it has flushed, before they are committed", "later truncated|FETCH returned message .* but the log has|which is durable on only"},
	{"detached-ignores-delay", "a consumer without a leader gets delayed messages at once", "without a leader .* although its delay"},
	{"trust-own-clock", "a node believes its host clock at start, whatever its peers say",
		"early by true time|of true time, although"},
	{"stamp-host-clock", "timestamps follow a jump of the host clock", `the timestamp of .* in the future`},
	{"correction-ignored", "a standalone broker waits an hour before it follows a correction", "is stamped -"},
	{"correction-ages-data", "messages age by a step that a standalone broker follows", "was removed at the age"},
	{"delay-ignores-step", "a delayed message in memory does not notice a step or a suspend", "is overdue"},
	{"boot-clock-trusted", "a restart believes the boot clock, whatever the wall clock says", `is stamped \d`},
	{"record-checksum-ignored", "the checksums of records are not compared", "which was not published like that|that nobody has published|FETCH returned corrupt|has a corrupt batch|" + otherRecords},
}

// RunMutants checks that the simulator catches the named mutants, or all if names is empty, and writes which seed did.
// It tries a mutant's recorded seed first, and searches the seeds of o if that misses. It returns the mutants that were
// not caught, and the names that are unknown.
func RunMutants(o ManyOptions, names []string, w io.Writer) (missed []string) {
	missed, _ = huntMutants(o, names, w)
	return missed
}

// RecordMutants is RunMutants, and also writes the seeds that it had to search for to file, which is mutant_seeds.go.
func RecordMutants(o ManyOptions, names []string, w io.Writer, file string) (missed []string, err error) {
	source, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	missed, found := huntMutants(o, names, w)
	if source, err = withSeeds(source, found); err != nil {
		return missed, fmt.Errorf("%s: %w", file, err)
	}
	return missed, os.WriteFile(file, source, 0o644)
}

// withSeeds returns the source of mutantSeeds with other seeds for some mutants.
func withSeeds(source []byte, seeds map[string]uint64) ([]byte, error) {
	for name, seed := range seeds {
		entry := regexp.MustCompile(`("` + name + `": *\{)\d+`)
		if !entry.Match(source) {
			return nil, fmt.Errorf("mutant %s has no entry: add one with any seed of its stride", name)
		}
		source = entry.ReplaceAll(source, fmt.Append(nil, "${1}", seed))
	}
	return format.Source(source)
}

// huntMutants implements RunMutants. found has the seeds that differ from the recorded ones.
func huntMutants(o ManyOptions, names []string, w io.Writer) (missed []string, found map[string]uint64) {
	for _, name := range names {
		if !slices.ContainsFunc(Mutants, func(m Mutant) bool { return m.Name == name }) {
			fmt.Fprintf(w, "there is no mutant %q\n", name)
			missed = append(missed, name)
		}
	}
	h := mutantHunt{opts: o, out: w, controls: map[uint64]string{}, found: map[string]uint64{}}
	for _, m := range Mutants {
		if (len(names) == 0 || slices.Contains(names, m.Name)) && !h.catch(m) {
			missed = append(missed, m.Name)
		}
	}
	return missed, h.found
}

// mutantHunt is the state of one call of RunMutants.
type mutantHunt struct {
	opts ManyOptions
	out  io.Writer
	// controls caches how each seed fails without a mutant; empty if it passes.
	controls map[uint64]string
	found    map[string]uint64
}

// catch reports whether a seed that otherwise passes fails with the mutant, in a check that names it.
func (h *mutantHunt) catch(m Mutant) bool {
	recorded := mutantSeeds[m.Name]
	stride := max(recorded.stride, 1)
	found, others := h.search(m, recorded.seed, 1, stride)
	searched := found == nil
	if searched {
		fmt.Fprintf(h.out, "%-27s missed by seed %d; searching\n", m.Name, recorded.seed)
		first := h.opts.First
		for first%stride != recorded.seed%stride {
			first++
		}
		end := h.opts.First + h.opts.Count
		found, others = h.search(m, first, (end+stride-1-first)/stride, stride)
	}
	if found == nil {
		fmt.Fprintf(h.out, "%-27s NOT FOUND in %d seeds (%d failed for other reasons)\n", m.Name, h.opts.Count, others)
		return false
	}
	if failure := h.control(found.Seed); failure != "" {
		fmt.Fprintf(h.out, "seed %d fails without a mutant: %s\n", found.Seed, failure)
		return false
	}
	fmt.Fprintf(h.out, "%-27s found by seed %d: %.*s\n", m.Name, found.Seed, maxShown, found.Failure)
	if searched {
		h.found[m.Name] = found.Seed
		fmt.Fprintf(h.out, "%-27s record seed %d in tests/faults/sim/mutant_seeds.go\n", m.Name, found.Seed)
	}
	return true
}

// search returns the first of the seeds whose failure names the mutant, or nil, and how many failed otherwise.
func (h *mutantHunt) search(m Mutant, first, count, stride uint64) (found *Failed, others int) {
	mutant.Choose(m.Name)
	defer mutant.Choose("")
	by := regexp.MustCompile(m.By)
	o := h.opts
	o.First, o.Count, o.Stride, o.MaxFailures = first, count, stride, 1
	for o.Count > 0 {
		s := RunMany(o)
		for _, f := range s.Failures {
			if by.MatchString(f.Failure) {
				return &f, others
			}
			if others++; others <= maxOthers {
				fmt.Fprintf(h.out, "%-27s seed %d fails for another reason: %.*s\n", m.Name, f.Seed, maxShown, f.Failure)
			}
		}
		o.First, o.Count = o.First+s.Seeds*stride, o.Count-s.Seeds
	}
	return nil, others
}

// control returns the failure of a seed without a mutant, or "".
func (h *mutantHunt) control(seed uint64) string {
	if _, ok := h.controls[seed]; !ok {
		o := h.opts.Run
		o.Seed = seed
		h.controls[seed] = Run(o).Failure
	}
	return h.controls[seed]
}

// maxShown is how many characters of a failure RunMutants writes, and maxOthers how many unrelated failures.
const maxShown, maxOthers = 160, 5
