package delivery

import (
	"github.com/mortarmq/mortarmq/engine/delivery/jobs"
	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// maxOpenRecordsSearched is how many records of delayed messages a search compares in the cursor's window.
	maxOpenRecordsSearched = 64
	// cursorEntriesPerStep is how many entries of the window one step may pass over.
	cursorEntriesPerStep = 64
)

// dueMessage is a message's sequence and its due time, which may be in the future. The zero value means no message.
type dueMessage struct {
	seq     ledger.Sequence
	dueMs   uint64
	delayed bool
}

// isDueBy reports whether there is a message, and it is due at the given Unix time in milliseconds.
func (m dueMessage) isDueBy(ms uint64) bool { return m.seq != 0 && m.dueMs <= ms }

func earlierMessage(a, b dueMessage) dueMessage {
	if b.seq == 0 || a.isDueBy(b.dueMs) {
		return a
	}
	return b
}

// dueScan finds the earliest due time among messages that it sees in sequence order.
type dueScan struct {
	// firstFoundSeq is the first message that counted, or 0. nextSeq is where the scan continues.
	firstFoundSeq, nextSeq ledger.Sequence
	earliest               dueMessage
	// complete is set once no later message can be due earlier. Timestamps never decrease within a partition, so that
	// is usually true after the first message.
	complete bool
}

func (s *dueScan) add(m dueMessage, storedMs uint64) {
	if s.firstFoundSeq == 0 {
		s.firstFoundSeq = m.seq
	}
	s.earliest = earlierMessage(s.earliest, m)
	s.complete = s.earliest.isDueBy(storedMs)
}

// restart forgets what the scan has found, but not that it had found nothing before that.
func (s *dueScan) restart() { *s = dueScan{nextSeq: s.firstFoundSeq} }

// lagSample is the result of a lagSearch.
type lagSample struct {
	oldest    dueMessage
	takenAtMs uint64
	// inconclusive is set if the search gave up before it had found a due message.
	inconclusive bool
	// These scans cover the messages in the cursor's spans, and those that it has not reached. The next search
	// continues them, because any number of delayed or unwanted messages can precede the oldest due one.
	scheduled, unreached dueScan
}

// notSampled stands for the sample of every reader that awaits its first one. It is never modified.
var notSampled = &lagSample{inconclusive: true}

// lagSearchPhase is the place in which a lagSearch is looking.
type lagSearchPhase uint8

const (
	searchingWindow lagSearchPhase = iota
	searchingFirstScheduled
	searchingSpans
	searchingUnreached
	searchFinished
)

// lagSearch finds the unfinished message of one reader that is due first. The cursor may move between its steps.
type lagSearch struct {
	reader  *groupReader
	records *pacedReader
	phase   lagSearchPhase
	sample  lagSample
	// known is the result of the previous search, whose record need not be read again.
	known dueMessage

	window            dueScan
	windowRecordsLeft int
	// missingSeq is the message that the last step did not find in memory, or 0. The next step examines it even if the
	// group has finished it by then, because the search would never catch up with a fast consumer otherwise.
	missingSeq ledger.Sequence
}

func newLagSearch(rd *groupReader, records *pacedReader) lagSearch {
	s := lagSearch{reader: rd, records: records, windowRecordsLeft: maxOpenRecordsSearched}
	if previous := rd.lagSample; previous != nil {
		s.sample.scheduled, s.sample.unreached = previous.scheduled, previous.unreached
		if rd.isKnownToRemain(previous.oldest.seq) {
			s.known = previous.oldest
		}
	}
	s.sample.takenAtMs = rd.loop.wallMs
	if m := s.sample.scheduled.earliest; m.seq != 0 && !(rd.cur.Scheduled(m.seq, m.dueMs) && rd.isKnownToRemain(m.seq)) {
		s.sample.scheduled.restart()
	}
	if m := s.sample.unreached.earliest; m.seq != 0 && !(m.seq >= rd.cur.Next() && rd.isKnownToRemain(m.seq)) {
		s.sample.unreached.restart()
	}
	s.sample.unreached.nextSeq = max(s.sample.unreached.nextSeq, rd.cur.Next())
	return s
}

// step examines at most one record. If it sets missingSeq, the caller has to load that message.
func (s *lagSearch) step() {
	switch s.phase {
	case searchingWindow:
		s.searchWindow()
	case searchingFirstScheduled:
		s.searchFirstScheduled()
	case searchingSpans:
		s.searchSpans()
	case searchingUnreached:
		s.searchUnreached()
	case searchFinished:
	}
}

// result returns what the search has found so far.
func (s *lagSearch) result() lagSample {
	r := s.sample
	for _, scan := range [...]*dueScan{&s.window, &r.scheduled, &r.unreached} {
		r.oldest = earlierMessage(r.oldest, scan.earliest)
	}
	return r
}

// searchWindow examines the next message that the cursor tracks individually, unless it waits for a delay or backoff.
func (s *lagSearch) searchWindow() {
	cur, now := s.reader.cur, s.reader.loop.leaseNow
	seq, isDue := s.missingSeq, true
	isLast := s.windowRecordsLeft == 0
	switch {
	case seq != 0:
	case isLast: // many delayed messages are due, and the cursor knows the earliest of those that wait
		seq, isDue = ledger.WaitlistOf(cur).NextDeferred(now)
	default:
		seq, isDue = ledger.Inspect(cur).NextDue(s.window.nextSeq, now, cursorEntriesPerStep)
	}
	s.window.nextSeq = seq
	if isDue && s.examineNext(&s.window) {
		s.windowRecordsLeft--
	}
	if s.missingSeq == 0 && (isLast || s.window.complete || s.window.nextSeq >= cur.Next()) {
		s.phase = searchingFirstScheduled
	}
}

// searchFirstScheduled examines the message that is due first in the cursor's spans. Only if the group will not receive
// that message do the spans have to be scanned.
func (s *lagSearch) searchFirstScheduled() {
	span, ok := s.reader.cur.DueSpan(0)
	firstDueMs := span.Next.DueMs()
	if !ok || firstDueMs > s.reader.loop.wallMs || s.window.earliest.isDueBy(firstDueMs) {
		s.phase, s.missingSeq = searchingUnreached, 0
		return
	}
	first := dueScan{nextSeq: span.Sequence(span.Next)}
	s.examineNext(&first)
	switch {
	case s.missingSeq != 0:
	case first.earliest.isDueBy(firstDueMs):
		s.sample.oldest, s.phase = first.earliest, searchingUnreached
	default:
		s.phase = searchingSpans
	}
}

func (s *lagSearch) searchSpans() {
	scan := &s.sample.scheduled
	s.missingSeq = 0
	switch span, ok := ledger.Inspect(s.reader.cur).SpanFrom(scan.nextSeq); {
	case !ok || scan.complete:
		s.phase = searchingUnreached
	case scan.earliest.isDueBy(span.Next.DueMs()):
		scan.nextSeq = span.Last + 1
	default:
		scan.nextSeq = max(scan.nextSeq, span.Oldest)
		s.examineNext(scan)
	}
}

func (s *lagSearch) searchUnreached() {
	scan := &s.sample.unreached
	if s.window.complete || scan.complete || scan.nextSeq > s.reader.cur.Last() {
		s.phase = searchFinished
		return
	}
	s.examineNext(scan)
}

// examineNext adds the message at scan.nextSeq to the scan if the group will receive it, and reports whether it did. It
// advances the scan, or sets missingSeq.
func (s *lagSearch) examineNext(scan *dueScan) (added bool) {
	seq := scan.nextSeq
	s.missingSeq = 0
	if m := s.known; m.seq == seq && s.belongsToPhase(m) {
		storedMs := m.dueMs
		if m.delayed {
			storedMs = 0 // not known
		}
		scan.add(m, storedMs)
		scan.nextSeq++
		return true
	}
	kind, next := s.records.seek(s.reader.part, wal.Sequence(seq))
	if kind == logread.NeedsLoad {
		s.missingSeq = seq
		return false
	}
	scan.nextSeq = ledgerSeq(next)
	if kind != logread.RecordFound {
		return false
	}
	rec := &s.records.hit.Record
	m := dueMessage{seq: seq, dueMs: dueMs(rec), delayed: rec.DelayMs > 0}
	if n := s.reader.countUnwanted(rec, seq); n > 0 || !s.belongsToPhase(m) {
		scan.nextSeq = seq + ledger.Sequence(max(n, 1))
		return false
	}
	scan.add(m, rec.TimestampMs)
	return true
}

// belongsToPhase is false for a message that lies in the range of a span but does not wait in it.
func (s *lagSearch) belongsToPhase(m dueMessage) bool {
	inSpans := s.phase == searchingFirstScheduled || s.phase == searchingSpans
	return !inSpans || (m.delayed && s.reader.cur.Scheduled(m.seq, m.dueMs))
}

// countUnwanted returns how many messages of rec the group will skip, beginning at seq. It ignores their age.
func (rd *groupReader) countUnwanted(rec *wal.Record, seq ledger.Sequence) int {
	rest := int(ledgerSeq(rec.Last())-seq) + 1
	switch {
	case rd.group.isRedrivenForOther(logread.RedriveTargetGroup(rec)):
		return rest
	case !rd.hasDeliverableMessage(seq):
		return 1
	case rd.group.filter != nil:
		return rd.group.filter.countInRecord(rd.part, rec, wal.Sequence(seq), false, rest)
	}
	return 0
}

// hasDeliverableMessage reports whether message seq is neither cancelled nor known to be removed or compacted.
func (rd *groupReader) hasDeliverableMessage(seq ledger.Sequence) bool {
	kind, _ := rd.part.KnownGapAt(wal.Sequence(seq))
	return kind == logread.RecordFound && rd.cancelStateOf(seq) != jobs.Cancelled
}

// isKnownToRemain reports whether a message that was deliverable still is. Only a read shows whether a parcel has kept
// a message.
func (rd *groupReader) isKnownToRemain(seq ledger.Sequence) bool {
	return wal.Sequence(seq) >= rd.part.First && rd.hasDeliverableMessage(seq)
}
