package client

import (
	"bytes"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

func TestConsumer_PullReceivesEverythingInOrder(t *testing.T) {
	simulate(t, func(t *testing.T) {
		b := newFakeBroker(t)
		topic := b.addTopic("orders", 2)
		b.fill(topic, 500)
		topic.partitions[1].log = append(topic.partitions[1].log, protocol.Pub{Value: make([]byte, 3<<20)})
		k := newTestConsumer(t, dialFake(t, b, quick(5*time.Millisecond)), ConsumerOptions{Pull: true, CreditCount: 20, MaxProcessing: forever})
		next := map[uint16]uint64{}
		for range 1001 {
			m := receive(t, k, 1)[0]
			if next[m.Partition]++; m.Sequence != next[m.Partition] {
				t.Fatalf("partition %d: sequence %d, want %d", m.Partition, m.Sequence, next[m.Partition])
			}
			if err := m.Ack(); err != nil {
				t.Fatal(err)
			}
		}
		eventually(t, b, "all are acknowledged", func() bool { return len(b.acked) == 1001 })
		b.inspect(func() {
			if b.subs[0].Flags&protocol.SubFlagStream != 0 {
				t.Error("SUB asks for STREAM")
			}
		})
		b.dropConnections()
		eventually(t, b, "it has rejoined", func() bool { return len(b.subs) == 2 && b.groups["billing"].conn != nil })
		b.fill(topic, 1)
		for _, m := range receive(t, k, 2) {
			if err := m.AckSync(testContext(t)); err != nil {
				t.Error(err)
			}
		}
	})
}

func TestConsumer_PullsOneAtATimeAndOnlyWithCredit(t *testing.T) {
	t.Parallel()
	b := newFakeBroker(t)
	b.fill(b.addTopic("orders", 1), 100)
	pulls := 0
	b.hook(func(c *fakeConn, op protocol.Op, payload []byte) ([]byte, bool, bool) {
		if op != protocol.OpPull {
			return nil, false, false
		}
		pulls++
		var m protocol.Pull
		if err := m.Decode(payload); err != nil {
			t.Error(err)
		}
		if c.sub.count <= 0 || int(m.MaxMsgs) > c.sub.count || m.MemberID != c.sub.group.member {
			t.Errorf("%+v with a credit of %d", m, c.sub.count)
		}
		if c.pullWaits > 0 {
			t.Error("a PULL behind a waiting one")
		}
		return nil, false, false
	})
	k := newTestConsumer(t, dialFake(t, b), ConsumerOptions{Pull: true, CreditCount: 10})
	for range 10 {
		for _, m := range receive(t, k, 10) {
			if err := m.Ack(); err != nil {
				t.Fatal(err)
			}
		}
	}
	b.inspect(func() {
		if pulls == 0 {
			t.Error("no PULL was sent")
		}
	})
}

// The broker can't deliver some messages: that is logged once, and the others are received.
func TestConsumer_SaysWhatCantBeDeliveredAndGoesOn(t *testing.T) {
	for _, pull := range []bool{false, true} {
		t.Run(fmt.Sprintf("pull=%t", pull), func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				b := newFakeBroker(t)
				b.fill(b.addTopic("orders", 1), 5)
				told := 0
				b.hook(func(c *fakeConn, op protocol.Op, payload []byte) ([]byte, bool, bool) {
					switch {
					case told == 3:
					case pull && op == protocol.OpPull:
						told++
						return protocol.AppendErr(nil, protocol.CodeInternal, op, "partition 7 is damaged"), true, false
					case !pull && op == protocol.OpControlAck:
						for ; told < 3; told++ {
							c.out = protocol.AppendErr(c.out, protocol.CodeInternal, protocol.OpMsg, "partition 7 is damaged")
						}
					}
					return nil, false, false
				})
				var log bytes.Buffer
				c := dialFake(t, b, quick(5*time.Millisecond), WithLogger(slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelError}))))
				k := newTestConsumer(t, c, ConsumerOptions{Pull: pull})
				receive(t, k, 5)
				if err := k.Close(testContext(t)); err != nil {
					t.Fatal(err)
				}
				if said := log.String(); strings.Count(said, "partition 7 is damaged") != 1 {
					t.Errorf("it says %q", said)
				}
			})
		})
	}
}

func TestPull_IsRepeatedWhenCreditCrossesItsRefusal(t *testing.T) {
	t.Parallel()
	b := newFakeBroker(t)
	b.addTopic("orders", 1)
	pulls := 0
	b.hook(func(_ *fakeConn, op protocol.Op, _ []byte) ([]byte, bool, bool) {
		if op == protocol.OpPull {
			pulls++
			return nil, true, false
		}
		return protocol.AppendErr(nil, protocol.CodeNoCredit, protocol.OpPull, ""), op == protocol.OpCredit, false
	})
	k := newTestConsumer(t, dialFake(t, b, quick(time.Hour)), ConsumerOptions{Pull: true})
	eventually(t, b, "a PULL waits", func() bool { return pulls == 1 && len(b.control) == 1 })
	k.sole().mu.Lock()
	k.sole().credit.addOwed(1, 1, paceSingleMessage)
	k.sole().mu.Unlock()
	eventually(t, b, "the PULL is repeated without a tick", func() bool { return pulls == 2 })
}
