package client

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

// gatedConsumer has two partitions and no ticks.
type gatedConsumer struct {
	*Consumer
	broker *fakeBroker
	gate   writeGate
}

func newGatedConsumer(t *testing.T, opts ConsumerOptions) *gatedConsumer {
	b := newFakeBroker(t)
	b.addTopic("orders", 2)
	b.inspect(func() { b.lease = 5 * time.Second }) // which is renewed at every tick
	g := &gatedConsumer{broker: b}
	g.Consumer = newTestConsumer(t, dialFake(t, b, g.gate.option(), quick(time.Hour)), opts)
	eventually(t, b, "the partitions are assigned", func() bool { return len(b.control) == 2 })
	return g
}

func msgBatch(partition uint16, count int) *protocol.MsgBatch {
	return &protocol.MsgBatch{Partition: partition, Sequence: 1, Count: uint32(count), DeliveryID: 5001, Attempt: 1, OwnershipEpoch: 1,
		Records: batchRecord(1, repeatedBatch(batch.Message{Value: []byte("a value that repeats")}, count, batch.Zstd))}
}

func (g *gatedConsumer) push(t *testing.T, m *protocol.MsgBatch) []*Message {
	g.broker.inspect(func() { g.broker.groups["billing"].conn.push(m.AppendFrame(nil)) })
	return receive(t, g.Consumer, int(m.Count))
}

func (g *gatedConsumer) ackAll(t *testing.T, messages []*Message) {
	g.gate.during(t, g.broker, &g.sole().mu, &g.sole().sub.outbox, func() {
		for _, m := range messages {
			if err := m.Ack(); err != nil {
				t.Error(err)
			}
		}
	})
}

func TestAckRanges_SkipANackAndRepayTheOverdraft(t *testing.T) {
	t.Parallel()
	k, frame := newGatedConsumer(t, ConsumerOptions{}), msgBatch(0, 1000)
	b, messages := k.broker, k.push(t, frame)
	if err := messages[400].Nack(protocol.NackRetryNow); err != nil {
		t.Fatal(err)
	}
	messages = slices.Delete(messages, 400, 401)
	slices.Reverse(messages)
	k.ackAll(t, messages)
	h, _ := batch.ParseHeader(frame.Records[56:])
	eventually(t, b, "all credit is returned", func() bool {
		count, size := 0, 0
		for _, c := range b.credits {
			count, size = count+int(c.Count), size+int(c.Bytes)
		}
		return count == 1000 && size == h.RawLen
	})
	b.inspect(func() {
		want := []protocol.AckRun{{Sequence: 1, Count: 400, DeliveryID: 5001}, {Sequence: 402, Count: 599, DeliveryID: 5402}}
		if len(b.ranges) != 1 || !slices.Equal(b.ranges[0].Runs, want) || len(b.acks) > 0 {
			t.Errorf("ranges %+v, single ACKs %+v", b.ranges, b.acks)
		}
	})
}

func TestAckRanges_AreSplitByPartitionAndPrecedeLaterRequests(t *testing.T) {
	t.Parallel()
	k := newGatedConsumer(t, ConsumerOptions{})
	x, y := k.push(t, msgBatch(0, 3)), k.push(t, msgBatch(1, 2))
	k.gate.during(t, k.broker, &k.sole().mu, &k.sole().sub.outbox, func() {
		k.sole().mu.Lock()
		defer k.sole().mu.Unlock()
		for _, m := range []*Message{x[0], y[0], x[2], y[1]} {
			k.sole().ackWithoutWaiting(m)
		}
		k.sole().sub.sendHeartbeat(protocol.MemberActive)
	})
	eventually(t, k.broker, "the heartbeat has arrived", func() bool { return len(k.broker.beats) > 0 })
	k.broker.inspect(func() {
		if r := k.broker.ranges; len(r) != 2 || len(r[0].Runs) != 2 || r[1].Partition != 1 || r[1].Runs[0].Count != 2 {
			t.Errorf("ranges: %+v", r)
		}
	})
}

func TestAckRanges_AreRetriedAfterBackpressure(t *testing.T) {
	t.Parallel()
	k := newGatedConsumer(t, ConsumerOptions{})
	k.broker.hook(func(_ *fakeConn, op protocol.Op, _ []byte) ([]byte, bool, bool) {
		return protocol.AppendErr(nil, protocol.CodeBackpressure, op, ""), op == protocol.OpAckRanges, false
	})
	k.ackAll(t, k.push(t, msgBatch(0, 10)))
	eventually(t, k.broker, "every ACK is repeated", func() bool {
		k.sole().onTick()
		return len(k.broker.acks) == 10
	})
	if err := k.Close(testContext(t)); err != nil {
		t.Error(err)
	}
}

func TestAckRanges_LostWithTheConnectionAreReported(t *testing.T) {
	t.Parallel()
	k := newGatedConsumer(t, ConsumerOptions{})
	messages := k.push(t, msgBatch(0, 10))
	k.gate.during(t, k.broker, &k.sole().mu, &k.sole().sub.outbox, func() {
		for _, m := range messages[:9] {
			_ = m.Ack()
		}
		k.broker.dropConnections()
		eventually(t, k.broker, "the connection is lost", func() bool { return !messages[9].Active() })
	})
	if err := k.Close(testContext(t)); !errors.Is(err, ErrConnectionLost) || !strings.Contains(err.Error(), "9 ACKs") {
		t.Errorf("Close: %v", err)
	}
}

func TestMsgBatch_AWrongFrameEndsTheConnection(t *testing.T) {
	t.Parallel()
	for want, damage := range map[string]func(*protocol.MsgBatch){
		"checksum mismatch": func(m *protocol.MsgBatch) { m.Records[len(m.Records)-1]++ },
		"announced 4":       func(m *protocol.MsgBatch) { m.Count++ },
		"announced 2":       func(m *protocol.MsgBatch) { m.Count-- },
		"from sequence 2":   func(m *protocol.MsgBatch) { m.Sequence++ },
		"credit window":     func(m *protocol.MsgBatch) { *m = *msgBatch(0, 11) },
	} {
		k, m := newGatedConsumer(t, ConsumerOptions{CreditCount: 10}), msgBatch(0, 3)
		damage(m)
		k.sole().mu.Lock()
		err := k.sole().onFrame(protocol.OpMsgBatch, m.AppendFrame(nil)[protocol.HeaderSize:], nil)
		k.sole().mu.Unlock()
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
