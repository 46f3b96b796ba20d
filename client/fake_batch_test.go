package client

import (
	"bytes"
	"context"
	"encoding/binary"
	"hash/crc32"
	"net"
	"sync"
	"testing"

	"github.com/mortarmq/mortarmq/client/internal/link"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

// fakeBatches is the fake broker's side of PUB_BATCH and ACK_RANGES.
type fakeBatches struct {
	batches []protocol.PubBatch // as received, resends included
	ranges  []protocol.AckRanges
	records map[fakePosition][]byte // each message of a batch, as a stored batch of one
}

type fakePosition struct {
	topic, partition uint16
	sequence         uint64
}

const fakeStoredAtMs = 1_700_000_000_000

// requestBatches serves PUB_BATCH and ACK_RANGES, and reports whether op is one of them.
func (c *fakeConn) requestBatches(op protocol.Op, payload []byte) bool {
	var (
		pub    protocol.PubBatch
		ranges protocol.AckRanges
	)
	switch {
	case op == protocol.OpPubBatch && pub.Decode(bytes.Clone(payload)) == nil:
		c.b.batches = append(c.b.batches, pub)
		c.pubBatch(&pub)
	case op == protocol.OpAckRanges && ranges.Decode(payload) == nil:
		c.ackRanges(&ranges)
	default:
		return false
	}
	return true
}

func (c *fakeConn) ackRanges(m *protocol.AckRanges) {
	c.b.ranges = append(c.b.ranges, *m)
	for _, run := range m.Runs {
		for i := range uint64(run.Count) {
			c.b.acked = append(c.b.acked, protocol.Ack{SubscriptionID: m.SubscriptionID, TopicID: uint16(m.TopicID),
				Partition: m.Partition, Sequence: run.Sequence + i, DeliveryID: run.DeliveryID + i, OwnershipEpoch: m.OwnershipEpoch})
		}
	}
	c.out = new(protocol.AckRangesResult).AppendOK(c.out)
}

// pubBatch publishes each message as a PUB and responds with the outcome of the first.
func (c *fakeConn) pubBatch(m *protocol.PubBatch) {
	if _, err := batch.Validate(m.Batch, nil); err != nil {
		c.b.tb.Errorf("fake broker: %v", err)
	}
	earlier := c.out
	c.out = nil
	var s batch.Scanner
	for s.Reset(batchRecord(0, m.Batch)); s.Next(); {
		before := len(c.out)
		c.pub(&protocol.Pub{TopicID: uint16(m.TopicID), Partition: m.Partition, ProducerID: m.ProducerID,
			ProducerSeq: m.ProducerSeq + s.Sequence, Flags: m.Flags, DelayMs: m.DelayMs, Key: s.Key, Value: s.Value})
		var r protocol.PubResult
		if r.Decode(c.out[before+protocol.OKEmptyFrameLen:]) != nil {
			earlier = protocol.AppendErr(earlier, protocol.CodeSeqGap, protocol.OpPubBatch, "")
			break
		}
		if s.Sequence == 0 {
			earlier = r.AppendBatchOK(earlier)
		}
		c.b.records[fakePosition{uint16(m.TopicID), m.Partition, r.Sequence}] = batchRecord(r.Sequence, repeatedBatch(s.Message, 1, batch.None))
	}
	c.out = earlier
}

// appendDelivery appends m as a MSG_BATCH if it was published in a batch, and otherwise as a MSG.
func (c *fakeConn) appendDelivery(dst []byte, m *protocol.Msg) []byte {
	if record := c.b.records[fakePosition{m.TopicID, m.Partition, m.Sequence}]; record != nil {
		return (&protocol.MsgBatch{SubscriptionID: m.SubscriptionID, TopicID: uint32(m.TopicID), Partition: m.Partition, Sequence: m.Sequence,
			Count: 1, DeliveryID: m.DeliveryID, Attempt: m.Attempt, OwnershipEpoch: m.OwnershipEpoch, Records: record}).AppendFrame(dst)
	}
	return m.AppendFrame(dst)
}

func repeatedBatch(m batch.Message, count int, codec batch.Codec) []byte {
	var b batch.Builder
	for range count {
		b.Add(&m)
	}
	return b.Finish(nil, codec)
}

// batchRecord wraps a batch in the log's record header.
func batchRecord(sequence uint64, value []byte) []byte {
	b, be := append(make([]byte, 56), value...), binary.BigEndian
	be.PutUint32(b, uint32(len(b)-4))
	be.PutUint16(b[8:], 1<<4)
	be.PutUint32(b[12:], uint32(len(value)))
	be.PutUint64(b[16:], sequence)
	be.PutUint64(b[40:], fakeStoredAtMs)
	be.PutUint32(b[4:], crc32.Checksum(b[8:], crc32.MakeTable(crc32.Castagnoli)))
	return b
}

// writeGate blocks a client's writes while it is locked, so that a test decides what gathers.
type writeGate struct{ sync.RWMutex }

type gatedConn struct {
	net.Conn
	gate *writeGate
}

func (g *writeGate) option() Option {
	return WithDialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
		nc, err := new(net.Dialer).DialContext(ctx, network, addr)
		return gatedConn{nc, g}, err
	})
}

func (c gatedConn) Write(b []byte) (int, error) {
	c.gate.RLock()
	defer c.gate.RUnlock()
	return c.Conn.Write(b)
}

// during calls f while the outbox's writer is stuck in a write.
func (g *writeGate) during(tb testing.TB, b *fakeBroker, mu *sync.Mutex, o *link.Outbox, f func()) {
	tb.Helper()
	await := func(what string, cond func() bool) {
		eventually(tb, b, what, func() bool {
			mu.Lock()
			defer mu.Unlock()
			return cond()
		})
	}
	var sent uint64
	await("the writer is idle", func() bool {
		sent = o.Stats().WriteCount
		return o.Stats().Idle && g.TryLock()
	})
	defer g.Unlock()
	mu.Lock()
	o.Send(protocol.AppendPing(nil))
	mu.Unlock()
	await("the writer is blocked", func() bool { return o.Stats().WriteCount > sent })
	f()
}
