package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"log"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// offsetTimeoutMs is short, because a killed worker's transaction keeps its successor from fetching the offsets.
const offsetTimeoutMs = 4000

// offsetCommitter commits a group's offsets in transactions, as an exactly-once application does.
type offsetCommitter struct {
	client             *kgo.Client
	name, group, topic string
	// addsGroup is set for version 1 of the protocol. In version 2, staging an offset adds the group.
	addsGroup bool
	// producer is nil at first, and after a failure.
	producer *kmsg.InitProducerIDResponse
}

func (s *session) newOffsetCommitter(c *kgo.Client) *offsetCommitter {
	group := s.options["group"] // as a prefix, it lets one grant cover the group and its transactional ids
	return &offsetCommitter{
		client: c, name: group + "." + rand.Text(), group: group, topic: s.options["topic"],
		addsGroup: s.options["transaction_version"] == "1",
	}
}

// commit repeats the transaction until it commits or the group rebalances. The records are then fetched again.
func (o *offsetCommitter) commit(ctx context.Context, records ...*kgo.Record) error {
	next := map[int32]int64{}
	for _, r := range records {
		next[r.Partition] = r.Offset + 1
	}
	for ; len(next) > 0; time.Sleep(retryPause) {
		err := o.transact(ctx, next)
		if err == nil {
			break
		}
		o.producer = nil
		if errors.Is(err, kerr.IllegalGeneration) || errors.Is(err, kerr.UnknownMemberID) ||
			errors.Is(err, kerr.RebalanceInProgress) {
			o.rewind(records)
			return err
		}
		log.Print(err)
	}
	return nil
}

// rewind returns to the first of the records in each partition, since a member can keep it through a rebalance.
func (o *offsetCommitter) rewind(records []*kgo.Record) {
	first := map[int32]kgo.EpochOffset{}
	for _, r := range slices.Backward(records) {
		first[r.Partition] = kgo.EpochOffset{Epoch: -1, Offset: r.Offset}
	}
	o.client.SetOffsets(map[string]map[int32]kgo.EpochOffset{o.topic: first})
}

func (o *offsetCommitter) transact(ctx context.Context, next map[int32]int64) error {
	if o.producer == nil {
		req := kmsg.NewPtrInitProducerIDRequest()
		req.TransactionalID, req.TransactionTimeoutMillis = &o.name, offsetTimeoutMs
		resp, err := req.RequestWith(ctx, o.client)
		if err != nil {
			return err
		} else if resp.ErrorCode != 0 {
			return kerr.ErrorForCode(resp.ErrorCode)
		}
		o.producer = resp
	}
	id, epoch := o.producer.ProducerID, o.producer.ProducerEpoch
	if o.addsGroup {
		add := &kmsg.AddOffsetsToTxnRequest{
			TransactionalID: o.name, ProducerID: id, ProducerEpoch: epoch, Group: o.group,
		}
		if resp, err := add.RequestWith(ctx, o.client); err != nil {
			return err
		} else if resp.ErrorCode != 0 {
			return kerr.ErrorForCode(resp.ErrorCode)
		}
	}
	if err := o.stage(ctx, next); err != nil {
		return err
	}
	end := &kmsg.EndTxnRequest{TransactionalID: o.name, ProducerID: id, ProducerEpoch: epoch, Commit: true}
	resp, err := end.RequestWith(ctx, o.client)
	if err != nil {
		return err
	}
	if !o.addsGroup {
		o.producer.ProducerID, o.producer.ProducerEpoch = resp.ProducerID, resp.ProducerEpoch
	}
	return kerr.ErrorForCode(resp.ErrorCode)
}

func (o *offsetCommitter) stage(ctx context.Context, next map[int32]int64) error {
	offsets := kmsg.TxnOffsetCommitRequestTopic{Topic: o.topic}
	for partition, offset := range next {
		p := kmsg.NewTxnOffsetCommitRequestTopicPartition()
		p.Partition, p.Offset = partition, offset
		offsets.Partitions = append(offsets.Partitions, p)
	}
	req := &kmsg.TxnOffsetCommitRequest{
		TransactionalID: o.name, ProducerID: o.producer.ProducerID, ProducerEpoch: o.producer.ProducerEpoch,
		Group: o.group, Topics: []kmsg.TxnOffsetCommitRequestTopic{offsets},
	}
	req.MemberID, req.Generation = o.client.GroupMetadata()
	resp, err := req.RequestWith(ctx, o.client)
	if err != nil {
		return err
	}
	for _, p := range resp.Topics[0].Partitions {
		err = cmp.Or(err, kerr.ErrorForCode(p.ErrorCode))
	}
	return err
}
