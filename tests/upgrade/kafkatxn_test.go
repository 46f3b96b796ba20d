package upgrade

import (
	"bytes"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

// The states of a transaction, as DescribeTransactions names them.
const (
	txnOpen      = "Ongoing"
	txnCommitted = "CompleteCommit"
	txnAborted   = "CompleteAbort"
)

const stagedOffset = 1

// A transaction has one message in each partition of its topic, and an offset for a group. The message and the group
// are named after its id.
type transaction struct {
	id, topic, state string
	producer         int64
	epoch            int16
	offset           int64 // of its messages
	fenced           bool
	// v2 selects version 2 of the protocol, in which ending a transaction raises the epoch.
	v2 bool
}

// version returns the version of a request for the transaction's protocol.
func (x *transaction) version(original, v2 int16) int16 {
	if x.v2 {
		return v2
	}
	return original
}

// kafkaTransactions is a topic with an aborted transaction, a committed one and two open ones, in that order.
type kafkaTransactions struct {
	shell
	v2  bool
	all []*transaction
}

func writeTransactions(d *deployment, prefix string) state {
	return (&kafkaTransactions{shell: shell{prefix}}).write(d)
}

func writeTransactionsV2(d *deployment, prefix string) state {
	return (&kafkaTransactions{shell: shell{prefix + "-v2"}, v2: true}).write(d)
}

func (s *kafkaTransactions) write(d *deployment) state {
	s.run(d, "topics create @-txn --partitions 4")
	s.begin(d, "aborted").end(d, txnAborted)
	s.begin(d, "committed").end(d, txnCommitted)
	s.begin(d, "to-abort")
	s.begin(d, "to-commit")
	return s
}

func (s *kafkaTransactions) begin(d *deployment, name string) *transaction {
	x := &transaction{
		id: s.prefix + "-" + name, topic: s.prefix + "-txn", state: txnOpen, offset: int64(len(s.all)), v2: s.v2,
	}
	s.all = append(s.all, x)
	x.initProducer(d)
	if !x.v2 {
		callKafka(d, &kmsg.AddPartitionsToTxnRequest{
			Version: 2, TransactionalID: x.id, ProducerID: x.producer, ProducerEpoch: x.epoch,
			Topics: []kmsg.AddPartitionsToTxnRequestTopic{{Topic: x.topic, Partitions: []int32{0, 1, 2, 3}}},
		}, func(r *kmsg.AddPartitionsToTxnResponse) int16 { return r.Topics[0].Partitions[0].ErrorCode })
		callKafka(d, &kmsg.AddOffsetsToTxnRequest{
			Version: 2, TransactionalID: x.id, ProducerID: x.producer, ProducerEpoch: x.epoch, Group: x.id,
		}, func(r *kmsg.AddOffsetsToTxnResponse) int16 { return r.ErrorCode })
	}
	x.produce(d)
	callKafka(d, &kmsg.TxnOffsetCommitRequest{
		Version: x.version(2, 5), TransactionalID: x.id, ProducerID: x.producer, ProducerEpoch: x.epoch,
		Group: x.id, Generation: -1,
		Topics: []kmsg.TxnOffsetCommitRequestTopic{{
			Topic: x.topic, Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Offset: stagedOffset}},
		}},
	}, func(r *kmsg.TxnOffsetCommitResponse) int16 { return r.Topics[0].Partitions[0].ErrorCode })
	return x
}

func (x *transaction) initProducer(d *deployment) {
	r := callKafka(d, &kmsg.InitProducerIDRequest{
		Version: x.version(1, 5), TransactionalID: &x.id, TransactionTimeoutMillis: 3_600_000,
		ProducerID: -1, ProducerEpoch: -1,
	}, func(r *kmsg.InitProducerIDResponse) int16 { return r.ErrorCode })
	x.producer, x.epoch = r.ProducerID, r.ProducerEpoch
}

// batch returns the first batch of the producer's epoch in a partition.
func (x *transaction) batch(value string) []byte {
	const transactional = 0x10
	header := kmsg.RecordBatch{Attributes: transactional, ProducerID: x.producer, ProducerEpoch: x.epoch}
	return encodeBatch(header, value)
}

// produce sends the transaction's messages, which must get the same offsets however often they are sent.
func (x *transaction) produce(d *deployment) {
	for p := range int32(partitions) {
		if got := produceKafka(d, x, x.topic, p, x.batch(x.id)); got != x.offset {
			d.t.Fatalf("transaction %s got offset %d in partition %d, want %d", x.id, got, p, x.offset)
		}
	}
}

func (x *transaction) endRequest(outcome string) kmsg.Request {
	return &kmsg.EndTxnRequest{
		Version: x.version(2, 5), TransactionalID: x.id, ProducerID: x.producer, ProducerEpoch: x.epoch,
		Commit: outcome == txnCommitted,
	}
}

func (x *transaction) end(d *deployment, outcome string) {
	r := callKafka(d, x.endRequest(outcome), func(r *kmsg.EndTxnResponse) int16 { return r.ErrorCode })
	x.state = outcome
	if x.v2 {
		x.epoch++
		if r.ProducerID != x.producer || r.ProducerEpoch != x.epoch {
			d.t.Fatalf("ending transaction %s: got %+v, want producer %d with epoch %d", x.id, r, x.producer, x.epoch)
		}
	}
}

// verify checks the coordinator's record of the transaction, and its group's offset.
func (x *transaction) verify(d *deployment) {
	if x.fenced {
		await.Equal(d.t, x.id+" is fenced", kerr.ProducerFenced.Code, func() int16 {
			return askKafka[*kmsg.EndTxnResponse](d, x.endRequest(txnCommitted)).ErrorCode
		})
	} else {
		await.Equal(d.t, x.id+" has its state", fmt.Sprint(x.state, x.producer, x.epoch), func() string {
			request := &kmsg.DescribeTransactionsRequest{TransactionalIDs: []string{x.id}}
			got := askKafka[*kmsg.DescribeTransactionsResponse](d, request).TransactionStates[0]
			return fmt.Sprint(got.State, got.ProducerID, got.ProducerEpoch)
		})
	}
	if x.v2 && !x.fenced && x.state != txnOpen {
		// The coordinator must still recognize a repeated EndTxn, which has the previous epoch.
		repeated := *x
		repeated.epoch--
		repeated.end(d, x.state)
	}
	type position struct {
		offset int64
		err    error
	}
	want := map[string]position{
		txnOpen: {-1, kerr.UnstableOffsetCommit}, txnCommitted: {stagedOffset, nil}, txnAborted: {-1, nil},
	}[x.state]
	await.Equal(d.t, "the group of "+x.id+" has its offset", want, func() position {
		p := callKafka(d, &kmsg.OffsetFetchRequest{
			Version: 7, Group: x.id, RequireStable: true,
			Topics: []kmsg.OffsetFetchRequestTopic{{Topic: x.topic, Partitions: []int32{0}}},
		}, func(r *kmsg.OffsetFetchResponse) int16 { return r.ErrorCode }).Topics[0].Partitions[0]
		return position{p.Offset, kerr.ErrorForCode(p.ErrorCode)}
	})
}

func (s *kafkaTransactions) verify(d *deployment) {
	end := int64(len(s.all))
	stable := end
	var visible []string
	for _, x := range s.all {
		x.verify(d)
		if x.state == txnOpen {
			x.produce(d)
			stable = min(stable, x.offset)
		}
		if x.state == txnCommitted {
			visible = append(visible, slices.Repeat([]string{x.id}, partitions)...)
		}
	}
	for p := range int32(partitions) {
		await.Equal(d.t, "the last stable offset and the end are right", [2]int64{stable, end}, func() [2]int64 {
			r := fetchKafka(d, s.prefix+"-txn", p, 0)
			return [2]int64{r.LastStableOffset, r.HighWatermark}
		})
		for _, x := range s.all {
			if !bytes.Contains(fetchKafka(d, x.topic, p, x.offset).RecordBatches, []byte(x.id)) {
				d.t.Fatalf("an uncommitted read of partition %d lacks the message of %s", p, x.id)
			}
		}
	}
	s.wantLines(d, "sub @-txn --exit-empty", visible...)
}

// finish ends the open transactions as the producers that began them, and runs a new one.
func (s *kafkaTransactions) finish(d *deployment) {
	if toAbort, toCommit := s.all[2], s.all[3]; !toCommit.fenced {
		toAbort.end(d, txnAborted)
		toCommit.end(d, txnCommitted)
	}
	s.begin(d, "later").end(d, txnCommitted)
}

func (s *kafkaTransactions) rewind() {
	for _, x := range s.all {
		if x.state == txnOpen {
			x.state = txnAborted
		}
		x.fenced = true
	}
}
