package client

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// onDeclare has the fake broker respond with reply to every DECLARE that sets flag. An ERR closes the connection.
func onDeclare(b *fakeBroker, flag uint16, reply []byte) {
	b.hook(func(_ *fakeConn, op protocol.Op, payload []byte) ([]byte, bool, bool) {
		var m protocol.Declare
		handled := op == protocol.OpDeclare && m.Decode(payload) == nil && m.Flags&flag != 0
		return reply, handled, protocol.Op(reply[protocol.HeaderSize-1]) == protocol.OpErr
	})
}

func described(settings string) []byte {
	return (&protocol.DescribeResult{Settings: []byte(settings)}).AppendOK(nil)
}

// busyConsumer has a handler running on each of two partitions. The test makes its ticks.
type busyConsumer struct {
	*Consumer
	t      *testing.T
	b      *fakeBroker
	log    bytes.Buffer // written under the consumer's lock, unless a handler or the connection fails
	ctx    [2]context.Context
	result [2]chan error
}

func newBusyConsumer(t *testing.T, describe []byte) *busyConsumer {
	k := &busyConsumer{t: t, b: newFakeBroker(t), result: [2]chan error{make(chan error), make(chan error)}}
	k.b.fill(k.b.addTopic("orders", 2), 1)
	onDeclare(k.b, protocol.DeclareFlagDescribe, describe)
	c := dialFake(t, k.b, quick(time.Hour), WithLogger(slog.New(slog.NewTextHandler(&k.log, nil))))
	k.Consumer = newTestConsumer(t, c, ConsumerOptions{Concurrency: 2})
	started := make(chan struct{}, 4)
	go k.Run(context.Background(), func(ctx context.Context, m *Message) error {
		k.ctx[m.Partition] = ctx
		started <- struct{}{}
		return <-k.result[m.Partition]
	})
	<-started
	<-started
	t.Cleanup(func() { close(k.result[0]); close(k.result[1]) })
	return k
}

// revoke takes partition 0 away and waits until the consumer knows the group's setting.
func (k *busyConsumer) revoke() {
	k.b.inspect(func() {
		c := k.b.groups["billing"].conn
		c.sub.owned[0] = false
		n := c.notice(protocol.NoticeRevoke, 0)
		c.push(n.AppendFrame(nil))
	})
	eventually(k.t, k.b, "the handover has begun", func() bool {
		k.sole().mu.Lock()
		defer k.sole().mu.Unlock()
		return k.sole().partitionsByID[0].pendingRevoke != nil && !k.sole().handovers.fetchingTimeLimit
	})
}

func (k *busyConsumer) ticks(n int) {
	for range n {
		k.sole().onTick()
	}
}

func (k *busyConsumer) wantCause(want error) {
	k.t.Helper()
	if got := context.Cause(k.ctx[0]); !errors.Is(got, want) || k.ctx[1].Err() != nil {
		k.t.Fatalf("the revoked partition's context: %v, want %v; the other one's: %v", got, want, k.ctx[1].Err())
	}
}

func (k *busyConsumer) wantConfirmed(result protocol.ControlResult, acks int, stats ConsumerStats) {
	k.t.Helper()
	eventually(k.t, k.b, "the REVOKE is confirmed", func() bool { return len(k.b.control) == 3 })
	k.b.inspect(func() {
		if b := k.b; b.control[2].Result != result || len(b.acked) != acks || len(b.nacks) != 0 || len(b.subs) != 1 {
			k.t.Errorf("confirmed %+v after %d ACKs, %d NACKs and %d SUBs", b.control[2], len(b.acked), len(b.nacks), len(b.subs))
		}
	})
	if got := k.Stats(); got != stats || strings.Count(k.log.String(), "handover timed out") != int(stats.HandoverTimeouts) {
		k.t.Errorf("stats %+v, want %+v; log:\n%s", got, stats, &k.log)
	}
}

var oneTimeout = ConsumerStats{HandoverTimeouts: 1, HandlersCancelled: 1}

func TestHandover_CancelsAfterFourTicksByDefault(t *testing.T) {
	t.Parallel()
	k := newBusyConsumer(t, described(`{}`))
	k.revoke()
	k.ticks(3)
	k.wantCause(nil)
	k.ticks(1)
	k.wantCause(ErrPartitionRevoked)
	k.wantConfirmed(protocol.ControlError, 0, oneTimeout)
}

func TestHandover_WaitsForTheGroupsSetting(t *testing.T) {
	t.Parallel()
	k := newBusyConsumer(t, described(`{"handover_ms":3600000}`))
	k.revoke()
	k.ticks(60)
	k.wantCause(nil)
	k.result[0] <- nil
	k.wantConfirmed(protocol.ControlOK, 1, ConsumerStats{})
}

func TestHandover_CancelsPastTheGroupsSetting(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		handler func(*busyConsumer)
		acks    int
	}{
		"the handler fails":    {func(k *busyConsumer) { k.result[0] <- errors.New("signal: killed") }, 0},
		"the handler finishes": {func(k *busyConsumer) { k.result[0] <- nil }, 1},
		"the handler hangs":    {func(k *busyConsumer) { k.ticks(cancelGraceTicks) }, 0},
	} {
		t.Run(name, func(t *testing.T) {
			k := newBusyConsumer(t, described(`{"handover_ms":1}`))
			k.revoke()
			time.Sleep(time.Millisecond)
			k.ticks(1)
			k.wantCause(ErrPartitionRevoked)
			tc.handler(k)
			k.wantConfirmed(protocol.ControlError, tc.acks, oneTimeout)
		})
	}
}

func TestHandover_LostMembershipCancelsEveryHandler(t *testing.T) {
	t.Parallel()
	k := newBusyConsumer(t, described(`{}`))
	k.b.inspect(func() {
		k.b.groups["billing"].conn.push(protocol.AppendErr(nil, protocol.CodeUnknownMember, protocol.OpHeartbeat, ""))
	})
	eventually(t, k.b, "both handlers are cancelled", func() bool { return k.Stats().HandlersCancelled == 2 })
	for _, ctx := range k.ctx {
		if err := context.Cause(ctx); !errors.Is(err, ErrPartitionRevoked) {
			t.Errorf("cause: %v", err)
		}
	}
}
