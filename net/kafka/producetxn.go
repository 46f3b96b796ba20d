package kafka

import (
	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/internal/kafkatxn"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

// A shard stores a transactional batch only if the partition is part of the producer's open transaction. The shard
// knows a producer only by its id and epoch. So the listener asks the transaction coordinator whether the caller owns
// that producer. If the shard refuses a batch, the listener also asks the coordinator for the reason.

const (
	// firstAbortableProduceVersion is the first version of Produce that has TRANSACTION_ABORTABLE.
	firstAbortableProduceVersion = 11
	// firstProduceAddingPartitions is the first version of Produce that adds its partitions to the transaction by
	// itself, without AddPartitionsToTxn.
	firstProduceAddingPartitions = 12
)

// checkTransactional checks a transactional batch, and returns 0 if it may go to its shard. The caller needs a grant
// for the request's transactional id, the batch's producer must be that id's current one, and the topic must not be
// spread. If the request has to add the partition to the transaction, checkTransactional appends it to
// r.partitionsToAdd.
func (r *pendingProduce) checkTransactional(b *producedBatch) (code int16, text string) {
	c := r.conn
	if b.Topic.Route != nil { // clients abort after this code, and can begin another transaction
		return api.ErrInvalidRecord, "a transaction cannot write to a spread topic; produce to it without one"
	}
	if r.transactionalID == "" {
		return api.ErrTransactionalIDAuthorizationFailed, "a transactional batch needs a transactional id"
	}
	caller := c.TransactionCaller(r.transactionalID, int64(b.Producer.ID&^engine.KafkaProducerBit), int16(b.Producer.Epoch))
	if code = c.AuthorizeTransaction(caller); code != 0 {
		return code, ""
	}
	var state kafkatxn.Code
	if c.WithTxnCoordinator(func(m *kafkatxn.Machine) { state = m.MayAppend(caller, b.txnPartition()) }) != 0 {
		return api.ErrNotEnoughReplicas, ""
	}
	b.txnCaller, b.FromZero = &caller, r.version >= firstProduceAddingPartitions
	if state == kafkatxn.NotOwner {
		return c.DenyOtherUsersTxnID(caller.ID), ""
	}
	if state != kafkatxn.InvalidState && state != kafkatxn.Busy {
		return api.DowngradeFencedCode(int16(state)), ""
	}
	if r.version >= firstProduceAddingPartitions {
		r.partitionsToAdd = append(r.partitionsToAdd, b.txnPartition())
	}
	return 0, ""
}

func (b *producedBatch) txnPartition() kafkatxn.Partition {
	return kafkatxn.Partition{Topic: b.Topic.ID, Partition: b.Partition, Incarnation: b.Topic.Incarnation}
}

// addPartitionsToTxn adds r.partitionsToAdd to the transaction in one step. The connection is not read meanwhile, so no
// later batch can overtake the batches that wait for this step.
func (r *pendingProduce) addPartitionsToTxn(caller kafkatxn.Caller) (code int16, text string) {
	c := r.conn
	c.flushIngress()
	code = c.RunTxnRequest(caller.ID, func(done func(kafkatxn.Code)) int16 {
		return c.WithTxnCoordinator(func(m *kafkatxn.Machine) { m.AddPartitions(caller, r.partitionsToAdd, done) })
	})
	switch code {
	case api.ErrNotCoordinator:
		return api.ErrNotLeaderOrFollower, ""
	case api.ErrCoordinatorNotAvailable:
		return api.ErrNotEnoughReplicas, "the partition cannot be added to the transaction now; see the broker's health"
	case api.ErrPolicyViolation:
		return code, "open transactions have too many partitions; see docs/reference/limits.md"
	}
	return api.DowngradeFencedCode(code), ""
}

// transactionStateError returns the code for a batch that does not match the state of its producer's transaction.
func (r *pendingProduce) transactionStateError(b *producedBatch) (code int16, text string) {
	if b.txnCaller == nil {
		return int16(kafkatxn.InvalidState), "the batch is not transactional, but its producer has an open transaction"
	}
	var reason kafkatxn.Code
	err := r.engine.KafkaTransactions(func(m *kafkatxn.Machine) {
		reason = m.MayAppend(*b.txnCaller, b.txnPartition())
	})
	switch {
	case err != nil, reason == kafkatxn.OK, reason == kafkatxn.Busy:
		return api.ErrNotEnoughReplicas, "the transaction is changing; retry" // the code that Kafka uses for this
	case reason == kafkatxn.InvalidState:
		if code = int16(reason); r.version >= firstAbortableProduceVersion {
			code = api.ErrTransactionAbortable
		}
		return code, "the partition has not been added to an open transaction"
	}
	return api.DowngradeFencedCode(int16(reason)), ""
}
