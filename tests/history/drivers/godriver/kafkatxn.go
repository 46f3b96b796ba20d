package main

import (
	"context"
	"errors"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// transactionPause keeps a transaction open, so that faults and consumers meet it.
const transactionPause = 40 * time.Millisecond

// produceKafkaTransactions collects messages until one has a decision, and sends them as a transaction.
func produceKafkaTransactions(s *session) error {
	c, err := s.kafkaProducer(kgo.TransactionalID(s.options["group"]), kgo.TransactionTimeout(patience),
		kgo.RequestRetries(1<<20), kgo.RetryTimeout(patience))
	if err != nil {
		return err
	}
	s.say("ready")
	ctx := context.Background()
	persist(func(ctx context.Context) (int64, error) {
		id, _, err := c.ProducerID(ctx) // aborts the transaction of a killed predecessor
		return id, err
	})
	var ids []string
	var records []*kgo.Record
	for m := range s.messages {
		if ids, records = append(ids, m.id), append(records, kafkaRecord(m)); m.decision == "more" {
			continue
		}
		if err := c.BeginTransaction(); err != nil {
			return err
		}
		err := c.ProduceSync(ctx, records...).FirstErr()
		time.Sleep(transactionPause)
		err = errors.Join(err, endTransaction(ctx, c, s.options["group"], err == nil && m.decision == "commit"))
		for i, id := range ids {
			if err != nil {
				s.fail("failed", id, err)
			} else {
				s.say("ok", id, records[i].Partition, records[i].Offset+1)
			}
		}
		ids, records = nil, nil
	}
	return nil
}

// endTransaction repeats the request itself where franz-go gives up, which is when it happens to ask a dead node for
// the coordinator twice in a row.
func endTransaction(ctx context.Context, c *kgo.Client, name string, commit bool) error {
	id, epoch, _ := c.ProducerID(ctx) // EndTransaction reports the error
	err := c.EndTransaction(ctx, kgo.TransactionEndTry(commit))
	if !errors.Is(err, syscall.ECONNREFUSED) {
		return err
	}
	req := &kmsg.EndTxnRequest{TransactionalID: name, ProducerID: id, ProducerEpoch: epoch, Commit: commit}
	resp := persist(func(ctx context.Context) (*kmsg.EndTxnResponse, error) { return req.RequestWith(ctx, c) })
	// This only resets the client.
	persist(func(ctx context.Context) (any, error) { return nil, c.EndTransaction(ctx, kgo.TryAbort) })
	return kerr.ErrorForCode(resp.ErrorCode)
}
