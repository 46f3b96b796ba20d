package delivery

import (
	"sort"

	"github.com/mortarmq/mortarmq/engine/delivery/jobs"
	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// removal describes the messages that leave a partition: those before a sequence, with exceptions.
type removal struct {
	part   *partition
	before wal.Sequence
	// spares reports whether a record before that sequence stays. It may be nil.
	spares func(*wal.Record) bool
}

func (r *removal) removes(rec *wal.Record) bool { return r.spares == nil || !r.spares(rec) }

// removalCounter counts the messages of a removal.
type removalCounter struct {
	*removal
	loop              *Loop
	messages, delayed uint64
}

func (c *removalCounter) add(seq wal.Sequence, rec *wal.Record) {
	if !c.removes(rec) {
		return
	}
	c.messages++
	if c.loop.isNotDue(rec) && c.loop.jobs.Marks.StateOf(&c.part.Partition, ledgerSeq(seq)) != jobs.Cancelled {
		c.delayed++
	}
}

func (c *removalCounter) estimate(first, last wal.Sequence) {
	c.messages += c.part.estimateStored(first, last)
}

func (d *Loop) isNotDue(rec *wal.Record) bool { return rec.DelayMs > 0 && dueMs(rec) > d.wallMs }

// groupCounter compares the messages that a reader has yet to deliver with those that it would deliver after a change.
type groupCounter struct {
	rd *groupReader
	// After a reset, the reader delivers the messages after floor, and those in keptSpans. The deletion of its group is
	// counted like a reset to the end.
	floor     wal.Sequence
	keptSpans []ledger.Span
	// removal is set instead if the cursor stays, and messages are removed.
	removal *removal
	// updated is set if the cursor stays, and the group gets these tags and this maximum age. floor is then the end.
	updated *groupDelivery

	effect protocol.GroupEffect
}

func (c *groupCounter) add(seq wal.Sequence, rec *wal.Record) {
	rd := c.rd
	before := rd.hasUnfinished(ledgerSeq(seq), rec)
	after := seq > c.floor || c.keeps(seq, rec)
	if c.removal != nil {
		after = before && !c.removal.removes(rec)
	} else if g := c.updated; g != nil {
		isTooOld := g.isTooOld(dueMs(rec), rd.loop.wallMs, rd.loop.service.cfg.Clock)
		after = before && !isTooOld && g.matchesTag(rd.part, seq, rec)
	}
	switch {
	case before == after || !rd.wants(seq, rec):
	case after:
		c.effect.Replayed++
	default:
		c.effect.Skipped++
		if rd.loop.isNotDue(rec) {
			c.effect.Delayed++
		}
	}
}

func (c *groupCounter) keeps(seq wal.Sequence, rec *wal.Record) bool {
	spans := c.keptSpans
	i := sort.Search(len(spans), func(i int) bool { return spans[i].Last >= ledgerSeq(seq) })
	return rec.DelayMs > 0 && i < len(spans) && spans[i].Holds(ledgerSeq(seq), dueMs(rec))
}

// estimate takes the messages that the cursor has reached for finished, and the others for unfinished. It adds the
// cursor's open and delayed messages to the skipped ones if they all lie in the skipped range.
func (c *groupCounter) estimate(first, last wal.Sequence) {
	p, cur := c.rd.part, c.rd.cur
	next, skippedTo := wal.Sequence(cur.Next()), last
	if c.removal == nil {
		skippedTo = min(last, c.floor)
		c.effect.Replayed += p.estimateStored(max(first, c.floor+1), min(last, next-1))
	}
	c.effect.Skipped += p.estimateStored(max(first, next), skippedTo)
	if s := cur.Stats(); first < next && next-1 <= skippedTo && len(c.keptSpans) == 0 {
		c.effect.Skipped += s.InFlight + s.Retrying + s.Deferred - min(c.effect.Delayed, s.Deferred)
		c.effect.Delayed = max(c.effect.Delayed, s.Deferred)
	}
}

// wants reports whether the reader would send a stored message, and not skip it; see partitionTurn.examineRecord.
func (rd *groupReader) wants(seq wal.Sequence, rec *wal.Record) bool {
	return rd.group.matchesTag(rd.part, seq, rec) && rd.cancelStateOf(ledgerSeq(seq)) != jobs.Cancelled &&
		!rd.skipsRecord(rec)
}

// matchesTag reports whether a message passes the group's tag filter, if it has one.
func (g *groupDelivery) matchesTag(p *partition, seq wal.Sequence, rec *wal.Record) bool {
	return g.filter == nil || g.filter.countInRecord(p, rec, seq, true, 1) > 0
}

// rangeCounter counts the messages in a range that a reader without a group gets.
type rangeCounter struct {
	part        *partition
	first, last wal.Sequence
	messages    *uint64
}

func (c *rangeCounter) add(seq wal.Sequence, rec *wal.Record) {
	if c.first <= seq && seq <= c.last && !logread.IsGroupCopy(rec) {
		*c.messages++
	}
}

func (c *rangeCounter) estimate(first, last wal.Sequence) {
	*c.messages += c.part.estimateStored(max(first, c.first), min(last, c.last))
}
