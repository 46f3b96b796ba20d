package crash

import (
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

var codecs = [...]batch.Codec{batch.None, batch.Snappy, batch.Zstd}

// batchFrame appends the PUB_BATCH that begins with message o. The same arguments give the same bytes.
func (p *producer) batchFrame(dst []byte, part uint16, o origin) []byte {
	// The values are random; the header gives the codecs something to shrink.
	headers := batch.AppendHeader(batch.AppendHeaderCount(nil, 1), "padding", make([]byte, 200))
	var b batch.Builder
	for i := range uint64(p.batchSize) {
		key, value := p.m.content(part, origin{o.producer, o.n + i})
		if !b.Add(&batch.Message{Key: key, Value: value, Headers: headers}) {
			panic("crash: the batch exceeds the protocol's limits")
		}
	}
	id, seq := o.wire()
	pub := protocol.PubBatch{TopicID: uint32(p.topic), Incarnation: protocol.UnknownIncarnation, Partition: part, ProducerID: id, ProducerSeq: seq,
		Batch: b.Finish(nil, codecs[int(o.n)/p.batchSize%len(codecs)])}
	return pub.AppendFrame(dst)
}

// batch handles each message of a MSG_BATCH and acknowledges with one ACK_RANGES.
func (c *consumer) batch(payload []byte) error {
	var m protocol.MsgBatch
	if err := m.Decode(payload); err != nil {
		return err
	}
	ack := protocol.AckRanges{SubscriptionID: m.SubscriptionID, TopicID: m.TopicID, Partition: m.Partition, OwnershipEpoch: m.OwnershipEpoch}
	var seqs []uint64
	var s batch.Scanner
	for s.Reset(m.Records); s.Next(); {
		msg := protocol.Msg{SubscriptionID: m.SubscriptionID, TopicID: uint16(m.TopicID), Partition: m.Partition, Sequence: s.Sequence,
			DeliveryID: m.DeliveryID + s.Sequence - m.Sequence, Attempt: m.Attempt, OwnershipEpoch: m.OwnershipEpoch,
			ProducerID: s.ProducerID, ProducerSeq: s.ProducerSeq, Key: s.Key, Value: s.Value}
		c.m.delivered(&msg)
		c.used++
		c.usedBytes += s.Size
		if !c.handle(&msg) {
			continue
		}
		if len(seqs) == 0 || seqs[len(seqs)-1]+1 != msg.Sequence {
			ack.Runs = append(ack.Runs, protocol.AckRun{Sequence: msg.Sequence, DeliveryID: msg.DeliveryID})
		}
		ack.Runs[len(ack.Runs)-1].Count++
		seqs = append(seqs, msg.Sequence)
	}
	if len(seqs) > 0 {
		c.sent = append(c.sent, sentAck{protocol.OpAckRanges, m.Partition, seqs})
		c.out = ack.AppendFrame(c.out)
	}
	return s.Err()
}
