// Package trim decides how much of a partition one node may delete.
//
// A trim deletes the oldest segments of a partition. Retention and purges usually mean to discard their messages, so
// every node may apply such a trim as soon as it is committed: it is unconditional. Compaction and the timer store
// still need some of the messages. They first copy those into parcels, which are records of a hidden topic. Their trim
// is conditional: a node may apply it only if that node holds the parcels.
//
// # Why committing the trim is not enough
//
// The trim is part of the metadata, in journal 0. The parcels are in the partition's own journal. Each journal is
// replicated in order, but independently of the others, and one may be lost. So a node can have the trim without the
// parcels.
//
// The leader therefore commits a conditional trim in four steps, after the parcels. Each waits for the previous one:
//
//  1. The partition's journal records that the parcels are complete (Receipt.PreparedFirstSeq).
//  2. Journal 0 records that the coming trim is conditional (Plan).
//  3. Journal 0 records the trim in the metadata (State.CommittedFirstSeq).
//  4. The partition's journal releases the segments (Receipt.ReleasedBefore).
//
// # Why no node deletes a message before it holds the replacement
//
// Whatever prefix of each journal a node has, two things follow from the order within one journal:
//
//   - A node that has the trim also has its plan, so it never mistakes a conditional trim for an unconditional one.
//   - A node that has a receipt also has the parcels that were written before it.
//
// State.FirstToKeepLocally goes beyond the unconditional trims only as far as the node's own receipt. For example,
// compaction trims a partition from 1 to 40. A follower that has only journal 0 sees the trim and its plan, but no
// receipt, so it still begins at 1. It deletes the segments when step 4 arrives, which is after the parcels.
//
// A leader may fail between the steps. Its successor completes a trim that reached step 3, provided that it has the
// parcels: either it has step 1, or a majority has elected it, so it holds everything that was committed. It abandons
// any other trim and serves the segments; see State.FirstToKeepAsLeader.
//
// # What the caller must check
//
// The argument assumes a prefix of each journal. A catch-up breaks that for a while, because its snapshots can bring a
// receipt before the parcels, or a trim before its plan. So can recovery from a lost journal. Package coord detects
// these cases and keeps the segments.
//
// Plans and receipts are ledger rows. A trim that an earlier release has committed may have no plan, and then counts as
// unconditional.
package trim

import "github.com/mortarmq/mortarmq/wal"

// Plan marks a partition's latest trim as conditional: a node may apply that trim only if it holds the parcels that
// replace the segments. A plan is a ledger row in journal 0, committed before the trim.
type Plan struct {
	// PreviousFirstSeq and TargetFirstSeq are the values of State.CommittedFirstSeq before and after the latest
	// Request. They are equal if that Request did not raise State.CommittedFirstSeq.
	PreviousFirstSeq, TargetFirstSeq wal.Sequence
	// UnconditionalFirstSeq is the target sequence of the latest trim that needed no parcels, and so had no plan.
	UnconditionalFirstSeq wal.Sequence
	// LogStart is the sequence before which retention and purges have removed everything, parcels included.
	LogStart wal.Sequence
}

// Receipt records up to which sequence a node holds the parcels of a partition. It is a row in the partition's own
// journal, and is committed after those parcels.
type Receipt struct {
	// ReleasedBefore is the sequence before which the segments may be deleted.
	ReleasedBefore wal.Sequence
	// PreparedFirstSeq, unless 0, is the target sequence of a trim whose parcels are all committed. The trim itself may
	// never be committed.
	PreparedFirstSeq wal.Sequence
	// LostBefore, unless 0, is the sequence before which messages were lost together with their parcels.
	LostBefore wal.Sequence
}

// State is what one node has stored about the beginning of a partition.
type State struct {
	// CommittedFirstSeq is the latest committed trim: the partition's first sequence according to the metadata, at
	// least 1.
	CommittedFirstSeq wal.Sequence
	Plan
	Receipt
}

// HasPlan reports whether the partition has a plan.
func (s State) HasPlan() bool { return s.PreviousFirstSeq != 0 }

// unconditionalFirstSeq returns the latest trim that was committed without a plan.
func (s State) unconditionalFirstSeq() wal.Sequence {
	// The plan accounts for every trim up to PreviousFirstSeq, and for the trim to TargetFirstSeq. Any other trim was
	// committed later, without a plan. CommittedFirstSeq is below PreviousFirstSeq if a catch-up has delivered the plan
	// before the metadata.
	if s.CommittedFirstSeq <= s.PreviousFirstSeq || s.CommittedFirstSeq == s.TargetFirstSeq {
		return s.UnconditionalFirstSeq
	}
	return s.CommittedFirstSeq
}

// FirstToKeepWithoutParcels returns the sequence before which segments may be deleted, whether or not this node has any
// parcels.
func (s State) FirstToKeepWithoutParcels() wal.Sequence {
	return max(s.unconditionalFirstSeq(), s.LogStart, 1)
}

// FirstToKeepLocally returns the sequence before which this node may delete segments. Their messages either need no
// parcels, or this node's own Receipt shows that it holds the parcels.
func (s State) FirstToKeepLocally() wal.Sequence {
	return max(s.FirstToKeepWithoutParcels(), s.ReleasedBefore)
}

// plannedTrimCommitted reports whether the planned trim has been committed in the metadata, and no leader has abandoned
// it.
func (s State) plannedTrimCommitted() bool {
	return s.CommittedFirstSeq == s.TargetFirstSeq && s.TargetFirstSeq != s.PreviousFirstSeq
}

// FirstToKeepAsLeader returns the sequence before which a leader may delete segments. Unlike FirstToKeepLocally, it
// includes a committed trim whose segments the Receipt has not released yet.
//
// The parameter elected is true if a majority has elected this leader, which therefore holds everything that was
// committed, including the parcels. A node without peers knows that it has the parcels only if Receipt.PreparedFirstSeq
// says so. Otherwise the result can be less than CommittedFirstSeq, and the node serves the segments that it has kept.
func (s State) FirstToKeepAsLeader(elected bool) wal.Sequence {
	if s.PreparedFirstSeq == s.CommittedFirstSeq || (elected && s.plannedTrimCommitted()) {
		return max(s.FirstToKeepLocally(), s.CommittedFirstSeq)
	}
	return s.FirstToKeepLocally()
}

// LacksParcels reports whether a leader has the latest trim without its parcels, and has yet to abandon that trim.
func (s State) LacksParcels(elected bool) bool {
	return s.plannedTrimCommitted() && s.FirstToKeepAsLeader(elected) < s.CommittedFirstSeq
}

// IsSettled reports whether no trim is half done, so that the plan, the receipt and the metadata need no further
// commit. Otherwise, committing an empty Request completes or abandons the interrupted trim.
func (s State) IsSettled(elected bool) bool {
	first := s.FirstToKeepAsLeader(elected)
	return s.PreparedFirstSeq == 0 && first == s.FirstToKeepLocally() && first <= s.CommittedFirstSeq &&
		(s.TargetFirstSeq == s.PreviousFirstSeq || (s.plannedTrimCommitted() && first == s.CommittedFirstSeq))
}

// Request is a request to trim a partition. A field that is not above its current value has no effect.
type Request struct {
	Partition uint16
	// FirstToKeep is the first sequence that the segments have to keep.
	FirstToKeep wal.Sequence
	// LogStart and LostBefore are the new values of Plan.LogStart and Receipt.LostBefore. Both also raise FirstToKeep.
	LogStart, LostBefore wal.Sequence
}

// StatesAfterCommitSteps returns the state after each of the four steps that commit m; the package comment lists them.
// The trim's parcels must be committed already. The caller skips a step that changes nothing.
func (s State) StatesAfterCommitSteps(m Request, elected bool) (steps [4]State) {
	oldFirst := s.FirstToKeepAsLeader(elected)
	first := max(oldFirst, m.FirstToKeep, m.LogStart, m.LostBefore)
	plan := Plan{
		PreviousFirstSeq: s.CommittedFirstSeq, TargetFirstSeq: max(s.CommittedFirstSeq, first),
		UnconditionalFirstSeq: s.unconditionalFirstSeq(),
		LogStart:              max(s.LogStart, m.LogStart),
	}
	needsReceipt := first > max(oldFirst, plan.LogStart)

	s.PreparedFirstSeq, s.LostBefore = 0, max(s.LostBefore, m.LostBefore)
	// The first step overwrites PreparedFirstSeq. If an earlier trim has not released its segments yet, this step must
	// therefore release them.
	if oldFirst > s.FirstToKeepLocally() {
		s.ReleasedBefore = oldFirst
	}
	if needsReceipt {
		s.PreparedFirstSeq = first
	}
	steps[0] = s
	s.Plan = plan
	steps[1] = s
	s.CommittedFirstSeq = plan.TargetFirstSeq
	steps[2] = s
	if needsReceipt {
		s.ReleasedBefore, s.PreparedFirstSeq = first, 0
	}
	steps[3] = s
	return steps
}
