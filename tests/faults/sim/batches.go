package sim

import (
	"bytes"
	"encoding/binary"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// Clients of protocol versions 1 and 2 share every topic and group. A version 2 producer mixes batches with single publishes.

// framing is the request that carries a message. It is fixed when the message is first sent.
type framing struct {
	first, count uint64 // producer sequences
	batched      bool
	codec        batch.Codec
}

var codecs = []batch.Codec{batch.None, batch.None, batch.Snappy, batch.Zstd}

// frame returns the framing of the request that starts at seq. A new one ends at last or earlier.
func (p *producer) frame(seq, last uint64) framing {
	w := p.w
	f, sent := p.r.framings[[2]uint64{p.id, seq}]
	if sent {
		return f
	}
	f = framing{first: seq, count: 1}
	if p.v2 && w.chance(0.9) {
		f.batched, f.codec = true, codecs[w.rng.IntN(len(codecs))]
		delay := w.delayOf([2]uint64{p.id, seq})
		for seq+f.count <= last && w.delayOf([2]uint64{p.id, seq + f.count}) == delay && w.chance(0.85) {
			f.count++
		}
	}
	for i := range f.count {
		p.r.framings[[2]uint64{p.id, seq + i}] = f
		p.r.published(p.id, seq+i)
	}
	return f
}

// batchOf turns the publish of a batch's first message into that of the whole batch.
func batchOf(m *protocol.Pub, f framing) *protocol.PubBatch {
	var b batch.Builder
	for seq := f.first; seq < f.first+f.count; seq++ {
		b.Add(&batch.Message{Value: valueOf(m.ProducerID, seq), TimeMs: int64(seq), Headers: headersOf(seq)})
	}
	return &protocol.PubBatch{
		TopicID: uint32(m.TopicID), Incarnation: protocol.UnknownIncarnation, Partition: m.Partition,
		ProducerID: m.ProducerID, ProducerSeq: f.first, Flags: m.Flags, DelayMs: m.DelayMs, Batch: b.Finish(nil, f.codec),
	}
}

func headersOf(seq uint64) batch.Headers {
	return batch.AppendHeader(batch.AppendHeaderCount(make([]byte, 0, 32), 1), batch.TagHeader, []byte(tagOf(seq)))
}

func tagOf(seq uint64) string { return tags[seq%uint64(len(tags))] }

var tags = [...]string{"tag-0", "tag-1", "tag-2", "tag-3", "tag-4", "tag-5", "tag-6"}

// idOf returns the producer and producer sequence that a value of valueOf names, or zeros.
func idOf(value []byte) (id [2]uint64) {
	if len(value) >= 16 {
		id = [2]uint64{binary.BigEndian.Uint64(value), binary.BigEndian.Uint64(value[8:])}
	}
	return id
}

// checkProperties checks that a message from a batch has kept its headers and producer time.
func (r *record) checkProperties(id [2]uint64, m *batch.Message) {
	if r.framings[id].batched && (m.TimeMs != int64(id[1]) || !bytes.Equal(m.Headers, headersOf(id[1]))) {
		r.w.fail("message %v has lost its properties: time %d, headers %q", id, m.TimeMs, m.Headers)
	}
}

// checkWhole checks that a stored record with count messages, of which id is the first, is exactly one request.
func (r *record) checkWhole(h *host, id [2]uint64, count int) {
	if f := r.framings[id]; f.first != id[1] || f.count != uint64(count) {
		r.w.fail("node %d stored part of a batch: %d messages from %v, sent as %+v", h.id, count, id, f)
	}
}

// messagesOf decodes a stored record. It returns nothing for a corrupt batch.
func messagesOf(r *wal.Record) (messages []batch.Message) {
	if r.Flags&wal.FlagBatch == 0 {
		return []batch.Message{{Value: r.Value}}
	}
	header, err := batch.ParseHeader(r.Value)
	if err != nil {
		return nil
	}
	body, err := batch.Inflate(r.Value, nil)
	if err != nil {
		return nil
	}
	messages = make([]batch.Message, header.Count)
	for i := range messages {
		body = body[batch.NextMessage(body, &header, &messages[i]):]
	}
	return messages
}

// batchDelivered handles each message of a MSG_BATCH as a delivery of its own, and acknowledges with one ACK_RANGES.
func (c *consumer) batchDelivered(b *protocol.MsgBatch, sent sending) {
	ack := protocol.AckRanges{SubscriptionID: c.sub.SubscriptionID, TopicID: b.TopicID, Partition: b.Partition, OwnershipEpoch: b.OwnershipEpoch}
	var acked []*delivered
	gather := func(m *protocol.Msg, d *delivered) {
		d.tried, acked = true, append(acked, d)
		if n := len(ack.Runs) - 1; n >= 0 && ack.Runs[n].Sequence+uint64(ack.Runs[n].Count) == m.Sequence {
			ack.Runs[n].Count++
			return
		}
		ack.Runs = append(ack.Runs, protocol.AckRun{Sequence: m.Sequence, Count: 1, DeliveryID: m.DeliveryID})
	}
	var s batch.Scanner
	var n uint64
	for s.Reset(b.Records); s.Next() && s.Sequence == b.Sequence+n; n++ {
		c.message(&protocol.Msg{
			TopicID: uint16(b.TopicID), Partition: b.Partition, Sequence: s.Sequence, DeliveryID: b.DeliveryID + n, Attempt: b.Attempt,
			OwnershipEpoch: b.OwnershipEpoch, ProducerID: s.ProducerID, ProducerSeq: s.ProducerSeq, Key: s.Key, Value: s.Value,
		}, sent, gather)
		if s.Value != nil { // a tombstone has no id
			c.r.checkProperties(idOf(s.Value), &s.Message)
		}
	}
	if s.Err() != nil || n != uint64(b.Count) {
		c.w.fail("a MSG_BATCH for %d messages from sequence %d holds %d of them (error: %v)", b.Count, b.Sequence, n, s.Err())
	}
	if len(acked) == 0 {
		return
	}
	c.ask(protocol.OpAckRanges, ack.AppendFrame(nil), func(payload []byte) {
		var result protocol.AckRangesResult
		if err := result.Decode(payload); err != nil {
			c.w.fail("malformed response to ACK_RANGES: %v", err)
		}
		if result.Unknown > 0 {
			return // it does not say which
		}
		c.w.count(rangesAcked)
		for _, d := range acked {
			d.confirm(c.w.now)
		}
	})
}
