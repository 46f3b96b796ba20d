// Package trim decides how much of a partition one node may remove.
//
// A trim is committed in the metadata, in journal 0. The parcels that replace the trimmed segments are in the
// partition's own journal, which may lag or be lost. Such a trim therefore takes four commits:
//
//  1. The partition's journal records that the parcels are complete (Receipt.Prepared).
//  2. Journal 0 records that the trim depends on receipts (Plan).
//  3. The metadata records the trim.
//  4. The partition's journal releases the segments (Receipt.Released).
//
// Plans and receipts are ledger rows, which earlier releases carry along unread. A trim that no plan describes is
// unconditional: nothing replaces its segments, or an earlier release made it.
package trim

import "github.com/mortarmq/mortarmq/wal"

// Plan is a partition's row in journal 0.
type Plan struct {
	// From and To are the metadata's trim before and after the latest move.
	From, To wal.Sequence
	// Unconditional is the latest unconditional trim.
	Unconditional wal.Sequence
	// Start is the sequence before which retention and purges have removed everything, parcels included.
	Start wal.Sequence
}

// Receipt is a partition's row in its own journal. It follows the parcels that it refers to.
type Receipt struct {
	// Released is the sequence before which the segments may be removed.
	Released wal.Sequence
	// Prepared, unless 0, is a trim whose parcels are complete. It may never be committed.
	Prepared wal.Sequence
	// Lost, unless 0, is the sequence before which messages were lost together with their parcels.
	Lost wal.Sequence
}

// State is what one node has stored about the beginning of a partition.
type State struct {
	// Trim is the metadata's first sequence, at least 1.
	Trim wal.Sequence
	Plan
	Receipt
}

// HasPlan reports whether the partition has a plan.
func (s State) HasPlan() bool { return s.From != 0 }

// floor returns the latest unconditional trim. After a catch-up the plan may be ahead of the metadata.
func (s State) floor() wal.Sequence {
	if s.Trim <= s.From || s.Trim == s.To {
		return s.Unconditional
	}
	return s.Trim
}

// UnconditionalFirst returns the sequence before which segments may be removed whatever the partition's journal holds.
func (s State) UnconditionalFirst() wal.Sequence { return max(s.floor(), s.Start, 1) }

// LocalFirst returns the sequence before which this node may remove segments.
func (s State) LocalFirst() wal.Sequence { return max(s.UnconditionalFirst(), s.Released) }

// moved reports whether the metadata has the plan's trim, and no leader has given it up.
func (s State) moved() bool { return s.Trim == s.To && s.To != s.From }

// LeaderFirst is LocalFirst for a leader, which completes a committed trim if it has the parcels. One that a majority has
// elected always has them. Any other may get less than Trim, and serves the segments that it has kept.
func (s State) LeaderFirst(elected bool) wal.Sequence {
	if s.Prepared == s.Trim || elected && s.moved() {
		return max(s.LocalFirst(), s.Trim)
	}
	return s.LocalFirst()
}

// LacksParcels reports whether a leader lacks the parcels of the latest trim, and has yet to record that.
func (s State) LacksParcels(elected bool) bool { return s.moved() && s.LeaderFirst(elected) < s.Trim }

// IsSettled reports whether the rows need no further commit. Otherwise a Move that changes nothing settles them.
func (s State) IsSettled(elected bool) bool {
	first := s.LeaderFirst(elected)
	return s.Prepared == 0 && first == s.LocalFirst() && first <= s.Trim && (s.To == s.From || s.moved() && first == s.Trim)
}

// Move raises the beginning of a partition. A field that is not above its present value changes nothing.
type Move struct {
	Partition uint16
	// First is the first sequence that the segments have to keep.
	First wal.Sequence
	// Start is Plan.Start, and Lost is Receipt.Lost. Both also raise First.
	Start, Lost wal.Sequence
}

// CommitSteps returns the state after each of the four commits of a move. One that changes nothing is left out by the caller.
func (s State) CommitSteps(m Move, elected bool) (steps [4]State) {
	was := s.LeaderFirst(elected)
	first := max(was, m.First, m.Start, m.Lost)
	plan := Plan{From: s.Trim, To: max(s.Trim, first), Unconditional: s.floor(), Start: max(s.Start, m.Start)}
	replaced := first > max(was, plan.Start)

	s.Prepared, s.Lost = 0, max(s.Lost, m.Lost)
	if was > s.LocalFirst() {
		s.Released = was
	}
	if replaced {
		s.Prepared = first
	}
	steps[0] = s
	s.Plan = plan
	steps[1] = s
	s.Trim = plan.To
	steps[2] = s
	if replaced {
		s.Released, s.Prepared = first, 0
	}
	steps[3] = s
	return steps
}
