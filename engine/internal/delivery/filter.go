package delivery

import (
	"github.com/mortarmq/mortarmq/engine/internal/logread"
	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// skipCost is what a skipped message takes of a turn, in bytes.
	skipCost = 16
	// maxSkipRun is how many messages are skipped in one step.
	maxSkipRun = turnBytes / skipCost
)

// tagFilter selects a group's messages by tag. It reads only the tags section of a batch, so it never decompresses.
type tagFilter struct {
	tags map[string]bool
	// recent has, by journal, the verdicts of the batch that was examined last. Each belongs to that journal's loop.
	recent []verdicts
}

// verdicts says, by number, which tags of one batch match. A batch with mixed tags is examined once for each run of them.
type verdicts struct {
	part    *partition
	first   wal.Sequence
	matches [batch.MaxTags + 1]bool
}

// newTagFilter returns nil for no tags.
func newTagFilter(tags []string, loops int) *tagFilter {
	if len(tags) == 0 {
		return nil
	}
	f := &tagFilter{tags: make(map[string]bool, len(tags)), recent: make([]verdicts, loops)}
	for _, tag := range tags {
		f.tags[tag] = true
	}
	return f
}

func (f *tagFilter) verdictsOf(p *partition, first wal.Sequence, entries []byte) *verdicts {
	v := &f.recent[p.journal]
	if v.part != p || v.first != first {
		*v = verdicts{part: p, first: first}
		for number := 1; len(entries) > 0 && number < len(v.matches); number++ {
			var tag []byte
			tag, entries = batch.NextTag(entries)
			v.matches[number] = f.tags[string(tag)]
		}
	}
	return v
}

// within counts the messages of a record, from seq on and up to limit, whose verdict is want.
func (f *tagFilter) within(p *partition, rec *wal.Record, seq wal.Sequence, want bool, limit int) int {
	h := logread.Describe(rec)
	numbers, entries := batch.TagSection(rec.Value, &h)
	if numbers == nil {
		if unreadable := h.Count == 0; want != unreadable { // sending reports a damaged batch; skipping would hide it
			return 0
		}
		return min(int(rec.Last()-seq)+1, limit)
	}
	v := f.verdictsOf(p, rec.Sequence, entries)
	numbers = numbers[seq-rec.Sequence:]
	numbers = numbers[:min(len(numbers), limit)]
	for n, number := range numbers {
		if v.matches[number] != want && (n == 0 || want || !mutant.Is("filter-skips-rest-of-batch")) {
			return n
		}
	}
	return len(numbers)
}

// span counts the messages in a row, from seq on and up to limit, whose verdict is want. It goes on into the records that follow hit in memory
// until it has enough. A delayed record or a gap ends the row.
func (f *tagFilter) span(p *partition, hit *logread.Hit, seq wal.Sequence, want bool, limit, enough int) (n int) {
	rec, rest := hit.Record, hit.Data[hit.Size:]
	for {
		n += f.within(p, &rec, seq+wal.Sequence(n), want, limit-n)
		if n >= min(limit, enough) || seq+wal.Sequence(n) <= rec.Last() || len(rest) == 0 {
			return n
		}
		if rest = rest[wal.PeekRecord(rest, &rec):]; rec.DelayMs > 0 || !p.Continues(&rec, seq+wal.Sequence(n)) {
			return n
		}
	}
}

// skipUnmatched skips the messages in a row from seq on, whose record is d.hit, that do not match the group's filter. It returns their number.
func (d *Loop) skipUnmatched(rd *reader, seq ledger.Sequence) int {
	limit := min(rd.cur.FilterRoom(seq), maxSkipRun)
	n := rd.group.filter.span(rd.part, &d.hit, wal.Sequence(seq), false, limit, limit)
	if n > 0 {
		d.skip(rd, seq, n)
	}
	return n
}

// skip finishes n messages from seq on without delivering them.
func (d *Loop) skip(rd *reader, seq ledger.Sequence, n int) {
	rd.cur.Filter(seq, n, ledger.DeliveryID(d.ids.take(uint32(n))))
	if rd.sample.seq == seq {
		rd.sample = sample{}
	}
}

// keepMatching shortens an offer, whose first message matches the group's filter, to the messages that do.
func (d *Loop) keepMatching(rd *reader, o *offer) {
	limit := min(o.most.count, protocol.MaxBatchCount)
	if o.overdraft == 0 {
		limit = min(limit, o.credit.count)
	}
	o.most.count = uint32(rd.group.filter.span(rd.part, &d.hit, wal.Sequence(o.seq), true, int(limit), int(o.credit.count)))
}
