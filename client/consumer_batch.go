package client

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

// messageBatch takes in the deliveries of a MSG_BATCH. No message of a record is handed out unless its checksums match.
func (k *Consumer) messageBatch(b *protocol.MsgBatch) error {
	d := delivery{partition: b.Partition, attempt: b.Attempt, id: b.DeliveryID, ownershipEpoch: b.OwnershipEpoch}
	s := batch.Scanner{Keep: k.keep}
	s.Reset(b.Records)
	n := uint32(0)
	for ; n < b.Count && s.Next() && s.Sequence == b.Sequence+uint64(n); n++ {
		if err := k.deliver(&d, &s.Stored); err != nil {
			return err
		}
		d.id++
	}
	mismatch := n != b.Count || s.Next()
	if err := s.Err(); err != nil {
		return fmt.Errorf("client: corrupt delivery from partition %d: %w", b.Partition, err)
	}
	if mismatch {
		return fmt.Errorf("client: a MSG_BATCH from partition %d does not hold the announced %d messages from sequence %d",
			b.Partition, b.Count, b.Sequence)
	}
	return nil
}

// ackGatherer collects ACKs until the connection's writer is free or another request must follow them. It is guarded by the consumer's lock.
type ackGatherer struct {
	enabled bool              // the connection has protocol.FeatureDeliver
	parts   []*assigned       // those with gathered ACKs
	runs    []protocol.AckRun // reused
}

// errSomeUnknown is the outcome for every message of an ACK_RANGES of which any was not in flight.
var errSomeUnknown = &Error{Code: protocol.CodeUnknownDelivery, RequestOp: protocol.OpAckRanges}

// gathers reports whether the ACK of m may join a range. The response to a range does not say which delivery had ended, which learnLease
// needs to know, so a message that was held for more than a tick gets its own ACK.
func (k *Consumer) gathers(m *Message) bool { return k.acks.enabled && k.tick-m.renewed <= 1 }

// ack acknowledges m with nobody waiting for the response.
func (k *Consumer) ack(m *Message) {
	if !k.gathers(m) || k.gone {
		k.request(answer{m: m, op: protocol.OpAck})
		return
	}
	if len(m.part.acks) == 0 {
		k.acks.parts = append(k.acks.parts, m.part)
		if !k.sparesLeader() { // otherwise it leaves with the message's credit
			k.out.RequestFill()
		}
	}
	m.part.acks = append(m.part.acks, m)
}

// fill is the outbox's fill function.
func (k *Consumer) fill() {
	k.flushAcks()
	if k.credit.due {
		k.credit.flush()
	}
}

// flushAcks sends the gathered ACKs. Every other request calls it first, so none overtakes them.
func (k *Consumer) flushAcks() {
	parts := k.acks.parts
	if len(parts) == 0 {
		return
	}
	k.acks.parts = parts[:0]
	for _, part := range parts {
		slices.SortFunc(part.acks, func(a, b *Message) int { return cmp.Compare(a.deliveryID, b.deliveryID) })
		for rest := part.acks; len(rest) > 0; {
			rest = rest[k.sendRanges(rest):]
		}
		clear(part.acks)
		part.acks = part.acks[:0]
	}
}

// sendRanges acknowledges as many leading messages of a partition as one frame can, and returns their number.
func (k *Consumer) sendRanges(messages []*Message) (n int) {
	first, runs := messages[0], k.acks.runs[:0]
	for ; n < min(len(messages), protocol.MaxBatchCount); n++ {
		m := messages[n]
		if m.ownershipEpoch != first.ownershipEpoch {
			break
		}
		if n > 0 && m.Sequence == messages[n-1].Sequence+1 && m.deliveryID == messages[n-1].deliveryID+1 {
			runs[len(runs)-1].Count++
		} else if len(runs) < protocol.MaxAckRuns {
			runs = append(runs, protocol.AckRun{Sequence: m.Sequence, Count: 1, DeliveryID: m.deliveryID})
		} else {
			break
		}
	}
	k.acks.runs = runs
	if n == 1 {
		k.request(answer{m: first, op: protocol.OpAck})
		return n
	}
	frame := protocol.AckRanges{SubscriptionID: k.subID, TopicID: uint32(k.topic.ID), Partition: first.part.id,
		OwnershipEpoch: first.ownershipEpoch, Runs: runs}
	c, _ := k.out.Reserve(frame.FrameLen())
	c.Buf = frame.AppendFrame(c.Buf)
	k.out.Commit(c)
	for _, m := range messages[:n] {
		k.answers.Push(answer{m: m, op: protocol.OpAck, ranged: uint16(n), held: k.tick - m.renewed})
	}
	return n
}

// rangesAcknowledged handles the OK of an ACK_RANGES.
func (k *Consumer) rangesAcknowledged(result []byte) error {
	var r protocol.AckRangesResult
	if err := r.Decode(result); err != nil {
		return err
	}
	if r.Unknown > 0 {
		return k.acknowledged(protocol.OpAckRanges, errSomeUnknown)
	}
	return k.acknowledged(protocol.OpAckRanges, nil)
}
