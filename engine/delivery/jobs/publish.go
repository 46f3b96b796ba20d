package jobs

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/internal/mutant"
	"github.com/mortarmq/mortarmq/internal/waits"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	// maxQueuedOnceBytes bounds the PUB_ONCE requests that wait for their write.
	maxQueuedOnceBytes = 32 << 20
	// maxUncommittedOnceBytes bounds the uncommitted bytes of PUB_ONCE writes. No further write starts at this limit,
	// which leaves space in the rounds for ordinary publishes.
	maxUncommittedOnceBytes = 512 << 10
	// onceOverheadBytes is added to each message's size when it is counted toward maxQueuedOnceBytes and
	// maxUncommittedOnceBytes. It accounts for the message's table row and record header.
	onceOverheadBytes = 128
	// A message with protocol.OnceDropResend gets a row only if its topic has less than this fraction of the table.
	resendShareDivisor = 4
	// fullWarningIntervalMs is the minimum time between two warnings that the table of ids is full.
	fullWarningIntervalMs = 60_000
)

// oncePublisher serves PUB_ONCE. One write stores a request's new messages together with their ids.
type oncePublisher struct {
	requestHandler
	ids *idTable

	queue                         []*onceRequest
	queuedBytes, uncommittedBytes int
	// uncommittedIDCount counts the rows that uncommitted writes add to the id table. uncommittedIDsByTopic has the
	// same count for each topic.
	uncommittedIDCount    int
	uncommittedIDsByTopic map[uint16]int

	duplicateCount, refusedIDCount uint64
	nextFullWarningMs              uint64
}

// onceRequest is a PUB_ONCE in progress.
type onceRequest struct {
	protocol.PubOnce
	request port.Request
	topic   *port.Topic
	idKeys  []ledger.PackedKey // the id table's key for each of Messages
	// hasKey is set if any of Messages has a key, and is more than a resend to be dropped.
	hasKey    bool
	sizeBytes int
	// lastLockedKeyIndex is the index in idKeys of the locked row that the request last had to wait for. That row
	// is checked first the next time.
	lastLockedKeyIndex int
	newRowCount        int
	result             protocol.PubOnceResult
}

// handle queues or refuses a PUB_ONCE. payload is borrowed. An error means that the request is malformed.
func (x *oncePublisher) handle(r *port.Request, payload []byte) error {
	q := &onceRequest{request: *r}
	if err := q.Decode(bytes.Clone(payload)); err != nil {
		return err
	}
	q.sizeBytes = len(payload) + len(q.Messages)*onceOverheadBytes
	if refusal := x.validateRequest(q); refusal != nil {
		x.Responder.Refuse(r, refusal)
	} else if !x.Topics.RefuseIfPlacementForbids(q.topic, r.Client, r.Req, r.Op) {
		x.queue = append(x.queue, q)
		x.queuedBytes += q.sizeBytes
	}
	return nil
}

// validateRequest returns why a request must be refused, or nil. It also sets q.topic and q.idKeys.
func (x *oncePublisher) validateRequest(q *onceRequest) *port.Refusal {
	_, topic, refusal := x.resolvePartition(&q.request, q.TopicID, q.Incarnation, q.Partition)
	switch {
	case refusal != nil:
		return refusal
	case topic.Settings.Import.Copying():
		return port.NewRefusal(protocol.CodeBackpressure, waits.ImportingText)
	case len(x.queue) >= MaxQueuedRequests || x.queuedBytes >= maxQueuedOnceBytes:
		return port.NewRefusal(protocol.CodeBackpressure, "the broker's queue is full: back off and retry")
	}
	q.topic, q.idKeys = topic, make([]ledger.PackedKey, len(q.Messages))
	for i, m := range q.Messages {
		if m.DelayMs > 0 && topic.Settings.Compacted() {
			return port.NewRefusal(protocol.CodeInvalidTopic, port.CompactedNoDelayText)
		}
		message, err := soleMessage(m.Batch)
		if err != nil {
			code, ok := protocol.CodeOf(err)
			if !ok {
				code = protocol.CodeBadBatch
			}
			return port.NewRefusal(code, fmt.Sprintf("message %d of %d: %v", i+1, len(q.Messages), err))
		}
		if dropsResend(&m) {
			q.idKeys[i] = resendKey(topic, q.Partition, &message, m.DueMs)
		} else {
			q.idKeys[i] = idKey(topic, q.Partition, message.Headers.Get(batch.IDHeader))
			q.hasKey = q.hasKey || len(message.Key) > 0
		}
	}
	return nil
}

func dropsResend(m *protocol.OnceMessage) bool { return m.WindowMs&protocol.OnceDropResend != 0 }

// soleMessage validates a batch of PUB_ONCE, and returns its message.
func soleMessage(b []byte) (m batch.Message, err error) {
	h, err := batch.ParseHeader(b)
	if err != nil {
		return m, err
	}
	if h.Count != 1 || h.Codec != batch.None {
		return m, errors.New("each batch of PUB_ONCE must hold one uncompressed message")
	}
	if _, err := batch.Validate(b, nil); err != nil {
		return m, err
	}
	batch.NextMessage(b[batch.HeaderLen+h.TagsLen:], &h, &m)
	if len(m.Headers.Get(batch.IDHeader)) == 0 {
		return m, errors.New("a message that is published once needs an id of 1 to 255 bytes")
	}
	return m, nil
}

// startQueued starts the queued requests in order, as far as maxUncommittedOnceBytes allows. A request stays queued
// while another write has locked one of its ids. When it starts later, it reports a duplicate, or stores the message
// itself if the other write was refused.
func (x *oncePublisher) startQueued() {
	x.queue = slices.DeleteFunc(x.queue, func(q *onceRequest) bool {
		if x.uncommittedBytes >= maxUncommittedOnceBytes || x.needsLockedRow(q) {
			return false
		}
		x.start(q)
		return true
	})
}

func (x *oncePublisher) needsLockedRow(q *onceRequest) bool {
	if mutant.Is("uncommitted-id-ignored") {
		return false
	}
	if x.ids.lockedRows[q.idKeys[q.lastLockedKeyIndex]] {
		return true
	}
	i := slices.IndexFunc(q.idKeys, func(key ledger.PackedKey) bool { return x.ids.lockedRows[key] })
	q.lastLockedKeyIndex = max(i, 0)
	return i >= 0
}

// start decides the outcome of each message, and writes the new ones.
func (x *oncePublisher) start(q *onceRequest) {
	w := new(rowWrite)
	q.result.Outcomes = make([]protocol.OnceOutcome, len(q.idKeys))
	for i, key := range q.idKeys {
		switch row, ok := x.ids.find(key); {
		case ok && !row.cancelled:
			q.result.Outcomes[i] = protocol.OnceOutcome{Sequence: row.sequence, Status: protocol.OnceDuplicate}
		case x.ids.lockedRows[key] && !mutant.Is("uncommitted-id-ignored"):
			// An earlier message of this same request has the id.
			q.result.Outcomes[i].Status = protocol.OnceDuplicate
		case x.reserveRow(q, i):
			x.addMessage(w, q, i)
		default:
			q.result.Outcomes[i].Status = protocol.OnceTableFull
		}
	}
	x.queuedBytes -= q.sizeBytes
	x.uncommittedBytes += q.sizeBytes
	w.OnStalled = func(code protocol.ErrorCode, text string) { x.respond(&q.request, nil, port.NewRefusal(code, text)) }
	w.propose(x.Ledger, func(refusal *port.Refusal) { x.finish(q, refusal) })
}

// reserveRow reports whether the id table has space for message i. If it needs a new row, it reserves that row until
// finish is called.
func (x *oncePublisher) reserveRow(q *onceRequest, i int) bool {
	key := q.idKeys[i]
	if x.ids.Get(key) != nil {
		return true
	}
	limit := x.MaxIDs
	switch topicIDs := x.ids.TopicLen(key) + x.uncommittedIDsByTopic[q.topic.ID]; {
	case dropsResend(&q.Messages[i]):
		// The message can be published without a row, so it must not crowd out the ids that applications rely on.
		if topicIDs >= limit/resendShareDivisor {
			return false
		}
	case topicIDs < SmallTopicIDLimit:
		limit += SmallTopicExtraIDs
	}
	if x.ids.Len()+x.uncommittedIDCount >= limit {
		return false
	}
	q.newRowCount++
	x.uncommittedIDCount++
	x.uncommittedIDsByTopic[q.topic.ID]++
	return true
}

// addMessage adds message i and its row to w. The shard fills in the row's sequence. It also replaces the
// row's time with the due time, unless the window begins with the publish.
func (x *oncePublisher) addMessage(w *rowWrite, q *onceRequest, i int) {
	m := &q.Messages[i]
	keyless := !q.hasKey && x.Topics.FeatureLevel() >= feature.KeylessIDs.Level
	value := idRow{dueMs: x.Clock.WallMs(), windowMs: m.WindowMs &^ protocol.OnceDropResend, keyless: keyless}.encode()
	w.set(&x.ids.rowLockingTable, q.idKeys[i], value[:])
	valueAt := w.Changes.Len() - len(value)
	message := port.WriteMessage{
		Topic: q.topic.ID, Partition: q.Partition, Incarnation: q.topic.Incarnation,
		// The record has no producer id, so it does not disturb the producers' sequences.
		Record: wal.Record{Flags: wal.FlagBatch, DelayMs: m.DelayMs, Value: m.Batch}, DueMs: m.DueMs,
		SequenceOffset: valueAt,
	}
	if !dropsResend(m) {
		message.DueTimeOffset = valueAt + idRowDueOffset
	}
	w.Messages = append(w.Messages, message)
}

// finish responds to a request whose write has committed or was refused.
func (x *oncePublisher) finish(q *onceRequest, refusal *port.Refusal) {
	x.uncommittedBytes -= q.sizeBytes
	x.uncommittedIDCount -= q.newRowCount
	x.uncommittedIDsByTopic[q.topic.ID] -= q.newRowCount
	if refusal != nil {
		x.respond(&q.request, nil, refusal)
		return
	}
	for i := range q.result.Outcomes {
		o := &q.result.Outcomes[i]
		if o.Status == protocol.OnceTableFull {
			if !dropsResend(&q.Messages[i]) {
				x.refusedIDCount++
				x.warnTableFull(q.topic)
			}
			continue
		}
		if o.Status == protocol.OnceDuplicate {
			x.duplicateCount++
		}
		if o.Sequence == 0 { // this request's own write stored the message, so its row has the sequence
			o.Sequence = decodeIDRow(x.ids.Get(q.idKeys[i])).sequence
		}
	}
	if q.request.Client != nil { // otherwise the request was told that the write had stalled
		x.OnPublished(q.topic.ID, q.request.ReadAt)
	}
	x.respond(&q.request, &q.result, nil)
}

// warnTableFull logs which topic has filled the table. The response cannot say so, because the publisher may lack the
// permission to see that topic.
func (x *oncePublisher) warnTableFull(refused *port.Topic) {
	if x.Clock.WallMs() < x.nextFullWarningMs {
		return
	}
	x.nextFullWarningMs = x.Clock.WallMs() + fullWarningIntervalMs
	id, count := x.ids.LargestTopic()
	largest, _ := x.Topics.Topic(id)
	x.Logger.Warn("the table of message ids is full; refusing new ids", logevent.DedupTableFull.Attr(),
		"topic", refused.Name, "largest_topic", largest.Name, "largest_topic_ids", count, "dedup_max_ids", x.MaxIDs)
}

func (x *oncePublisher) refuseQueued(refusal *port.Refusal) {
	for _, q := range x.queue {
		x.respond(&q.request, nil, refusal)
	}
	x.queue, x.queuedBytes = nil, 0
}
