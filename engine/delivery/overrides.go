package delivery

import (
	"errors"
	"fmt"
	"iter"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/protocol"
)

// maxAwaitedDeadLetters is the most dead letters that must be stored before a RETRIES request gets its response. For
// further messages the response waits only until the ledger has committed the rejection, so that a large request does
// not outlast its client's timeout.
const maxAwaitedDeadLetters = 1000

// retriesRequest is a RETRIES request in progress. Such a request lists the messages that wait for a retry, or
// overrides their wait by retrying or dead-lettering them at once. It reads and changes all its cursors in one pause;
// see ledger.Overrides.
type retriesRequest struct {
	protocol.Retries
	service *Service
	request port.Request
	result  protocol.RetriesResult
	// changedLoops are the loops that have overrides to commit. awaitedLetters are the messages whose dead letters must
	// be stored before the response is sent.
	changedLoops   map[*Loop]bool
	awaitedLetters []pendingResponse
}

// ServeRetriesRequest serves a RETRIES request. payload is borrowed.
func (s *Service) ServeRetriesRequest(r *port.Request, payload []byte) {
	q := &retriesRequest{service: s, request: *r, changedLoops: map[*Loop]bool{}}
	if err := q.Decode(payload); err != nil {
		s.loops[0].refuseMalformed(r, err)
		return
	}
	readers, refusal := q.selectReaders()
	switch {
	case refusal != nil:
	case q.Action == protocol.RetriesRunning:
		running := listRunning(&q.Retries, readers)
		s.loops[0].Reply(r.Client, r.Req, running.AppendOK(nil))
		return
	case q.Action == protocol.RetriesList:
		q.listRetries(readers)
	case q.Has(protocol.RetriesAllMessages):
		q.overrideAll(readers)
	default:
		refusal = q.overrideOne(readers[0])
	}
	if refusal != nil {
		s.loops[0].sendRefusalIfAny(r, refusal)
		return
	}
	q.respondWhenDurable()
}

// selectReaders returns the readers of the partitions that the request selects, or why it cannot be served.
func (q *retriesRequest) selectReaders() ([]*groupReader, *port.Refusal) {
	s, partition := q.service, q.Partition
	// Without a quorum, a newer leader may have changed the cursors.
	if s.state.FrozenReason != "" {
		return nil, port.NewRefusal(protocol.CodeReadOnlyDegraded, s.state.FrozenReason)
	}
	if q.Has(protocol.RetriesAllPartitions) {
		partition = 0
	}
	p, refusal := s.loopOf(uint16(q.TopicID), partition).
		readablePartition(q.request.Client, q.TopicID, q.Incarnation, partition, protocol.NodeLeading)
	if refusal != nil {
		return nil, refusal
	}
	m := s.cfg.Host.Meta().GroupByName(string(q.Group), p.topic)
	if m == nil || s.groups[m.ID] == nil {
		return nil, port.NewRefusal(protocol.CodeUnknownGroup,
			"the topic has no such group; Kafka groups that commit offsets have no retries")
	}
	g := s.groups[m.ID]
	if g.isBroadcast {
		return nil, port.NewRefusal(protocol.CodeGroupExistsMismatch,
			"each member of a broadcast group has its own retries and no dead letters: restart the member instead")
	}
	readers := g.readerSets[0].readers
	if !q.Has(protocol.RetriesAllPartitions) {
		readers = readers[partition : partition+1]
	}
	if q.Lists() {
		return readers, nil
	}
	return readers, q.checkOverridable(readers)
}

// checkOverridable returns why the readers' retries cannot be overridden now, or nil.
func (q *retriesRequest) checkOverridable(readers []*groupReader) *port.Refusal {
	for _, rd := range readers {
		if refusal := rd.loop.tableWriter.Unwritable(); refusal != nil {
			return refusal
		}
	}
	switch rd := readers[0]; {
	case q.Action == protocol.RetriesDeadLetter && rd.part.holdsDeadLetters:
		return port.NewRefusal(protocol.CodeDLQPathOverflow, "the group reads a dead-letter topic, "+
			"whose messages cannot be dead-lettered again: reset the group to skip them")
	case rd.group.disconnectedMembers.awaitsResumes(rd.loop.monotonicNow):
		// Refuse until the members have resumed their leases. Before that, a message that a worker is running looks
		// like one that waits.
		return port.NewRefusal(protocol.CodeBackpressure,
			"the leader has changed, and the group's members are still reporting their jobs: retry in a few seconds")
	}
	return nil
}

func (q *retriesRequest) listRetries(readers []*groupReader) {
	for _, rd := range readers {
		for seq := range q.waitingRetries(rd) {
			q.result.Messages++
			switch id := rd.part.id; {
			case id < q.Partition, id == q.Partition && uint64(seq) < q.Sequence:
			case len(q.result.List) == int(q.Limit):
				q.result.More = true
			default:
				q.result.List = append(q.result.List, q.describeRetry(rd, seq))
			}
		}
	}
}

// waitingRetries yields the reader's messages that wait for a retry. As a side effect, it adds to q.result.InFlight the
// messages that have failed before and are now in flight again.
func (q *retriesRequest) waitingRetries(rd *groupReader) iter.Seq[ledger.Sequence] {
	return func(yield func(ledger.Sequence) bool) {
		for seq, standing := range ledger.OverridesOf(rd.cur).Failed() {
			switch q.effectiveRetryState(standing, rd, seq) {
			case ledger.AwaitsRetry:
				if !yield(seq) {
					return
				}
			case ledger.WithConsumer, ledger.OutcomePending:
				q.result.InFlight++
			case ledger.NotRetrying:
			}
		}
	}
}

// effectiveRetryState returns the message's retry state (ledger.Standing) as the request must see it. A request to
// dead-letter treats a waiting message as held by a consumer if an attempt under an earlier leader, or before a
// restart, may still be running. Dead-lettering that message would let the next job of its key start too early.
func (q *retriesRequest) effectiveRetryState(standing ledger.Standing, rd *groupReader,
	seq ledger.Sequence) ledger.Standing {
	if standing == ledger.AwaitsRetry && q.Action == protocol.RetriesDeadLetter && rd.earlierAttemptMayBeRunning(seq) {
		return ledger.WithConsumer
	}
	return standing
}

func (q *retriesRequest) describeRetry(rd *groupReader, seq ledger.Sequence) protocol.WaitingRetry {
	d, p := rd.loop, rd.cur.Progress(seq)
	w := protocol.WaitingRetry{
		Partition: rd.part.id, Sequence: uint64(seq),
		Failures: uint16(p.Failures), LastFailure: protocol.TraceFailure(p.Reason),
	}
	if p.At > d.leaseNow {
		w.DueMs = d.wallMs + uint64((p.At - d.leaseNow).Milliseconds())
	}
	if ledger.OverridesOf(rd.cur).BlocksOthers(seq) {
		w.Flags |= protocol.RetryFlagBlocks
	}
	if q.Has(protocol.RetriesErrors) {
		w.Error = rd.cur.LastError(seq)
	}
	return w
}

func (q *retriesRequest) overrideAll(readers []*groupReader) {
	for _, rd := range readers {
		for seq := range q.waitingRetries(rd) {
			q.retryOrDeadLetter(rd, seq)
		}
	}
}

func (q *retriesRequest) overrideOne(rd *groupReader) *port.Refusal {
	seq := ledger.Sequence(q.Sequence)
	switch q.effectiveRetryState(ledger.OverridesOf(rd.cur).Standing(seq), rd, seq) {
	case ledger.NotRetrying:
		return port.NewRefusal(protocol.CodeMessageNotRetrying, explainNotRetrying(rd, seq))
	case ledger.OutcomePending:
		return port.NewRefusal(protocol.CodeBackpressure, "the outcome of the message's attempt is being stored: retry")
	case ledger.WithConsumer:
		if !q.Has(protocol.RetriesForce) && !mutant.Is("override-takes-job") {
			return port.NewRefusal(protocol.CodeMessageInFlight, explainInFlight(rd, seq))
		}
		q.result.Taken = q.Has(protocol.RetriesForce)
	case ledger.AwaitsRetry:
	}
	q.retryOrDeadLetter(rd, seq)
	return nil
}

func explainInFlight(rd *groupReader, seq ledger.Sequence) string {
	if ledger.OverridesOf(rd.cur).Standing(seq) == ledger.AwaitsRetry {
		return "the leader has just changed or restarted, and a member may still be running the message, " +
			"so nothing was changed"
	}
	member, held := rd.cur.Holder(seq)
	if held && member == ledger.NoMember {
		return "a worker got the message before a restart and may be running it, so nothing was changed"
	}
	return fmt.Sprintf("member %d has the message and may be running it, so nothing was changed", member)
}

func explainNotRetrying(rd *groupReader, seq ledger.Sequence) string {
	switch p := rd.cur.Progress(seq); {
	case seq == 0 || seq > ledgerSeq(rd.part.Last):
		return fmt.Sprintf("there is no such message: the partition ends at sequence %d", rd.part.Last)
	case p.Behind:
		return "the message has not failed: it waits for an earlier one of its key"
	case p.Stage == ledger.StagePending:
		return "the message has not failed: it waits for its first attempt"
	case p.Stage == ledger.StageExhausted:
		return "the message is already being dead-lettered"
	default:
		return "the message is finished, dead-lettered, skipped or delayed: 'mortarmq trace' shows which"
	}
}

func (q *retriesRequest) retryOrDeadLetter(rd *groupReader, seq ledger.Sequence) {
	q.result.Messages++
	if !q.Changes() {
		return
	}
	q.changedLoops[rd.loop] = true
	if q.Action == protocol.RetriesRetry {
		ledger.OverridesOf(rd.cur).Retry(seq)
		return
	}
	ledger.OverridesOf(rd.cur).Reject(seq)
	ledger.MarkGivenUp(rd.cur, seq)
	if len(q.awaitedLetters) < maxAwaitedDeadLetters {
		q.awaitedLetters = append(q.awaitedLetters, pendingResponse{nackedReader: rd, nackedSeq: seq})
	}
}

// respondWhenDurable responds once the overrides are committed and the awaited dead letters are stored. If any of these
// writes fails, the response is the first error. Any loop may send the response.
func (q *retriesRequest) respondWhenDurable() {
	client, req, ok := q.request.Client, q.request.Req, q.result.AppendOK(nil)
	if len(q.changedLoops) == 0 {
		q.service.loops[0].Reply(client, req, ok)
		return
	}
	finish := doneAfterNCalls(len(q.changedLoops)+len(q.awaitedLetters), func(err error) {
		frame := ok
		if refusal := (*port.Refusal)(nil); errors.As(err, &refusal) {
			frame = protocol.AppendErr(nil, refusal.Code, protocol.OpRetries, refusal.Text)
		}
		client.Complete(req, frame)
		client.Flush()
	})
	for _, d := range q.service.loops {
		if q.changedLoops[d] {
			d.ledger.respondAfterCommit(pendingResponse{onOutcome: finish})
		}
	}
	// Each awaited dead letter is tracked like the response to a NACK that rejects its message.
	for _, a := range q.awaitedLetters {
		a.onOutcome = finish
		a.nackedReader.loop.ledger.respondAfterCommit(a)
	}
}
