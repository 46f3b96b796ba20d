package client

import (
	"bytes"
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// hang runs a handler whose first call does not return before release.
func hang(t *testing.T, k *Consumer) (release func()) {
	t.Helper()
	begun, end := make(chan struct{}), make(chan struct{})
	first := true
	go func() {
		_ = k.Run(context.Background(), func(context.Context, *Message) error {
			if first {
				first = false
				close(begun)
				<-end
			}
			return nil
		})
	}()
	<-begun
	return func() { close(end) }
}

func left(b *fakeBroker) bool {
	for _, beat := range b.beats {
		if beat.State == protocol.MemberLeave {
			return true
		}
	}
	return false
}

func TestConsumer_LeavesTheGroupWhileAHandlerHangs(t *testing.T) {
	t.Run("stream", func(t *testing.T) {
		simulate(t, func(t *testing.T) { leavesWhileAHandlerHangs(t, false) })
	})
	t.Run("pull", func(t *testing.T) {
		simulate(t, func(t *testing.T) { leavesWhileAHandlerHangs(t, true) })
	}) // a PULL is waiting when it leaves
}

func leavesWhileAHandlerHangs(t *testing.T, pull bool) {
	b := newFakeBroker(t)
	topic := b.addTopic("orders", 1)
	b.fill(topic, 3)
	var logged bytes.Buffer
	revoked := make(chan bool, 1)
	k := newTestConsumer(t, dialFake(t, b, quick(10*time.Millisecond), WithBackoff(time.Millisecond, 2*time.Millisecond),
		WithLogger(slog.New(slog.NewTextHandler(&logged, nil)))),
		ConsumerOptions{Lease: 3 * time.Second, MaxProcessing: 5 * time.Second, Pull: pull, OnRevoke: func(_ uint16, lost bool) { revoked <- lost }})
	release := hang(t, k)
	eventually(t, b, "the member leaves", func() bool { return left(b) && b.groups["billing"].conn == nil })
	if lost := <-revoked; !lost {
		t.Error("OnRevoke was told that nobody else can have the partition yet")
	}
	if got := k.Partitions(); len(got) > 0 {
		t.Errorf("it still has the partitions %v", got)
	}
	time.Sleep(50 * time.Millisecond) // five ticks
	b.inspect(func() {
		if len(b.subs) != 1 {
			t.Error("it joined again although the handler hangs")
		}
		topic.partitions[0].next["billing"] = 0 // nothing was acknowledged
	})
	release()
	eventually(t, b, "all messages are acknowledged by a new member", func() bool { return len(b.acked) == 3 })
	b.inspect(func() {
		if len(b.subs) != 2 || b.subs[1].Flags&protocol.SubFlagRejoin != 0 {
			t.Errorf("SUBs %+v", b.subs)
		}
	})
	if err := k.Close(testContext(t)); err != nil {
		t.Fatal(err)
	}
	for _, text := range []string{"exceeded ConsumerOptions.MaxProcessing", "a handler is stuck; leaving the group", "rejoining the group"} {
		if !strings.Contains(logged.String(), text) {
			t.Errorf("%q was not logged:\n%s", text, logged.String())
		}
	}
	if strings.Contains(logged.String(), "connection lost") {
		t.Errorf("leaving was logged as a lost connection:\n%s", logged.String())
	}
}

func TestConsumer_CloseEndsWhileItHasLeftTheGroup(t *testing.T) {
	simulate(t, func(t *testing.T) {
		b := newFakeBroker(t)
		b.fill(b.addTopic("orders", 1), 3)
		k := newTestConsumer(t, dialFake(t, b, quick(2*time.Millisecond)), ConsumerOptions{Lease: 3 * time.Second, MaxProcessing: time.Second})
		release := hang(t, k)
		eventually(t, b, "the member leaves", func() bool { return left(b) && b.groups["billing"].conn == nil })
		ctx, cancel := context.WithTimeout(testContext(t), 20*time.Millisecond)
		defer cancel()
		if err := k.Close(ctx); err == nil {
			t.Error("Close ended well although a handler hangs")
		}
		release()
		b.inspect(func() {
			if len(b.subs) != 1 {
				t.Error("a consumer that was closed has joined again")
			}
		})
	})
}

func TestConsumer_StaysInABroadcastGroupWhileAHandlerHangs(t *testing.T) {
	simulate(t, func(t *testing.T) {
		b := newFakeBroker(t)
		b.fill(b.addTopic("orders", 1), 3)
		k := newTestConsumer(t, dialFake(t, b, quick(2*time.Millisecond)),
			ConsumerOptions{Broadcast: true, Lease: 3 * time.Second, MaxProcessing: time.Second})
		release := hang(t, k)
		waitTicks(k, 30)
		b.inspect(func() {
			if left(b) {
				t.Error("it has left the group, and lost its position")
			}
		})
		release()
		eventually(t, b, "the others are acknowledged", func() bool { return len(b.acked) == 2 })
	})
}
