package kafka

import (
	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/internal/kafkatxn"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

// A shard stores a transactional batch only while the transaction has its partition. It knows producers by id and epoch
// alone, so the transaction coordinator is asked whose they are, and why a batch was refused.

// checkTransactional returns 0 if the batch's producer holds the request's transactional id.
func (r *produce) checkTransactional(b *producedBatch) (code int16, text string) {
	c := r.c
	if r.transactionalID == "" {
		return api.ErrTransactionalIDAuthorizationFailed, "a transactional batch needs a transactional id"
	} else if err := c.TransactionsEnabled(); err != nil {
		return api.ErrTransactionalIDAuthorizationFailed, err.Error()
	}
	caller := c.Transactor(r.transactionalID, int64(b.Producer.ID&^engine.KafkaProducerBit), int16(b.Producer.Epoch))
	if code = c.MayTransact(caller); code != 0 {
		return code, ""
	}
	var held kafkatxn.Code
	if c.Transactions(func(m *kafkatxn.Machine) { held = m.Holds(caller) }) != 0 {
		return api.ErrNotEnoughReplicas, ""
	}
	b.caller = &caller
	return api.WithoutFenced(int16(held)), ""
}

// outsideTransaction returns the code for a batch that does not match the state of its producer's transaction.
func outsideTransaction(e *engine.Engine, b *producedBatch) (code int16, text string) {
	if b.caller == nil {
		return int16(kafkatxn.InvalidState), "the batch is not transactional, but its producer has an open transaction"
	}
	p := kafkatxn.Partition{Topic: b.Topic.ID, Partition: b.Partition, Incarnation: b.Topic.Incarnation}
	var reason kafkatxn.Code
	err := e.KafkaTransactions(func(m *kafkatxn.Machine) { reason = m.MayAppend(*b.caller, p) })
	switch {
	case err != nil, reason == kafkatxn.OK, reason == kafkatxn.Busy:
		return api.ErrNotEnoughReplicas, "the transaction is changing; retry" // the code that Kafka uses for this
	case reason == kafkatxn.InvalidState:
		return int16(reason), "the partition has not been added to an open transaction"
	}
	return api.WithoutFenced(int16(reason)), ""
}
