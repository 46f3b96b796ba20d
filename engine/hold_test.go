package engine

import (
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/await"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

const (
	holdFlush = 100 * time.Microsecond // of the simulated disk
	holdLimit = 1400 * time.Microsecond
)

// steadyLoad is a stepped broker with one partition, a publisher and a streaming consumer.
type steadyLoad struct {
	*steppedBroker
	id        uint16
	publisher *testClient
	sent      time.Duration // the last publish
}

func newSteadyLoad(t *testing.T) *steadyLoad {
	t.Helper()
	at := &simClock{}
	disk := simdisk.New(simdisk.Options{
		Seed: 1, Now: at.Now, Latency: func(*ring.Op, *rand.Rand) time.Duration { return holdFlush },
	})
	l := &steadyLoad{steppedBroker: openStepped(t, t.TempDir(), at, disk), publisher: newTestClient()}
	t.Cleanup(func() { mustClose(t, l.e) })
	l.id = l.topic("t", 1)
	l.subscribe("g")
	return l
}

func (l *steadyLoad) subscribe(group string) {
	l.join(group, l.id)
	l.pass(10 * time.Millisecond)
	l.request(protocol.OpCredit, (&protocol.Credit{
		SubscriptionID: l.sub.SubscriptionID, MembershipEpoch: l.sub.MembershipEpoch, Mode: protocol.CreditSet,
		Count: 4096, Bytes: 1 << 20,
	}).AppendFrame(nil))
	l.pass(10 * time.Millisecond)
}

func (l *steadyLoad) pass(d time.Duration) { l.runUntil(d, func() bool { return false }) }

func (l *steadyLoad) stats() ShardStats { return l.e.shardStats(l.e.shardIndex(l.id, 0)) }

// next publishes a message gap after the previous one, and returns its delivery, which must take one flush.
func (l *steadyLoad) next(gap time.Duration) *protocol.Msg {
	l.t.Helper()
	l.pass(max(l.sent+gap-l.time.now, 0))
	l.sent, l.msgs = l.time.now, nil
	l.in.Publish(l.publisher, l.publisher.request(), &protocol.Pub{TopicID: l.id, Value: []byte("x")})
	flush(l.in)
	if !l.runUntil(holdFlush, func() bool { return len(l.msgs) > 0 }) {
		l.t.Fatal("a delivery took longer than one flush")
	}
	return &l.msgs[0]
}

// run publishes n messages, acknowledges each with ack, and returns the rounds that this took.
func (l *steadyLoad) run(n int, gap time.Duration, ack func(*protocol.Msg) uint64) (rounds uint64) {
	before := l.stats().Rounds
	for range n {
		ack(l.next(gap))
	}
	l.pass(2 * holdFlush)
	return l.stats().Rounds - before
}

func (l *steadyLoad) ackRanges(m *protocol.Msg) uint64 {
	return l.request(protocol.OpAckRanges, ackRangesOf(m))
}

func ackRangesOf(m *protocol.Msg) []byte {
	return (&protocol.AckRanges{
		SubscriptionID: m.SubscriptionID, TopicID: uint32(m.TopicID), OwnershipEpoch: m.OwnershipEpoch,
		Runs: []protocol.AckRun{{Sequence: m.Sequence, Count: 1, DeliveryID: m.DeliveryID}},
	}).AppendFrame(nil)
}

func (l *steadyLoad) ack(m *protocol.Msg) uint64 {
	return l.request(protocol.OpAck, (&protocol.Ack{
		SubscriptionID: m.SubscriptionID, TopicID: m.TopicID, Sequence: m.Sequence, DeliveryID: m.DeliveryID,
		OwnershipEpoch: m.OwnershipEpoch,
	}).AppendFrame(nil))
}

// hold brings the broker to hold n records. It returns their last request, and an unacknowledged message.
func (l *steadyLoad) hold(n int) (req uint64, spare *protocol.Msg) {
	l.t.Helper()
	const gap = 500 * time.Microsecond
	l.run(40, gap, l.ackRanges)
	spare = l.next(gap)
	var messages []*protocol.Msg
	for range n {
		messages = append(messages, l.next(gap))
	}
	before := l.stats()
	for _, m := range messages {
		req = l.ackRanges(m)
		l.pass(2 * holdFlush)
	}
	if now := l.stats(); l.answered(req) || now.Rounds != before.Rounds || now.HeldRounds != before.HeldRounds+1 {
		l.t.Fatalf("the ACKs are not held: %+v", now)
	}
	return req, spare
}

func (l *steadyLoad) confirmedWithin(d time.Duration, req uint64) {
	l.t.Helper()
	if !l.runUntil(d, func() bool { return l.answered(req) }) {
		l.t.Fatalf("the ACK is not confirmed within %v", d)
	}
	if _, err := l.c.answer(l.t, req); err != nil {
		l.t.Fatal(err)
	}
}

func TestHold_SavesFlushesOnlyWhilePublishesAreFrequent(t *testing.T) {
	t.Parallel()
	const n = 200
	l := newSteadyLoad(t)
	for _, c := range []struct {
		name string
		gap  time.Duration
		ack  func(*protocol.Msg) uint64
		held uint64
	}{
		{"1,000 a second", time.Millisecond, l.ackRanges, 0},
		{"2,000 a second", 500 * time.Microsecond, l.ackRanges, n},
		{"2,000 a second with ACK", 500 * time.Microsecond, l.ack, 0},
		{"1,000 a second again", time.Millisecond, l.ackRanges, 0},
	} {
		l.run(40, c.gap, c.ack)
		before := l.stats().HeldRounds
		rounds := l.run(n, c.gap, c.ack)
		if held := l.stats().HeldRounds - before; held != c.held || rounds != 2*n-c.held {
			t.Errorf("%s: %d messages took %d rounds, %d of them held; want %d held", c.name, n, rounds, held, c.held)
		}
	}
}

func TestHold_EndsWhenThePublisherStops(t *testing.T) {
	t.Parallel()
	l := newSteadyLoad(t)
	req, spare := l.hold(1)
	l.confirmedWithin(l.sent+holdLimit+holdFlush-l.time.now, req)
	l.confirmedWithin(holdFlush, l.ackRanges(spare))
}

func TestHold_EndsForWhatCannotWait(t *testing.T) {
	t.Parallel()
	for name, send := range map[string]func(*steadyLoad, *protocol.Msg){
		"ACK":         func(l *steadyLoad, m *protocol.Msg) { l.ack(m) },
		"dead letter": func(l *steadyLoad, m *protocol.Msg) { l.reject(m) },
		"transaction": func(l *steadyLoad, _ *protocol.Msg) {
			var b batch.Builder
			b.Add(&batch.Message{Value: []byte("x")})
			l.request(protocol.OpTxPrepare, (&protocol.TxPrepare{
				TopicID: uint32(l.id), Incarnation: protocol.UnknownIncarnation, Token: protocol.TxToken{1},
				Schedule: protocol.TxSchedule{CheckAfterMs: 5000, CheckIntervalMs: 5000, MaxChecks: 1, TimeoutMs: 60000},
				Group:    []byte("p"), Batch: b.Finish(nil, 0),
			}).AppendFrame(nil))
		},
		"reset": func(l *steadyLoad, _ *protocol.Msg) {
			l.request(protocol.OpDeclare, (&protocol.Declare{
				Topic: []byte("t"), Group: []byte("g"), Flags: protocol.DeclareFlagReset | protocol.DeclareFlagGroup,
				Reset: protocol.Reset{To: protocol.ResetLatest, Options: protocol.ResetForce},
			}).AppendFrame(nil))
		},
	} {
		for records := 1; records <= 2; records++ { // two use up the ledger's proposals
			t.Run(name, func(t *testing.T) {
				l := newSteadyLoad(t)
				req, spare := l.hold(records)
				send(l, spare)
				l.confirmedWithin(holdFlush, req)
			})
		}
	}
}

func TestHold_EndsForAMetadataChange(t *testing.T) {
	t.Parallel()
	l := newSteadyLoad(t)
	if l.e.shardIndex(l.id, 0) != 0 { // the first journal has the metadata
		l.id = l.topic("u", 1)
		l.subscribe("h")
	}
	req, _ := l.hold(1)
	l.request(protocol.OpDeclare, (&protocol.Declare{Topic: []byte("new"), Partitions: 1}).AppendFrame(nil))
	l.confirmedWithin(holdFlush, req)
}

func TestHold_NeverDelaysAnOrderedGroup(t *testing.T) {
	t.Parallel()
	l := newSteadyLoad(t)
	l.id = l.topic("u", 1)
	if _, err := l.call(protocol.OpDeclare, (&protocol.Declare{
		Topic: []byte("u"), Group: []byte("o"), Flags: protocol.DeclareFlagGroup | protocol.DeclareFlagSettings,
		Settings: []byte(`{"ordered":true}`),
	}).AppendFrame(nil)); err != nil {
		t.Fatal(err)
	}
	l.subscribe("o")
	for range 60 {
		l.confirmedWithin(holdFlush, l.ackRanges(l.next(500*time.Microsecond)))
	}
}

// manualClock is a clock for an engine with goroutines, which only the test advances.
type manualClock struct{ ns atomic.Int64 }

func (c *manualClock) Now() time.Duration { return time.Duration(c.ns.Load()) }
func (c *manualClock) WallMs() uint64     { return uint64(1_800_000_000_000 + c.Now().Milliseconds()) }

// Inline turns begin the holds, and the sleeping goroutine must end the last one.
func TestHold_WorksWithInlineTurns(t *testing.T) {
	t.Parallel()
	o, executed, _ := inlineOptions(t.TempDir())
	clock := new(manualClock)
	o.Clock, o.Shards = clock, 1
	e := mustOpen(t, o)
	defer mustClose(t, e)
	p := newPeer(t, e)
	topic := p.declare("t", 1).TopicID
	r := newPeer(t, e).subscribe("g", topic)
	var req uint64
	for seq := uint64(1); seq <= 60 || executed.Load() == 0; seq++ {
		clock.ns.Add(int64(500 * time.Microsecond))
		before := e.shardStats(0).HeldRounds // a late ACK may begin the hold as soon as the publish is done
		p.publishOne(topic, 1, seq)
		m := r.next()
		req = r.post(ackRangesOf(&m))
		if seq > 30 {
			await.True(t, "the ACK is held", func() bool {
				return e.shardStats(0).HeldRounds > before
			})
		}
	}
	clock.ns.Add(int64(holdLimit))
	if _, err := r.c.answer(t, req); err != nil {
		t.Error(err)
	}
}

func TestHold_ShutdownCommitsTheRound(t *testing.T) {
	t.Parallel()
	l := newSteadyLoad(t)
	_, spare := l.hold(1)
	mustClose(t, l.e)
	l.steppedBroker = openStepped(t, l.dir, l.time, l.disk)
	l.subscribe("g")
	l.runUntil(time.Minute, func() bool { return len(l.msgs) > 0 })
	l.pass(time.Second)
	if len(l.msgs) != 1 || l.msgs[0].Sequence != spare.Sequence {
		t.Errorf("redelivered %+v, want only sequence %d", l.msgs, spare.Sequence)
	}
}
