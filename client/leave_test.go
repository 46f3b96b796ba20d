package client

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// TestConsumer_SendsNothingAfterLeave answers LEAVE late: messages still come, leases run, the application answers what
// it has in hand. The broker doesn't know the member any more, so nothing of that may be sent.
func TestConsumer_SendsNothingAfterLeave(t *testing.T) {
	simulate(t, func(t *testing.T) {
		b := newFakeBroker(t)
		topic := b.addTopic("orders", 1)
		b.fill(topic, 50)
		var logged bytes.Buffer
		c := dialFake(t, b, quick(2*time.Millisecond), WithLogger(slog.New(slog.NewTextHandler(&logged, nil))))
		k := newTestConsumer(t, c, ConsumerOptions{CreditCount: 100, Lease: 3 * time.Second, MaxProcessing: forever})
		inHand := receive(t, k, 2)
		left := make(chan *fakeConn, 1)
		var after []protocol.Op
		gone := false
		b.hook(func(c *fakeConn, op protocol.Op, payload []byte) ([]byte, bool, bool) {
			if gone {
				after = append(after, op)
				return protocol.AppendErr(nil, protocol.CodeUnknownMember, op, ""), true, false
			}
			var m protocol.Heartbeat
			if op != protocol.OpHeartbeat || m.Decode(payload) != nil || m.State != protocol.MemberLeave {
				return nil, false, false
			}
			gone = true
			left <- c
			return nil, true, false // answered below
		})
		ended := make(chan error, 1)
		go func() { ended <- k.Close(testContext(t)) }()
		conn := <-left
		b.inspect(func() { // what was on its way when LEAVE came
			for seq := uint64(51); seq <= 50+creditReturnMessages; seq++ {
				conn.push(conn.message(&protocol.Pub{Value: []byte("late")}, 0, seq, 1).AppendFrame(nil))
			}
		})
		waitTicks(k, 10) // leases would be renewed, heartbeats and what is left of the credit be sent
		for _, m := range inHand {
			_ = m.Ack() // as an application does that is slow to notice
		}
		waitTicks(k, 4)
		k.sole().mu.Lock()
		if !k.sole().sub.connected {
			t.Error("the connection was given up")
		}
		k.sole().mu.Unlock()
		b.inspect(func() { conn.push(protocol.AppendOKEmpty(nil, protocol.OpHeartbeat)) })
		if err := <-ended; err != nil {
			t.Fatal(err)
		}
		b.inspect(func() {
			if len(after) > 0 {
				t.Errorf("sent after LEAVE: %v", after)
			}
		})
		if strings.Contains(logged.String(), "reconnecting") {
			t.Errorf("logged:\n%s", logged.String())
		}
	})
}

// TestConsumer_StaysAMemberWhileCloseWaits closes a consumer whose handler takes longer than the broker waits for a heartbeat. What
// comes meanwhile is for others: it must neither run out of its lease nor make room for more.
func TestConsumer_StaysAMemberWhileCloseWaits(t *testing.T) {
	simulate(t, func(t *testing.T) {
		b := newFakeBroker(t)
		topic := b.addTopic("orders", 1)
		b.fill(topic, 100)
		k := newTestConsumer(t, dialFake(t, b, quick(2*time.Millisecond)), ConsumerOptions{Lease: 3 * time.Second, MaxProcessing: forever})
		release := hang(t, k)
		var beats int
		b.inspect(func() { beats = len(b.beats) })
		ended := make(chan error, 1)
		go func() { ended <- k.Close(testContext(t)) }()
		<-k.inbox.stopped
		b.inspect(func() {
			c := b.groups["billing"].conn
			c.push(c.message(&topic.partitions[0].log[0], 0, 101, 1).AppendFrame(nil))
		})
		eventually(t, b, "heartbeats go on", func() bool { return len(b.beats) >= beats+5 })
		eventually(t, b, "the lease of what has come late is renewed", func() bool {
			return slices.ContainsFunc(b.renewed, func(a protocol.Ack) bool { return a.Sequence == 101 })
		})
		b.inspect(func() {
			if len(b.credits) > 0 || left(b) {
				t.Errorf("credit was returned, %+v, or the group left, %+v", b.credits, b.beats)
			}
		})
		release()
		if err := <-ended; err != nil {
			t.Fatal(err)
		}
		b.inspect(func() {
			if len(b.acked) != 1 || b.beats[len(b.beats)-1].State != protocol.MemberLeave {
				t.Errorf("ACKs %+v, heartbeats %+v", b.acked, b.beats)
			}
		})
	})
}

// A consumer that can't wait for its handler leaves the group all the same: only the message at hand has failed.
func TestConsumer_LeavesAlthoughAHandlerIsAtWork(t *testing.T) {
	simulate(t, func(t *testing.T) {
		b := newFakeBroker(t)
		b.fill(b.addTopic("orders", 1), 20)
		k := newTestConsumer(t, dialFake(t, b), ConsumerOptions{})
		release := hang(t, k)
		defer release()
		ctx, cancel := context.WithTimeout(testContext(t), 20*time.Millisecond)
		defer cancel()
		if err := k.Close(ctx); !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "a handler is still running") {
			t.Errorf("%v", err)
		}
		b.inspect(func() {
			if len(b.nacks) != 1 || b.nacks[0].Sequence != 1 || b.nacks[0].Reason != protocol.NackRetryLater {
				t.Errorf("NACKs %+v", b.nacks)
			}
			if !left(b) {
				t.Error("the group was not left")
			}
		})
	})
}

// Who waits for something else in a handler, such as a database, must not do so for nobody.
func TestConsumer_AHandlersContextEndsWhenNobodyWaitsForIt(t *testing.T) {
	simulate(t, func(t *testing.T) {
		for _, deleted := range []bool{false, true} {
			b := newFakeBroker(t)
			b.fill(b.addTopic("orders", 1), 1)
			k := newTestConsumer(t, dialFake(t, b), ConsumerOptions{})
			begun, ended := make(chan struct{}), make(chan error)
			go func() {
				ended <- k.Run(context.Background(), func(ctx context.Context, _ *Message) error {
					close(begun)
					<-ctx.Done()
					return ctx.Err()
				})
			}()
			<-begun
			if deleted {
				b.inspect(func() {
					c := b.groups["billing"].conn
					c.push(protocol.AppendErr(nil, protocol.CodeUnknownTopic, protocol.OpSub, "deleted"))
				})
			} else {
				ctx, cancel := context.WithTimeout(testContext(t), 20*time.Millisecond)
				defer cancel()
				if err := k.Close(ctx); !errors.Is(err, context.DeadlineExceeded) {
					t.Errorf("%v", err)
				}
			}
			if err := <-ended; deleted != errors.Is(err, ErrUnknownTopic) {
				t.Errorf("the topic was deleted: %t; Run: %v", deleted, err)
			}
		}
	})
}

// A message that was acknowledged in vain comes again: whoever closes the consumer has to know.
func TestConsumer_CloseReportsUncommittedAcks(t *testing.T) {
	down := func(_ *fakeConn, _ protocol.Op, _ []byte) ([]byte, bool, bool) { return nil, true, true }
	onAck := func(refusal protocol.ErrorCode) func(*fakeConn, protocol.Op, []byte) ([]byte, bool, bool) {
		return func(_ *fakeConn, op protocol.Op, payload []byte) ([]byte, bool, bool) {
			var reply []byte
			if refusal != 0 {
				reply = protocol.AppendErr(nil, refusal, op, "no quorum")
			}
			return reply, acknowledges(op, payload), false
		}
	}
	gone := false
	downFromAck := func(_ *fakeConn, op protocol.Op, payload []byte) ([]byte, bool, bool) {
		gone = gone || acknowledges(op, payload)
		return nil, gone, gone
	}
	for name, c := range map[string]struct {
		hook     func(*fakeConn, protocol.Op, []byte) ([]byte, bool, bool)
		lostDown bool // the connection is lost before the ACK
		want     error
	}{
		"refused":                   {hook: onAck(ErrReadOnly), want: ErrReadOnly},
		"not answered":              {hook: onAck(0), want: context.DeadlineExceeded},
		"lost with the connection":  {hook: downFromAck, want: ErrConnectionLost},
		"too late for a connection": {hook: down, lostDown: true, want: ErrConnectionLost},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				b := newFakeBroker(t)
				b.fill(b.addTopic("orders", 1), 2)
				k := newTestConsumer(t, dialFake(t, b, quick(5*time.Millisecond)), ConsumerOptions{})
				m := receive(t, k, 2)
				if err := m[0].AckSync(testContext(t)); err != nil {
					t.Fatal(err)
				}
				b.hook(c.hook)
				if c.lostDown {
					b.dropConnections()
					eventually(t, b, "the connection is lost", func() bool { return !m[1].Active() })
				}
				_ = m[0].Ack() // again: that one is committed
				_ = m[1].Ack()
				if err := k.Close(testContext(t)); !errors.Is(err, c.want) || !strings.Contains(err.Error(), "not confirmed 1 ACKs") {
					t.Errorf("%v", err)
				}
			})
		})
	}
}

// The ACK of the second message goes with its connection, and there is another one when the consumer is closed.
func TestConsumer_CloseTellsOfAcksThatWereLostBeforeItReconnected(t *testing.T) {
	for name, c := range map[string]struct {
		again bool   // the message comes again and is acknowledged
		floor uint64 // what the broker says is done
		want  error
	}{
		"it has not come again": {floor: 1, want: ErrConnectionLost},
		"it has come again":     {floor: 1, again: true},
		"it had counted":        {floor: 2},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				b := newFakeBroker(t)
				topic := b.addTopic("orders", 1)
				b.fill(topic, 2)
				k := newTestConsumer(t, dialFake(t, b, quick(5*time.Millisecond)), ConsumerOptions{})
				m := receive(t, k, 2)
				if err := m[0].AckSync(testContext(t)); err != nil {
					t.Fatal(err)
				}
				lost := false
				b.hook(func(_ *fakeConn, op protocol.Op, payload []byte) ([]byte, bool, bool) {
					var d protocol.Declare
					switch {
					case acknowledges(op, payload) && !lost:
						lost = true
						if c.again {
							topic.partitions[0].next["billing"] = 1
						}
						return nil, true, true
					case op == protocol.OpDeclare && d.Decode(payload) == nil && d.Flags&protocol.DeclareFlagReset != 0:
						r := protocol.ResetResult{Positions: []protocol.ResetPosition{{From: c.floor}}}
						return r.AppendOK(nil), true, false
					}
					return nil, false, false
				})
				_ = m[1].Ack()
				awaitReturn(t, b, k)
				if c.again {
					_ = receive(t, k, 1)[0].Ack()
				}
				err := k.Close(testContext(t))
				if !errors.Is(err, c.want) || (err != nil && !strings.Contains(err.Error(), "not confirmed 1 ACKs")) {
					t.Errorf("%v, want %v", err, c.want)
				}
			})
		})
	}
}

// waitTicks advances the simulated clock by n ticks of the consumer's connection, or until it is disconnected.
func waitTicks(k *Consumer, n uint64) {
	until := uint64(0)
	for {
		k.sole().mu.Lock()
		now, live := k.sole().connectedTicks, k.sole().sub.connected
		k.sole().mu.Unlock()
		if until == 0 {
			until = now + n
		}
		if !live || now >= until {
			return
		}
		time.Sleep(time.Millisecond)
	}
}

// TestCredit_IsHeldBackBehindManyUnansweredAcks leaves ACKs unanswered: from maxAcksInFlight on no credit is sent, and it
// flows again when half of them are answered.
func TestCredit_IsHeldBackBehindManyUnansweredAcks(t *testing.T) {
	t.Parallel()
	b := newFakeBroker(t)
	b.addTopic("orders", 1)
	k := newTestConsumer(t, dialFake(t, b), ConsumerOptions{CreditCount: 65535})
	credits := func() (n int) {
		b.inspect(func() {
			for _, m := range b.credits {
				n += int(m.Count)
			}
		})
		return n
	}
	owe := func(messages int) {
		k.sole().mu.Lock()
		defer k.sole().mu.Unlock()
		for range messages {
			k.sole().credit.addOwed(1, 1, paceSingleMessage)
		}
	}
	unanswered := func(n int) {
		k.sole().mu.Lock()
		defer k.sole().mu.Unlock()
		for k.sole().acks.inflight.Len() < n {
			k.sole().acks.inflight.Push(ackRequest{msg: &Message{assignedPartition: &assignedPartition{}}, op: protocol.OpAck})
		}
	}
	answer := func(n int) {
		k.sole().mu.Lock()
		defer k.sole().mu.Unlock()
		for range n {
			if err := k.sole().onAckResponse(protocol.OpAck, nil); err != nil {
				t.Fatal(err)
			}
		}
	}

	unanswered(maxAcksInFlight - 1)
	owe(creditReturnMessages)
	eventually(t, b, "credit flows below the limit", func() bool { return len(b.credits) == 1 })
	unanswered(maxAcksInFlight)
	owe(3 * creditReturnMessages)
	k.sole().onTick()
	answer(maxAcksInFlight/2 - 1)
	k.sole().onTick()
	if n := credits(); n != creditReturnMessages || !held(k) {
		t.Fatalf("%d messages of credit were sent behind %d unanswered ACKs, held back: %v", n, maxAcksInFlight, held(k))
	}
	answer(1)
	eventually(t, b, "credit flows again", func() bool { return len(b.credits) == 2 })
	if n := credits(); n != 4*creditReturnMessages || held(k) {
		t.Errorf("%d messages of credit were returned, of %d; held back: %v", n, 4*creditReturnMessages, held(k))
	}
	answer(maxAcksInFlight / 2)
}

func held(k *Consumer) bool {
	k.sole().mu.Lock()
	defer k.sole().mu.Unlock()
	return k.sole().credit.isWithholding
}

// The connection breaks before LEAVE is answered, as it does when the leader changes: it is sent again on the next one.
func TestConsumer_CloseLeavesTheGroupOnTheNextConnection(t *testing.T) {
	t.Parallel()
	b := newFakeBroker(t)
	b.addTopic("orders", 1)
	k := newTestConsumer(t, dialFake(t, b), ConsumerOptions{})
	leaves := 0
	b.hook(func(_ *fakeConn, op protocol.Op, payload []byte) ([]byte, bool, bool) {
		var m protocol.Heartbeat
		if op != protocol.OpHeartbeat || m.Decode(payload) != nil || m.State != protocol.MemberLeave {
			return nil, false, false
		}
		leaves++
		return nil, leaves == 1, leaves == 1
	})
	if err := k.Close(testContext(t)); err != nil {
		t.Error(err)
	}
	b.inspect(func() {
		if leaves != 2 {
			t.Errorf("LEAVE was sent %d times", leaves)
		}
	})
}
