package delivery

import (
	"math"
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/logread"
	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/wal"
)

// Besides what its tag filter rejects, a group skips whole records: those beyond its maximum age, and those that were
// redriven for another group. It also skips cancelled messages. The ledger counts them all as skipped.

// isDelayedOrRedriven reports whether sendFrom has to examine a record individually, so that it cannot be appended to a
// frame after other records.
func isDelayedOrRedriven(rec *wal.Record) bool {
	return rec.DelayMs > 0 || rec.Flags&wal.FlagRedriven != 0
}

// redrivenForOther reports whether a message was redriven for a group other than g. only is the result of
// logread.OnlyGroup.
func (g *groupDelivery) redrivenForOther(only []byte) bool {
	return len(only) > 0 && string(only) != g.name && !mutant.Is("redrive-reaches-all")
}

// tooOld reports whether a message that became deliverable at dueMs is beyond the group's maximum age.
func (g *groupDelivery) tooOld(dueMs, wallMs uint64, clock *Clock) bool {
	// Comparing with wallMs first avoids the call of AgingMs for young messages.
	return g.maxAgeMs > 0 && dueMs+g.maxAgeMs < wallMs && dueMs+g.maxAgeMs < clock.AgingMs(wallMs, g.maxAgeMs)
}

// needsRecordsInMemory reports whether the group decides about each message by its record, which must therefore be in
// memory.
func (g *groupDelivery) needsRecordsInMemory() bool {
	return g.filter != nil || g.maxAgeMs > 0 || g.opts.ByKey
}

// countNoOlderThan returns how many messages from seq on are known to be no older than seq, whose record is rec.
// Timestamps never decrease, so there is no limit unless rec is delayed. Its age then counts from its due time, and the
// records after it may be older.
func (g *groupDelivery) countNoOlderThan(rec *wal.Record, seq ledger.Sequence) uint32 {
	if g.maxAgeMs == 0 || rec.DelayMs == 0 {
		return math.MaxUint32
	}
	return uint32(ledgerSeq(rec.Last()) - seq + 1)
}

// skipUnwanted skips the messages of d.currentRecord from seq on if the group does not get that record, or seq
// alone if it is cancelled. It returns their number.
func (d *Loop) skipUnwanted(rd *groupReader, seq ledger.Sequence) int {
	if rd.markOf(seq) == marked {
		d.skipMessages(rd, seq, 1)
		return 1
	}
	rec, g := &d.currentRecord.Record, rd.group
	since := dueMs(rec)
	if mutant.Is("age-ignores-delay") {
		since = rec.TimestampMs
	}
	if !g.tooOld(since, d.wallMs, d.s.cfg.Clock) && !g.redrivenForOther(logread.OnlyGroup(rec)) {
		return 0
	}
	n := min(rd.cur.FilterRoom(seq), int(ledgerSeq(rec.Last())-seq+1))
	d.skipMessages(rd, seq, n)
	return n
}

// ageInDoubtPollInterval is how often a reader looks again at a message that holdIfAgeInDoubt has held back.
const ageInDoubtPollInterval = 100 * time.Millisecond

// holdIfAgeInDoubt reports whether a record that skipUnwanted has kept must wait, and then schedules a wake-up. Ages
// stop while no peer confirms the time. A leader without a quorum would otherwise deliver what is too old by now.
func (rd *groupReader) holdIfAgeInDoubt(rec *wal.Record) bool {
	d := rd.loop
	if d.s.state.Frozen == "" || dueMs(rec)+rd.group.maxAgeMs >= d.wallMs {
		return false
	}
	d.delays.wakeAfter(rd, ageInDoubtPollInterval)
	return true
}

// skipUnwantedRetries skips the failed messages that an ordered group no longer wants, because of their age or its
// tags, so that those after them need not wait for the retry. It returns stopNone when no review is due.
func (d *Loop) skipUnwantedRetries(rd *groupReader, budget *int) stopReason {
	list, g := ledger.WaitlistOf(rd.cur), rd.group
	for seq, ok := list.NextReview(d.leaseNow); ok && rd.cur.Recorded(); seq, ok = list.NextReview(d.leaseNow) {
		if *budget -= unsentMessageBudgetBytes; *budget <= 0 {
			return stopTurnEnded
		}
		kind, _ := rd.part.Gap(wal.Sequence(seq))
		if kind != logread.Removed && kind != logread.Compacted {
			kind, _ = rd.seek(seq, &d.currentRecord)
		}
		switch d.retriesReviewedThisTurn = true; {
		case kind == logread.Pending:
			return stopAwaitsDiskRead
		case kind == logread.Removed:
			rd.cur.Discard(seq)
		case kind != logread.Record:
			d.skipMessages(rd, seq, 1)
		case g.filter != nil && d.skipUnmatched(rd, seq) > 0, d.skipUnwanted(rd, seq) > 0:
		case g.maxAgeMs == 0:
			rd.cur.Reviewed(0, d.leaseNow)
		default:
			left := g.maxAgeMs + 1 // if it is too old by the wall clock but not by AgingMs, it is reviewed again then
			if end := dueMs(&d.currentRecord.Record) + g.maxAgeMs; end >= d.wallMs {
				left = min(end-d.wallMs+1, left)
			}
			rd.cur.Reviewed(time.Duration(left)*time.Millisecond, d.leaseNow)
		}
	}
	return stopNone
}

// abandonRetryReview gives up the review of a message that cannot be read, and reports whether one was due.
func (rd *groupReader) abandonRetryReview(seq wal.Sequence) bool {
	list := ledger.WaitlistOf(rd.cur)
	if next, ok := list.NextReview(rd.loop.leaseNow); !ok || !rd.cur.Recorded() || next != ledgerSeq(seq) {
		return false
	}
	rd.cur.Reviewed(0, rd.loop.leaseNow)
	return true
}

// mayReferToFollower reports whether a consumer may get messages that the leader has not read. Once the feature level
// allows a redrive to one group, that requires a client which leaves redriven messages to the leader.
func (d *Loop) mayReferToFollower(con *consumer, g *groupDelivery) bool {
	return !g.needsRecordsInMemory() && (con.sub.RefsSkipRedriven || d.topics.FeatureLevel() < feature.RedriveToGroup.Level)
}

// skipOnArrival makes the groups that have reached a newly committed record skip it if it was redriven for another
// group. A group without members would otherwise show it as lag.
func (d *Loop) skipOnArrival(p *partition, rec *wal.Record) {
	only, seq := logread.OnlyGroup(rec), ledgerSeq(rec.Sequence)
	if rec.DelayMs > 0 || !d.s.state.serving() || d.ledger.err != nil {
		return
	}
	for _, rd := range p.readers {
		if cur := rd.cur; rd.group.redrivenForOther(only) && cur.Next() == seq && cur.Recorded() && !cur.Skipping() {
			d.skipMessages(rd, seq, 1)
		}
	}
}
