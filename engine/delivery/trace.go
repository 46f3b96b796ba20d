package delivery

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/deadletter"
	"github.com/mortarmq/mortarmq/engine/delivery/jobs"
	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/delivery/logread"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// A TRACE reports what has happened to one message in each consumer group. It reads the message, and then inspects all
// cursors of its partition during one pause. A cursor knows the state of every unfinished message, but has only totals
// of the finished ones. The outcome of a finished message is therefore found by elimination, using those totals, the
// group's dead-letter topic and its tag filter. If several outcomes remain, the state is "finished".

const (
	// traceBudgetBytes is the most bytes that one TRACE reads from dead-letter topics.
	traceBudgetBytes = 256 << 20
	// deadLetterSkewMs is how much earlier than its original message a dead letter's timestamp may be. Only the first
	// release wrote such dead letters, when a clock was set back or differed between leaders.
	deadLetterSkewMs = 10 * 60 * 1000
)

// trace is a TRACE in progress. Its steps run either during a pause or on the loop that performs one of its searches.
// Only one step runs at a time, so it needs no lock.
type trace struct {
	service *Service
	request port.Request
	protocol.Trace
	// runInLaterPause runs a function during a later pause.
	runInLaterPause func(func())
	part            *partition
	logread.StoredMessage
	cancelled          bool
	remainingReadBytes int
	result             protocol.TraceResult
	rows               []traceRow
}

// traceRow is the state of the message for one cursor.
type traceRow struct {
	protocol.TraceGroup
	// possibleOutcomes are the final states that have not been ruled out; nil unless the message is finished.
	possibleOutcomes []protocol.TraceState
	// cursorDeadLetterCount is how many dead letters the cursor has written.
	cursorDeadLetterCount uint64
}

// StartTrace starts a TRACE. The function later must run its argument during a later pause, and must be safe to call
// from any goroutine. payload is borrowed.
func (s *Service) StartTrace(r *port.Request, payload []byte, later func(func())) {
	t := &trace{service: s, request: *r, runInLaterPause: later, remainingReadBytes: traceBudgetBytes}
	if err := t.Decode(bytes.Clone(payload)); err != nil {
		s.loops[0].refuseMalformed(r, err)
		return
	}
	if !t.resolvePartition() {
		return
	}
	d, seq := s.loops[t.part.journal], wal.Sequence(t.Sequence)
	d.searcher.traceCount.Add(1)
	t.result.Last = uint64(t.part.Last)
	if seq == 0 || seq > t.part.Last {
		t.respond()
		return
	}
	d.messageFinder.Find(&t.part.Partition, seq, &t.StoredMessage, func(err error) {
		t.result.StoredAtMs, t.result.DelayMs = t.StoredAtMs, t.DelayMs
		later(func() { t.onMessageRead(err) })
	})
}

// resolvePartition finds the partition, or responds with an error and returns false.
func (t *trace) resolvePartition() bool {
	switch st := &t.service.state; {
	case !st.servesConsumers():
		t.refuse(protocol.CodeStaleLeaderEpoch, port.NotLeaderText)
	case st.FrozenReason != "": // without a quorum, a newer leader may have changed the cursors
		t.refuse(protocol.CodeReadOnlyDegraded, st.FrozenReason)
	default:
		d := t.service.loopOf(uint16(t.TopicID), t.Partition)
		p, refusal := d.readablePartition(t.request.Client, t.TopicID, t.Incarnation, t.Partition, protocol.NodeLeading)
		d.sendRefusalIfAny(&t.request, refusal)
		t.part = p
		return t.part != nil
	}
	return false
}

func (t *trace) refuse(code protocol.ErrorCode, text string) {
	t.service.loops[0].respondErr(t.request.Client, t.request.Req, t.request.Op, code, text)
}

// onMessageRead continues the trace during a pause: it builds a row from each cursor, then searches for dead letters.
func (t *trace) onMessageRead(err error) {
	if err != nil {
		t.refuse(searchRefusal(err, t.service.cfg.Replica))
		return
	}
	if t.Unused {
		t.refuse(protocol.CodeUnknownMessage, "there is no message at this sequence: "+
			"it had none in the imported topic, or holds a record of the broker's own")
		return
	}
	if !t.resolvePartition() {
		return
	}
	t.cancelled = t.service.loops[t.part.journal].jobs.Marks.StateOf(
		&t.part.Partition, ledger.Sequence(t.Sequence),
	) == jobs.Cancelled
	for _, rd := range t.part.readers {
		g := t.service.cfg.Host.Meta().Group(rd.group.id)
		if g != nil && (g.Name == string(t.Group) || (len(t.Group) == 0 && !rd.group.temporary)) {
			t.rows = append(t.rows, t.buildRow(rd, g))
		}
	}
	if len(t.rows) == 0 && len(t.Group) > 0 &&
		t.service.cfg.Host.Meta().GroupByName(string(t.Group), t.part.topic) == nil {
		t.refuse(protocol.CodeUnknownGroup, "the topic has no such group")
		return
	}
	slices.SortFunc(t.rows, func(a, b traceRow) int {
		return cmp.Or(bytes.Compare(a.Name, b.Name),
			cmp.Compare(a.Member, b.Member))
	})
	if extra := len(t.rows) - protocol.MaxTraceGroups; extra > 0 {
		t.rows, t.result.Omitted = t.rows[:protocol.MaxTraceGroups], uint32(extra)
	}
	t.addClientAddresses()
	t.findDeadLetters(0)
}

func (t *trace) buildRow(rd *groupReader, g *metadata.Group) traceRow {
	d, seq := rd.loop, ledger.Sequence(t.Sequence)
	p := rd.cur.Progress(seq)
	if p.Stage == ledger.StageDone && t.result.DelayMs > 0 &&
		rd.cur.Scheduled(seq, t.result.StoredAtMs+uint64(t.result.DelayMs)) {
		p.Stage = ledger.StagePending
	}
	row := traceRow{TraceGroup: protocol.TraceGroup{
		Name: []byte(g.Name), Member: rd.cur.Key().Member, Failures: uint16(p.Failures),
		LastFailure: protocol.TraceFailure(p.Reason),
	}}
	if g.Settings.Paused {
		row.Flags |= protocol.TraceFlagPaused
	}
	excluded := len(g.Settings.Tags) > 0 && t.result.StoredAtMs != 0 && !slices.Contains(g.Settings.Tags, string(t.Tag))
	if excluded {
		row.Flags |= protocol.TraceFlagExcluded
	}
	if p.At > d.leaseNow {
		row.AtMs = d.wallMs + uint64((p.At - d.leaseNow).Milliseconds())
	}
	switch p.Stage {
	case ledger.StageBefore:
		row.State = protocol.TraceSkipped
	case ledger.StagePending:
		// The cursor does not know this message's due time yet, so it is computed from the record, as in
		// remainingDelay.
		if t.result.DelayMs > 0 && rd.cur.Deferrable(seq) {
			row.AtMs = min(t.result.StoredAtMs, d.wallMs) + uint64(t.result.DelayMs)
		}
		row.State = protocol.TraceDelayed
		if row.AtMs <= d.wallMs {
			row.State, row.AtMs = protocol.TraceWaiting, 0
		}
	case ledger.StageLeased:
		row.State = protocol.TraceInFlight
		row.Member, _ = rd.cur.Holder(seq)
	case ledger.StageRetrying:
		row.State = protocol.TraceRetrying
	case ledger.StageExhausted:
		row.State = protocol.TraceDeadLettering
	case ledger.StageDropping:
		row.State = protocol.TraceDropped
		if excluded {
			row.State = protocol.TraceFiltered
		}
	case ledger.StageDone:
		t.setPossibleOutcomes(rd, &row)
	}
	t.addDetails(&row, rd, p)
	if t.cancelled {
		t.noteCancelled(&row, rd, p)
	}
	return row
}

// setPossibleOutcomes lists the outcomes that a finished message can have had, according to the cursor's totals.
func (t *trace) setPossibleOutcomes(rd *groupReader, row *traceRow) {
	n := rd.cur.Stats()
	allow := func(s protocol.TraceState, possible bool) {
		if possible {
			row.possibleOutcomes = append(row.possibleOutcomes, s)
		}
	}
	row.State, row.cursorDeadLetterCount = protocol.TraceFinished, n.DeadLettered
	allow(protocol.TraceAcknowledged, n.Acked > 0)
	allow(protocol.TraceDeadLettered, n.DeadLettered > 0)
	allow(protocol.TraceFiltered, n.Skipped > 0)
	// Cursor.Absent counts two kinds of message: those that retention removed before the cursor reached them, and those
	// that a reset skipped. This message may be of the first kind if it is no longer stored. It may be of the second
	// kind if retention has removed nothing since the cursor's start.
	allow(protocol.TraceSkipped, rd.cur.Absent() > 0 &&
		(t.result.StoredAtMs == 0 || n.Start >= ledgerSeq(rd.part.First)))
	// A message is dropped without a dead letter only in a broadcast group, in a dead-letter topic, or when it is no
	// longer stored.
	allow(protocol.TraceDropped, n.Dropped > n.DeadLettered &&
		(rd.group.isBroadcast || t.part.holdsDeadLetters || t.result.StoredAtMs == 0))
}

// addClientAddresses adds each member's client address to its row.
func (t *trace) addClientAddresses() {
	type member struct {
		group string
		id    uint64
	}
	addrs := map[member]string{}
	for _, subs := range t.service.subscriptionsByClient {
		for _, sub := range subs {
			if sub == nil || sub.EndedCode != 0 || sub.Topic != t.part.topic {
				continue
			}
			client, ok := sub.Client.(interface{ Addr() string })
			if g := t.service.cfg.Host.Meta().Group(sub.Group); ok && g != nil {
				addrs[member{g.Name, sub.Member}] = client.Addr()
			}
		}
	}
	for i := range t.rows {
		addr := addrs[member{string(t.rows[i].Name), t.rows[i].Member}]
		t.rows[i].Addr = []byte(addr[:min(len(addr), protocol.MaxGroupLen)])
	}
}

// findDeadLetters searches the dead-letter topics for the rows from i on, one after the other, and then responds.
func (t *trace) findDeadLetters(i int) {
	for ; i < len(t.rows) && t.remainingReadBytes > 0; i++ {
		row := &t.rows[i]
		if !slices.Contains(row.possibleOutcomes, protocol.TraceDeadLettered) {
			continue
		}
		topic := t.service.cfg.Host.Meta().TopicByName(protocol.DLQPrefix + string(row.Name))
		if topic == nil {
			continue
		}
		if p := t.service.existingPartition(topic.ID, 0); p != nil {
			t.searchDeadLetterTopic(row, p, func() {
				noteRedrive(row, p)
				t.findDeadLetters(i + 1)
			})
			return
		}
	}
	t.respond()
}

// searchDeadLetterTopic looks for the message's dead letter in p, the partition of a dead-letter topic. If it finds
// none, it concludes that the message was not dead-lettered, but only if retention cannot have removed the dead letter.
// Either of two facts proves that: p still has a dead letter that is older than the message, or p has all the dead
// letters that the cursor has written.
func (t *trace) searchDeadLetterTopic(row *traceRow, p *partition, then func()) {
	var letters uint64
	source, _ := t.service.cfg.Topics.Topic(t.part.topic)
	s := &logread.Search{Partition: &p.Partition, To: p.Last, BytesLeft: t.remainingReadBytes}
	if at := t.result.StoredAtMs; at > deadLetterSkewMs {
		s.SinceMs = at - deadLetterSkewMs
	}
	s.Visit = func(rec *wal.Record, seq wal.Sequence, m *batch.Message) bool {
		var e deadletter.Envelope
		if _, err := e.Decode(m.Value); err != nil || e.TopicID != source.ID || rec.ProducerSeq != source.Incarnation ||
			e.Partition != t.Partition {
			return true
		}
		// Ignore an undecided transactional message. It comes from a producer group that has the same name as the
		// consumer group.
		if e.Reason == deadletter.ReasonUndecided {
			return true
		}
		if letters++; e.Sequence != t.Sequence {
			return true
		}
		row.DeadLetter, row.AtMs, row.Failures, row.LastFailure = uint64(seq), rec.TimestampMs, e.Attempts, protocol.TraceFailure(e.Reason)
		t.noteDeadLetterError(row, m)
		return false
	}
	s.Done = func(err error) {
		switch t.remainingReadBytes = s.BytesLeft; {
		case row.DeadLetter != 0:
			row.possibleOutcomes = []protocol.TraceState{protocol.TraceDeadLettered}
		case err == nil && s.IsComplete() && (s.HasOlderMessages || letters >= row.cursorDeadLetterCount):
			row.ruleOut(protocol.TraceDeadLettered)
		}
		t.runInLaterPause(then)
	}
	t.service.loops[p.journal].searcher.Start(s)
}

func (row *traceRow) ruleOut(outcome protocol.TraceState) {
	row.possibleOutcomes = slices.DeleteFunc(row.possibleOutcomes, func(s protocol.TraceState) bool { return s == outcome })
}

// resolveOutcome sets the state of a finished message. The tag filter is the weakest evidence, since it may have
// changed.
func (t *trace) resolveOutcome(row *traceRow) {
	switch {
	case t.UnreadableCause == protocol.TraceAborted, t.UnreadableCause != 0 && row.State == protocol.TraceWaiting:
		row.State = t.UnreadableCause
		return
	case t.UnreadableCause != 0 && slices.Contains(row.possibleOutcomes, protocol.TraceFiltered):
		// The cursor counts a compacted message as filtered, so replace that outcome with the real cause.
		row.possibleOutcomes[slices.Index(row.possibleOutcomes, protocol.TraceFiltered)] = t.UnreadableCause
	}
	// A message that is too old by now may have been either delivered in time or skipped, so matching the tag filter
	// does not rule out that it was skipped.
	open := row.Flags&(protocol.TraceFlagTooOld|protocol.TraceFlagExcluded) == protocol.TraceFlagTooOld
	if len(row.possibleOutcomes) > 1 && !open && slices.Contains(row.possibleOutcomes, protocol.TraceFiltered) &&
		t.result.StoredAtMs != 0 {
		row.Flags |= protocol.TraceFlagInferred
		row.ruleOut(protocol.TraceFiltered)
		if row.Flags&protocol.TraceFlagExcluded != 0 {
			row.possibleOutcomes = []protocol.TraceState{protocol.TraceFiltered}
		}
	}
	if len(row.possibleOutcomes) == 1 {
		row.State = row.possibleOutcomes[0]
	}
}

func (t *trace) respond() {
	for i := range t.rows {
		t.resolveOutcome(&t.rows[i])
		t.result.Groups = append(t.result.Groups, t.rows[i].TraceGroup)
	}
	if t.Cause {
		t.result.Cause = t.UnreadableCause
		if t.cancelled && t.result.StoredAtMs != 0 {
			t.result.Cause = protocol.TraceCancelled
		}
	}
	t.request.Client.Complete(t.request.Req, t.result.AppendOK(nil))
	t.service.loops[0].flushLater(t.request.Client)
}
