//go:build interop

package differential

import (
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// firstV2 has the versions from which requests belong to transaction.version 2. There a write adds its partition or
// group by itself, and every end raises the epoch.
var firstV2 = map[kmsg.Key]int16{kmsg.Produce: 12, kmsg.TxnOffsetCommit: 5, kmsg.EndTxn: 5}

// transactor is the current producer of a transactional id, as Kafka describes it.
type transactor struct {
	id       string
	producer int64
	epoch    int16
	// v2 is set if it uses transaction.version 2. The id's next producer may choose otherwise.
	v2 bool
	// sequences are the next ones in the current epoch, by partition. A transactor writes to one topic.
	sequences map[int32]int32
	// blocked has the partitions in which Kafka takes no more batches of this epoch; see writeAfterLateBatch.
	blocked []int32
	// added has the partitions of the open transaction, and written those in which it has a batch.
	added, written []int32
	open, ended    bool
	// raised is set if the end of the last transaction began the current epoch.
	raised bool
}

func (r *run) newTransactor(id string) *transactor {
	t := &transactor{id: id}
	r.refresh(t)
	r.transact(t, r.initRequest(id))
	return t
}

// unlistedID returns a transactional id that ListTransactions does not compare.
func (r *run) unlistedID() string { return r.fresh(strings.TrimSuffix(r.prefix, "-") + "_") }

// refresh waits until Kafka has loaded its coordinator and written the id's markers, and updates t.
func (r *run) refresh(t *transactor) {
	var d kmsg.DescribeTransactionsResponseTransactionState
	for _, s := range []*side{r.ours, r.kafka} {
		r.await("the transaction has ended", func() bool {
			req := &kmsg.DescribeTransactionsRequest{TransactionalIDs: []string{t.id}}
			d = r.look(s, req).(*kmsg.DescribeTransactionsResponse).TransactionStates[0]
			return d.ErrorCode == kerr.TransactionalIDNotFound.Code ||
				(d.ErrorCode == 0 && !strings.HasPrefix(d.State, "Prepare"))
		})
	}
	if d.ProducerID != t.producer || d.ProducerEpoch != t.epoch {
		t.producer, t.epoch, t.sequences, t.blocked = d.ProducerID, d.ProducerEpoch, map[int32]int32{}, nil
	}
	t.open, t.added = d.State == "Ongoing", nil
	if !t.open {
		t.written = nil
	}
	t.ended = strings.HasPrefix(d.State, "Complete")
	for _, topic := range d.Topics {
		t.added = append(t.added, topic.Partitions...)
	}
}

// transact sends a request that concerns t's id, and updates t. The request may be that of an earlier transaction.
func (r *run) transact(t *transactor, req kmsg.Request) {
	switch req := req.(type) {
	case *kmsg.InitProducerIDRequest:
		r.sendInit(t, req)
	case *kmsg.ProduceRequest:
		r.sendBatch(t, req)
	case *kmsg.EndTxnRequest:
		r.sendEnd(t, req)
	case *kmsg.TxnOffsetCommitRequest:
		r.sendOffsets(t, req)
	default:
		r.ask(req)
	}
	r.refresh(t)
}

func (r *run) sendInit(t *transactor, req *kmsg.InitProducerIDRequest) {
	switch stale := req.ProducerID == t.producer && req.ProducerEpoch >= 0 && req.ProducerEpoch != t.epoch; {
	case stale && t.open:
		return // see initStaleWhileOpen
	case stale && t.ended && !t.raised:
		r.askIn(staleInitAfterEnd, req)
		req = r.initRequest(t.id) // only Kafka may have forgotten the outcome
	case t.open:
		r.askIn(initWhileOpen, req)
		r.refresh(t)
	}
	if r.ask(req).(*kmsg.InitProducerIDResponse).ErrorCode == 0 {
		t.v2, t.raised = r.chance(50), false
	}
}

func (r *run) sendEnd(t *transactor, req *kmsg.EndTxnRequest) {
	v2, situation := req.Version >= firstV2[kmsg.EndTxn], ""
	switch previous := !t.open && req.ProducerEpoch == t.epoch-1; {
	case previous && t.raised && !v2:
		situation = oldEndOfEndedEpoch
	case previous && !t.raised && v2:
		situation = endOfReplacedEpoch
	}
	resp := r.askIn(situation, req).(*kmsg.EndTxnResponse)
	if resp.ErrorCode == 0 && req.ProducerEpoch == t.epoch && (t.open || v2) {
		t.raised = v2
	}
}

func (r *run) sendBatch(t *transactor, req *kmsg.ProduceRequest) {
	var b kmsg.RecordBatch
	to := req.Topics[0].Partitions[0]
	r.check(b.ReadFrom(to.Records))
	if b.ProducerEpoch == t.epoch && slices.Contains(t.blocked, to.Partition) {
		return
	}
	next, situation := t.sequences[to.Partition], inTransaction
	if *req.TransactionID != t.id {
		situation = otherTransactionalID
	} else if b.FirstSequence < next {
		situation = repeatedInTransaction
	}
	verified := b.ProducerEpoch > t.epoch || (b.ProducerEpoch == t.epoch && !slices.Contains(t.written, to.Partition))
	if verified && b.FirstSequence < next {
		t.blocked = append(t.blocked, to.Partition)
	}
	code := r.askVerified(situation, req).(*kmsg.ProduceResponse).Topics[0].Partitions[0].ErrorCode
	if code != 0 || b.FirstSequence < next {
		return
	}
	t.sequences[to.Partition], t.written = b.FirstSequence+b.NumRecords, append(t.written, to.Partition)
	if situation == otherTransactionalID { // only Kafka has stored the batch
		own := *req
		own.TransactionID = &t.id
		r.look(r.ours, &own)
	}
}

func (r *run) sendOffsets(t *transactor, req *kmsg.TxnOffsetCommitRequest) {
	if req.TransactionalID == t.id {
		r.askVerified("", req)
		return
	}
	resp := r.askVerified(otherTransactionalID, req).(*kmsg.TxnOffsetCommitResponse)
	if resp.Topics[0].Partitions[0].ErrorCode != kerr.InvalidProducerIDMapping.Code { // Kafka has ignored the id
		own := *req
		own.TransactionalID = t.id
		r.look(r.ours, &own)
	}
}

// askVerified is askIn for a write that Kafka verifies with its transaction coordinator. Kafka batches concurrent
// verifications, and the version of the first selects the error codes of all, so the seeds take turns.
func (r *run) askVerified(situation string, req kmsg.Request) kmsg.Response {
	return r.collect(func() *exchange {
		r.suite.verifying.Lock()
		defer r.suite.verifying.Unlock()
		e := r.send(admin, situation, req)
		_, _ = e.kafka.wait() // collect reports a failure
		return e
	}())
}

// inProtocol gives a request a version of the transactor's protocol.
func inProtocol[R kmsg.Request](r *run, t *transactor, req R) R {
	first := firstV2[kmsg.Key(req.Key())]
	if t.v2 {
		return since(r, first, req)
	}
	lowest, _ := r.suite.shared(req.Key())
	req.SetVersion(lowest + int16(r.IntN(int(first-lowest))))
	return req
}

func (r *run) initRequest(id string) *kmsg.InitProducerIDRequest {
	req := anyVersion(r, kmsg.NewPtrInitProducerIDRequest())
	req.TransactionalID, req.TransactionTimeoutMillis = &id, transactionTimeoutMs
	return req
}

func (r *run) addRequest(as *transactor, to ...partition) *kmsg.AddPartitionsToTxnRequest {
	req := anyVersion(r, &kmsg.AddPartitionsToTxnRequest{
		TransactionalID: as.id, ProducerID: as.producer, ProducerEpoch: as.epoch,
	})
	for _, t := range indexesByTopic(to) {
		req.Topics = append(req.Topics, kmsg.AddPartitionsToTxnRequestTopic{Topic: t.Topic, Partitions: t.Partitions})
	}
	return req
}

func (r *run) writeRequest(as *transactor, to partition) *kmsg.ProduceRequest {
	req := inProtocol(r, as, &kmsg.ProduceRequest{TransactionID: new(as.id), Acks: -1, TimeoutMillis: timeoutMs})
	d := r.draft(req.Version)
	d.Attributes |= transactionalBit
	d.ProducerID, d.ProducerEpoch, d.FirstSequence = as.producer, as.epoch, as.sequences[to.index]
	addBatch(req, to, d.encode())
	return req
}

func (r *run) addOffsetsRequest(as *transactor) *kmsg.AddOffsetsToTxnRequest {
	return anyVersion(r, &kmsg.AddOffsetsToTxnRequest{
		TransactionalID: as.id, ProducerID: as.producer, ProducerEpoch: as.epoch, Group: r.offsetsGroup(),
	})
}

func (r *run) stageRequest(as *transactor, group string, in partition) *kmsg.TxnOffsetCommitRequest {
	p := kmsg.TxnOffsetCommitRequestTopicPartition{
		Partition: in.index, Offset: r.Int64N(1000), LeaderEpoch: pick[int32](r, -1, 0),
		Metadata: pick(r, nil, new("note"), new("note"), new(strings.Repeat("x", pick(r, 4096, 4097)))),
	}
	return inProtocol(r, as, &kmsg.TxnOffsetCommitRequest{
		TransactionalID: as.id, ProducerID: as.producer, ProducerEpoch: as.epoch, Group: group, Generation: -1,
		Topics: []kmsg.TxnOffsetCommitRequestTopic{{
			Topic: in.topic.name, Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{p},
		}},
	})
}

func (r *run) endRequest(as *transactor, commit bool) *kmsg.EndTxnRequest {
	return inProtocol(r, as, &kmsg.EndTxnRequest{
		TransactionalID: as.id, ProducerID: as.producer, ProducerEpoch: as.epoch, Commit: commit,
	})
}
