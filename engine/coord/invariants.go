package coord

import (
	"github.com/mortarmq/mortarmq/engine/internal/trim"
	"github.com/mortarmq/mortarmq/engine/metadata"
	"github.com/mortarmq/mortarmq/internal/invariant"
	"github.com/mortarmq/mortarmq/wal"
)

// segmentDeletion is the only caller of Store.Trim. It stops the node rather than delete what may be needed.
//
// Its checks restate the rules of package trim without calling the code that applies them. They compare a decision with
// the state that it was based on, and never judge that state: a lost journal or a peer can make it anything.
type segmentDeletion struct {
	trims     *localTrims
	topic     *metadata.Topic
	partition uint16
	// first is the first sequence that the segments keep.
	first wal.Sequence
}

// applyCommitted deletes segments because of the trims in this node's own journals, which s describes.
func (d segmentDeletion) applyCommitted(s trim.State) {
	l := d.trims
	if !l.ids.incarnationMatches(d.topic.ID, d.partition) {
		d.fail("coord.trim_matches_incarnation", s)
	}
	if l.opts.isOnlyCopy() && d.first > s.Start && l.salvage.lossEnds[l.partitionKey(d.topic, d.partition)] != 0 {
		d.fail("coord.trim_spares_salvage", s)
	}
	d.assertDeletableBefore(d.first, s)
	l.store.Trim(d.topic.ID, d.partition, d.first)
}

// applyReported deletes segments because the leader reports that it has removed everything from a sequence up to first.
// What precedes that sequence is deleted too, so this node's own journals must allow that.
func (d segmentDeletion) applyReported(from wal.Sequence) {
	l := d.trims
	if from > 1 {
		d.assertDeletableBefore(from, l.correctedState(d.topic, d.partition))
	}
	if !l.status.standby {
		d.fail("coord.only_follower_trims_early", from)
	}
	l.store.Trim(d.topic.ID, d.partition, d.first)
}

// applyReportedHidden is applyReported for a hidden topic. removedBefore has, for the partitions that own its parcels,
// the sequence before which the leader has removed everything.
func (d segmentDeletion) applyReportedHidden(removedBefore map[trim.Key]wal.Sequence) {
	l := d.trims
	for row := range l.loops.ensurePaused().ParcelRows(l.place(d.topic.ID, d.partition), d.topic.Name) {
		if row.At < d.first && row.Last >= removedBefore[parcelOwner(row)] && l.topicOf(parcelOwner(row)) != nil {
			d.fail("coord.trim_spares_replacements", row)
		}
	}
	d.applyReported(1)
}

// assertDeletableBefore checks that each message before end either needs no replacement or has one on this node.
func (d segmentDeletion) assertDeletableBefore(end wal.Sequence, s trim.State) {
	l := d.trims
	isFollower, journal := l.status.standby, &l.journals[l.place(d.topic.ID, d.partition)]
	hasNoPlan := s.Trim > s.From && s.Trim != s.To
	leaderCompletesTrim := !isFollower && (s.Prepared == s.Trim || !l.opts.isOnlyCopy())
	switch {
	case isFollower && l.metadataAhead:
		d.fail("coord.trim_after_plan", s)
	case end <= max(s.Start, s.Unconditional), hasNoPlan && end <= s.Trim: // no replacement is needed
	case end > s.Trim && (isFollower || end > s.Released):
		d.fail("coord.trim_is_committed", s)
	case end > s.Released && !leaderCompletesTrim:
		d.fail("coord.trim_has_receipt", s)
	case isFollower && (journal.catchingUp || !journal.parcelsComplete):
		d.fail("coord.follower_holds_replacements", s)
	}
}

func (d segmentDeletion) fail(name string, basis any) {
	invariant.Fail(name, "topic", d.topic.ID, "partition", d.partition, "first", d.first, "basis", basis)
}
