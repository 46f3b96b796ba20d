package delivery

import (
	"time"

	"github.com/mortarmq/mortarmq/engine/internal/port"
	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/internal/container"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/protocol"
)

// maxQueuedOnceOrCancel is how many PUB_ONCE requests may be queued in one loop. The same limit applies separately to
// CANCEL requests.
const maxQueuedOnceOrCancel = 4096

// pubOnceAndCancel serves PUB_ONCE and CANCEL for one loop; see docs/internals/jobs.md.
type pubOnceAndCancel struct {
	dedupIDs           dedupIDTable
	cancelledMessages  cancelledMessageTable
	publisher          oncePublisher
	canceller          canceller
	expiredRowSweepers [2]expiredRowSweeper
}

func (j *pubOnceAndCancel) init(d *Loop) {
	book := d.ledger.stateMachine
	j.dedupIDs = dedupIDTable{rowLockingTable: newRowLockingTable(book, ledger.DedupTable), clock: &d.turnTime,
		agingClock: d.service.cfg.Clock}
	j.cancelledMessages = cancelledMessageTable{
		rowLockingTable: newRowLockingTable(book, ledger.CancelTable), parts: &d.parts,
		incarnationOf: func(topic uint16) uint64 { return d.host.JournalIncarnation(d.journal, topic) },
	}
	gate := onceAndCancelBase{
		tableWriter: &d.tableWriter, topics: d.topics, responder: &d.responder, replica: d.service.cfg.Replica,
		findPartition: d.readablePartition,
	}
	j.publisher = oncePublisher{
		onceAndCancelBase: gate, dedupIDs: &j.dedupIDs, uncommittedIDsByTopic: make(map[uint16]int),
	}
	j.canceller = canceller{
		onceAndCancelBase: gate, dedupIDs: &j.dedupIDs, cancelledMessages: &j.cancelledMessages,
		parts: &d.parts, finder: d.messageFinder(),
	}
	j.expiredRowSweepers = [...]expiredRowSweeper{
		{
			table: &j.dedupIDs.rowLockingTable, isExpired: j.dedupIDs.rowExpired,
			tableWriter: &d.tableWriter, topics: d.topics,
		},
		{
			table: &j.cancelledMessages.rowLockingTable, isExpired: j.cancelledMessages.rowExpired,
			tableWriter: &d.tableWriter, topics: d.topics,
		},
	}
}

// hasRows reports whether the table of PUB_ONCE ids or the table of cancelled messages has any row.
func (j *pubOnceAndCancel) hasRows() bool {
	return j.dedupIDs.Len() > 0 || j.cancelledMessages.Len() > 0
}

// tick proposes the writes that are ready, and returns when to call it again, or 0. A request that waits for a locked
// row needs no timer, because the loop takes a turn when the write that holds the lock ends.
func (j *pubOnceAndCancel) tick(now time.Duration) (next time.Duration) {
	if len(j.publisher.queue) > 0 {
		j.publisher.startQueued()
	}
	if len(j.canceller.queue) > 0 || len(j.canceller.repairedRowKeys) > 0 {
		j.canceller.advanceRequests()
	}
	if !j.hasRows() {
		return 0
	}
	return container.EarlierDeadline(j.expiredRowSweepers[0].tick(now), j.expiredRowSweepers[1].tick(now))
}

// refuseQueued responds with an error to the requests that have not joined a write yet. Requests that are part of a
// write in flight get their error through Write.OnStalled.
func (j *pubOnceAndCancel) refuseQueued(code protocol.ErrorCode, text string) {
	refusal := port.NewRefusal(code, text)
	j.publisher.refuseQueued(refusal)
	j.canceller.refuseQueued(refusal)
}

// onceAndCancelBase holds what the handlers of PUB_ONCE and CANCEL have in common: checking a request and sending its
// response.
type onceAndCancelBase struct {
	tableWriter *tableWriter
	topics      *port.RegistryHolder
	responder   *responder
	replica     *Replica
	// findPartition is Loop.readablePartition.
	findPartition func(Client, uint32, uint64, uint16, protocol.NodeRole) (*partition, *port.Refusal)
}

// resolvePartition returns the partition that a request names and its topic, or why the request cannot be served.
func (g *onceAndCancelBase) resolvePartition(
	r *Request, f feature.Feature, topic uint32, incarnation uint64, id uint16,
) (*partition, *port.Topic, *port.Refusal) {
	if refusal := g.tableWriter.Unwritable(); refusal != nil && refusal.Code != protocol.CodeFeatureNotEnabled {
		return nil, nil, refusal
	}
	// Refuse the request if the leader lease has expired, because a newer leader may have changed the tables. A
	// repeated request is served from the tables alone, so no commit would reveal that.
	if g.replica.leaseHasEnded() {
		return nil, nil, port.NewRefusal(protocol.CodeReadOnlyDegraded, "the leader's lease has expired: retry")
	}
	if err := g.topics.FeatureLevel().Require(f); err != nil {
		const code = protocol.CodeFeatureNotEnabled
		return nil, nil, port.NewRefusal(code, port.ErrorText(err, code))
	}
	p, refusal := g.findPartition(r.Client, topic, incarnation, id, protocol.NodeLeading)
	if refusal != nil {
		return nil, nil, refusal
	}
	switch t, ok := g.topics.Registry().Topic(p.topic); {
	case !ok:
		return nil, nil, port.NewRefusal(protocol.CodeUnknownTopic, port.TopicDeletedText)
	case t.Name[0] == '$':
		return nil, nil, port.NewRefusal(protocol.CodeInvalidTopic,
			"topic names that begin with '$' are reserved for the broker: use another topic")
	default:
		return p, t, nil
	}
}

// respond completes r with refusal or, if refusal is nil, with result. It does nothing if r already has a response.
// That happens when a write commits after its requests were told that it had stalled.
func (g *onceAndCancelBase) respond(r *Request, result interface{ AppendOK([]byte) []byte }, refusal *port.Refusal) {
	switch x := g.responder; {
	case r.Client == nil:
	case refusal != nil:
		x.respondErr(r.Client, r.Req, r.Op, refusal.Code, refusal.Text)
	default:
		x.responseBuffer = result.AppendOK(x.responseBuffer[:0])
		x.Reply(r.Client, r.Req, x.responseBuffer)
	}
	r.Client = nil
}

// JobStats counts the ids of PUB_ONCE and the cancelled messages. coord.JobStats documents the fields.
type JobStats struct {
	IDs                                   uint64
	IDTableUsage, CancelTableUsage        float64
	Duplicates, RefusedIDs, Cancellations uint64
}

// JobStats sums up the ids and cancellations of all journals.
func (s *Service) JobStats() (sum JobStats) {
	for _, d := range s.loops {
		j := &d.pubOnceAndCancel
		sum.IDs += uint64(j.dedupIDs.Len())
		sum.IDTableUsage = max(sum.IDTableUsage, float64(j.dedupIDs.Len())/maxDedupIDs)
		sum.CancelTableUsage = max(sum.CancelTableUsage, float64(j.cancelledMessages.Len())/maxCancelRows)
		sum.Duplicates += j.publisher.duplicateCount
		sum.RefusedIDs += j.publisher.refusedIDCount
		sum.Cancellations += j.canceller.cancelledCount
	}
	return sum
}
