package delivery

import (
	"maps"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// skipBudgetBytes is charged to the turn's byte budget for each skipped message.
	skipBudgetBytes = 16
	// maxSkippedAtOnce is the most messages that are skipped in one operation on a cursor.
	maxSkippedAtOnce = consumerTurnBytes / skipBudgetBytes
)

// tagFilter selects a group's messages by tag. It reads only the tags section of a batch, so it never decompresses.
type tagFilter struct {
	tags map[string]bool
	// lastMatchesByJournal caches, for each journal, the matching tags of the batch that was examined last. Only a
	// journal's own loop uses its element, so no lock is needed.
	lastMatchesByJournal []tagMatches
}

// tagMatches records which tags of one batch match, by tag number. It is cached because a batch with mixed tags is
// examined once for each series of matching or unmatched messages.
type tagMatches struct {
	part          *partition
	batchFirstSeq wal.Sequence
	// tagListBytes is the length of the batch's list of tags. It is part of the cache key, because a sparse batch can
	// be read as parts of different lengths that begin at the same sequence.
	tagListBytes int
	matches      [batch.MaxTags + 1]bool
}

// newTagFilter returns a filter that matches the given tags, or nil if there are none.
func newTagFilter(tags []string, loops int) *tagFilter {
	if len(tags) == 0 {
		return nil
	}
	f := &tagFilter{tags: make(map[string]bool, len(tags)), lastMatchesByJournal: make([]tagMatches, loops)}
	for _, tag := range tags {
		f.tags[tag] = true
	}
	return f
}

// equal reports whether two filters, which may be nil, match the same tags.
func (f *tagFilter) equal(other *tagFilter) bool {
	if f == nil || other == nil {
		return f == other
	}
	return maps.Equal(f.tags, other.tags)
}

func (f *tagFilter) matchesOf(p *partition, first wal.Sequence, entries []byte) *tagMatches {
	v := &f.lastMatchesByJournal[p.journal]
	if v.part != p || v.batchFirstSeq != first || v.tagListBytes != len(entries) {
		*v = tagMatches{part: p, batchFirstSeq: first, tagListBytes: len(entries)}
		for number := 1; len(entries) > 0 && number < len(v.matches); number++ {
			var tag []byte
			tag, entries = batch.NextTag(entries)
			v.matches[number] = f.tags[string(tag)]
		}
	}
	return v
}

// countInRecord counts the consecutive messages of a record that match the filter, beginning at seq. If the parameter
// want is false, it counts those that do not match instead. The result is at most limit.
func (f *tagFilter) countInRecord(p *partition, rec *wal.Record, seq wal.Sequence, want bool, limit int) int {
	h := logread.BatchHeaderOf(rec)
	numbers, entries := batch.TagSection(rec.Value, &h)
	if numbers == nil {
		// A record without tags does not match. A damaged batch counts as matching, because the attempt to send it
		// reports the damage, whereas skipping it would hide the damage.
		if unreadable := h.Count == 0; want != unreadable {
			return 0
		}
		return min(int(rec.Last()-seq)+1, limit)
	}
	v := f.matchesOf(p, rec.Sequence, entries)
	numbers = numbers[seq-rec.Sequence:]
	numbers = numbers[:min(len(numbers), limit)]
	for n, number := range numbers {
		if v.matches[number] != want && (n == 0 || want || !mutant.Is("filter-skips-rest-of-batch")) {
			return n
		}
	}
	return len(numbers)
}

// countConsecutive counts like countInRecord, but continues through the records that follow hit in memory. The
// parameter enough is a soft limit: once the count has reached it, no further record is examined. A delayed record or a
// gap also ends the count.
func (f *tagFilter) countConsecutive(p *partition, hit *logread.Hit, seq wal.Sequence, want bool, limit, enough int) (n int) {
	rec, rest := hit.Record, hit.Data[hit.Size:]
	for {
		n += f.countInRecord(p, &rec, seq+wal.Sequence(n), want, limit-n)
		if n >= min(limit, enough) || seq+wal.Sequence(n) <= rec.Last() || len(rest) == 0 {
			return n
		}
		if rest = rest[wal.PeekRecord(rest, &rec):]; rec.DelayMs > 0 ||
			!p.IsVisibleRecordAt(&rec, seq+wal.Sequence(n)) {
			return n
		}
	}
}

// skipUnmatchedTags skips the consecutive messages from seq on that do not match the group's filter, and returns their
// number. The record of seq is d.currentRecord.
func (d *Loop) skipUnmatchedTags(rd *groupReader, seq ledger.Sequence) int {
	limit := min(rd.cur.FilterRoom(seq), maxSkippedAtOnce)
	n := rd.group.filter.countConsecutive(rd.part, &d.currentRecord, wal.Sequence(seq), false, limit, limit)
	if n > 0 {
		d.skipMessages(rd, seq, n)
	}
	return n
}

// skipMessages finishes n messages from seq on without delivering them.
func (d *Loop) skipMessages(rd *groupReader, seq ledger.Sequence, n int) {
	rd.cur.Filter(seq, n, ledger.DeliveryID(d.deliveryIDIssuer.take(uint32(n))))
	if rd.latencySample.seq == seq {
		rd.latencySample = latencySample{}
	}
}

// limitToMatchingTags shortens an offer so that it ends before the first message that does not match the group's
// filter. The offer's first message must match.
func (d *Loop) limitToMatchingTags(rd *groupReader, o *frameOffer) {
	limit := min(o.ledgerAndPullLimit.count, protocol.MaxBatchCount)
	if o.maxOverdraftBatchBytes == 0 {
		limit = min(limit, o.availableCredit.count)
	}
	o.ledgerAndPullLimit.count = uint32(rd.group.filter.countConsecutive(rd.part, &d.currentRecord, wal.Sequence(o.seq), true, int(limit),
		int(o.availableCredit.count)))
}
