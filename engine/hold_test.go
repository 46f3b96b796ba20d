package engine_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

const (
	holdFlush = 100 * time.Microsecond // of the simulated disk
	holdLimit = 20 * time.Millisecond
	// After holdWarmUp messages that are holdGap apart, ACKs wait for the next one.
	holdGap    = 5 * time.Millisecond
	holdWarmUp = 60
)

// steadyLoad is a stepped broker with one partition, a publisher and a streaming consumer.
type steadyLoad struct {
	*steppedBroker
	id        uint16
	publisher *enginetest.Client
	sent      time.Duration // the last publish
}

func newSteadyLoad(t *testing.T) *steadyLoad {
	t.Helper()
	at := &enginetest.SimClock{}
	disk := simdisk.New(simdisk.Options{
		Seed: 1, Now: at.Now, Latency: func(*ring.Op, *rand.Rand) time.Duration { return holdFlush },
	})
	l := &steadyLoad{steppedBroker: openStepped(t, t.TempDir(), at, disk), publisher: enginetest.NewClient()}
	t.Cleanup(func() { enginetest.MustClose(t, l.e) })
	l.id = l.topic("t", 1)
	l.subscribe("g")
	return l
}

func (l *steadyLoad) subscribe(group string) {
	l.join(group, l.id)
	l.pass(10 * time.Millisecond)
	l.credit(protocol.CreditSet, 4096)
	l.pass(10 * time.Millisecond)
}

func (l *steadyLoad) credit(mode protocol.CreditMode, count uint16) {
	l.request(protocol.OpCredit, (&protocol.Credit{
		SubscriptionID: l.sub.SubscriptionID, MembershipEpoch: l.sub.MembershipEpoch, Mode: mode,
		Count: count, Bytes: 1 << 20,
	}).AppendFrame(nil))
}

func (l *steadyLoad) publish(p *protocol.Pub) {
	l.in.Publish(l.publisher, l.publisher.NextRequest(), p)
	enginetest.Flush(l.in)
}

func (l *steadyLoad) pass(d time.Duration) { l.runUntil(d, func() bool { return false }) }

func (l *steadyLoad) stats() port.ShardStats {
	return l.e.ShardStats(enginetest.ShardIndex(l.e, l.id, 0))
}

// next publishes a message gap after the previous one, and returns its delivery, which must take one flush.
func (l *steadyLoad) next(gap time.Duration) *protocol.Msg {
	l.t.Helper()
	l.pass(max(l.sent+gap-l.time.Elapsed, 0))
	l.sent, l.msgs = l.time.Elapsed, nil
	l.publish(&protocol.Pub{TopicID: l.id, Value: []byte("x")})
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
		SubscriptionID: m.SubscriptionID, TopicID: uint32(m.TopicID), Partition: m.Partition,
		OwnershipEpoch: m.OwnershipEpoch,
		Runs:           []protocol.AckRun{{Sequence: m.Sequence, Count: 1, DeliveryID: m.DeliveryID}},
	}).AppendFrame(nil)
}

func (l *steadyLoad) ack(m *protocol.Msg) uint64 {
	return l.request(protocol.OpAck, (&protocol.Ack{
		SubscriptionID: m.SubscriptionID, TopicID: m.TopicID, Partition: m.Partition, Sequence: m.Sequence,
		DeliveryID: m.DeliveryID, OwnershipEpoch: m.OwnershipEpoch,
	}).AppendFrame(nil))
}

// hold brings the broker to hold n records. It returns their last request, and an unacknowledged message.
func (l *steadyLoad) hold(n int) (req uint64, spare *protocol.Msg) {
	l.t.Helper()
	l.run(holdWarmUp, holdGap, l.ackRanges)
	spare = l.next(holdGap)
	var messages []*protocol.Msg
	for range n {
		messages = append(messages, l.next(time.Millisecond))
	}
	before := l.stats()
	for _, m := range messages {
		req = l.ackRanges(m)
		l.pass(2 * holdFlush)
	}
	if now := l.stats(); l.answered(req) || now.Rounds != before.Rounds {
		l.t.Fatalf("the ACKs are not held: %+v", now)
	}
	return req, spare
}

func (l *steadyLoad) confirmedWithin(d time.Duration, req uint64) {
	l.t.Helper()
	if !l.runUntil(d, func() bool { return l.answered(req) }) {
		l.t.Fatalf("the ACK is not confirmed within %v", d)
	}
	if _, err := l.c.Answer(l.t, req); err != nil {
		l.t.Fatal(err)
	}
}

func TestHold_SavesFlushesOnlyWhilePublishesAreFrequent(t *testing.T) {
	t.Parallel()
	const n = 200
	l := newSteadyLoad(t)
	for _, c := range []struct {
		name   string
		gap    time.Duration
		ack    func(*protocol.Msg) uint64
		rounds uint64 // for each message
	}{
		{"10 a second", 100 * time.Millisecond, l.ackRanges, 2},
		{"60 a second", time.Second / 60, l.ackRanges, 1},
		{"300 a second", time.Second / 300, l.ackRanges, 1},
		{"1,000 a second", time.Millisecond, l.ackRanges, 1},
		{"2,000 a second", 500 * time.Microsecond, l.ackRanges, 1},
		{"2,000 a second with ACK", 500 * time.Microsecond, l.ack, 2},
		{"10 a second again", 100 * time.Millisecond, l.ackRanges, 2},
	} {
		l.run(40, c.gap, c.ack)
		before := l.stats().HeldRounds
		rounds := l.run(n, c.gap, c.ack)
		if held := l.stats().HeldRounds - before; rounds != c.rounds*n || held != 2*n-rounds {
			t.Errorf("%s: %d messages took %d rounds, and %d held ACKs joined one; want %d rounds",
				c.name, n, rounds, held, c.rounds*n)
		}
	}
}

func TestHold_NothingIsConfirmedBeforeItsFlush(t *testing.T) {
	t.Parallel()
	for name, send := range map[string]func(*steadyLoad, *protocol.Msg) (confirmed func() bool){
		"publish": func(l *steadyLoad, _ *protocol.Msg) func() bool {
			l.msgs = nil
			l.publish(&protocol.Pub{TopicID: l.id, Value: []byte("x")})
			return func() bool { return len(l.msgs) > 0 }
		},
		"ACK":         func(l *steadyLoad, m *protocol.Msg) func() bool { return l.isAnswered(l.ack(m)) },
		"transaction": func(l *steadyLoad, _ *protocol.Msg) func() bool { return l.isAnswered(l.prepare()) },
		"Kafka offset": func(l *steadyLoad, _ *protocol.Msg) func() bool {
			var committed bool
			l.e.WriteKafkaRows([]coord.Row{{Key: "offset", Value: []byte{1}}}, func(err error) {
				committed = err == nil
			})
			return func() bool { return committed }
		},
	} {
		t.Run(name, func(t *testing.T) {
			l := newSteadyLoad(t)
			l.moveToFirstShard()
			req, spare := l.hold(3)
			before, confirmed := l.stats().Rounds, send(l, spare)
			l.pass(holdFlush - 1)
			if confirmed() || l.answered(req) {
				t.Fatalf("before the flush: the request confirmed %v, the held ACK %v", confirmed(), l.answered(req))
			}
			l.pass(1)
			if !confirmed() || !l.answered(req) || l.stats().Rounds != before+1 {
				t.Fatalf("after %d rounds: the request confirmed %v, the held ACK %v",
					l.stats().Rounds-before, confirmed(), l.answered(req))
			}
		})
	}
}

func (l *steadyLoad) isAnswered(req uint64) func() bool {
	return func() bool { return l.answered(req) }
}

// prepare sends a transactional message.
func (l *steadyLoad) prepare() uint64 {
	var b batch.Builder
	b.Add(&batch.Message{Value: []byte("x")})
	return l.request(protocol.OpTxPrepare, (&protocol.TxPrepare{
		TopicID: uint32(l.id), Incarnation: protocol.UnknownIncarnation, Token: protocol.TxToken{1},
		Schedule: protocol.TxSchedule{CheckAfterMs: 5000, CheckIntervalMs: 5000, MaxChecks: 1, TimeoutMs: 60000},
		Group:    []byte("p"), Batch: b.Finish(nil, 0),
	}).AppendFrame(nil))
}

// moveToFirstShard moves the load to the journal that has the metadata and Kafka's offsets.
func (l *steadyLoad) moveToFirstShard() {
	if enginetest.ShardIndex(l.e, l.id, 0) != 0 {
		l.id = l.topic("u", 1)
		l.subscribe("h")
	}
}

func TestHold_EndsWhenThePublisherStops(t *testing.T) {
	t.Parallel()
	l := newSteadyLoad(t)
	req, spare := l.hold(1)
	l.confirmedWithin(l.sent+holdLimit+2*holdFlush-l.time.Elapsed, req)
	l.pass(l.sent + holdLimit + 2*holdFlush - l.time.Elapsed)
	l.confirmedWithin(holdFlush, l.ackRanges(spare))
}

func TestHold_EndsForWhatCannotWait(t *testing.T) {
	t.Parallel()
	for name, send := range map[string]func(*steadyLoad, *protocol.Msg){
		"ACK":         func(l *steadyLoad, m *protocol.Msg) { l.ack(m) },
		"dead letter": func(l *steadyLoad, m *protocol.Msg) { l.reject(m) },
		"transaction": func(l *steadyLoad, _ *protocol.Msg) { l.prepare() },
		"reset": func(l *steadyLoad, _ *protocol.Msg) {
			l.request(protocol.OpDeclare, (&protocol.Declare{
				Topic: []byte("t"), Group: []byte("g"), Flags: protocol.DeclareFlagReset | protocol.DeclareFlagGroup,
				Reset: protocol.Reset{To: protocol.ResetLatest, Options: protocol.ResetForce},
			}).AppendFrame(nil))
		},
	} {
		for records := 1; records <= 3; records++ { // more than two exceed the limit on records in flight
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
	l.moveToFirstShard()
	req, _ := l.hold(1)
	l.request(protocol.OpDeclare, (&protocol.Declare{Topic: []byte("new"), Partitions: 1}).AppendFrame(nil))
	l.confirmedWithin(holdFlush, req)
}

// Responses keep their order, so a held ACK would delay those that follow it, whichever shard they come from.
func TestHold_EndsForALaterResponseThatIsAwaited(t *testing.T) {
	t.Parallel()
	for name, send := range map[string]func(*steadyLoad, *protocol.Msg){
		"ACK": func(l *steadyLoad, m *protocol.Msg) { l.ack(m) },
		"LEAVE": func(l *steadyLoad, _ *protocol.Msg) {
			l.request(protocol.OpHeartbeat, (&protocol.Heartbeat{
				SubscriptionID: l.sub.SubscriptionID, MemberID: l.sub.MemberID, State: protocol.MemberLeave,
				MembershipEpoch: l.sub.MembershipEpoch, AssignmentEpoch: l.sub.AssignmentEpoch,
			}).AppendFrame(nil))
		},
	} {
		t.Run(name, func(t *testing.T) {
			l := newSteadyLoad(t)
			l.id = l.topic("u", 2)
			if enginetest.ShardIndex(l.e, l.id, 0) == 0 {
				l.id = l.topic("v", 2) // LEAVE writes to the first journal, which would end the hold by itself
			}
			l.subscribe("h")
			l.publish(&protocol.Pub{TopicID: l.id, Partition: 1, Value: []byte("x")})
			l.pass(time.Millisecond)
			onOtherShard := l.msgs[0]
			req, _ := l.hold(1)
			send(l, &onOtherShard)
			l.confirmedWithin(2*holdFlush, req)
		})
	}
}

// Such a consumer may be blocked on the confirmation, with work left to do.
func TestHold_NeverDelaysAConsumerThatIsBehind(t *testing.T) {
	t.Parallel()
	l := newSteadyLoad(t)
	l.run(holdWarmUp, holdGap, l.ackRanges)
	var messages []*protocol.Msg
	for range 10 {
		messages = append(messages, l.next(holdGap))
	}
	for _, m := range messages[:5] {
		l.confirmedWithin(2*holdFlush, l.ackRanges(m))
	}
}

func TestHold_CostsLittleIfThePublisherWaitsForConfirmations(t *testing.T) {
	t.Parallel()
	const n, gap = 3000, time.Millisecond
	l := newSteadyLoad(t)
	began := l.time.Elapsed
	for range n {
		l.confirmedWithin(holdLimit+holdFlush, l.ackRanges(l.next(gap)))
	}
	if took := l.time.Elapsed - began; took > n*gap*11/10 {
		t.Errorf("%d messages took %v, want at most a tenth more than %v", n, took, n*gap)
	}
}

// holdJobs is a workload of jobs for one worker, on a shard where another topic's publishes are steady.
type holdJobs struct {
	settings string
	credit   uint16
	// awaitsConfirmation makes the worker return a job's credit only when its ACK is confirmed.
	awaitsConfirmation bool
}

// deliveryTimes runs the jobs, and returns when each was delivered and how many rounds they took.
func (j holdJobs) deliveryTimes(t *testing.T, ack func(*steadyLoad, *protocol.Msg) uint64) ([]time.Duration, uint64) {
	l := newSteadyLoad(t)
	other := l.id
	for _, name := range []string{"u", "jobs"} {
		l.id = l.topic(name, 1)
	}
	if enginetest.ShardIndex(l.e, l.id, 0) != enginetest.ShardIndex(l.e, other, 0) {
		t.Fatal("the topics are on different shards")
	}
	if _, err := l.call(protocol.OpDeclare, (&protocol.Declare{
		Topic: []byte("jobs"), Group: []byte("w"), Flags: protocol.DeclareFlagGroup | protocol.DeclareFlagSettings,
		Settings: []byte(j.settings),
	}).AppendFrame(nil)); err != nil {
		t.Fatal(err)
	}
	sub := protocol.Sub{Group: []byte("w"), TopicID: l.id, Flags: protocol.SubFlagStream | protocol.SubFlagBatches}
	if strings.Contains(j.settings, "shared") {
		sub.Flags |= protocol.SubFlagShared
	}
	l.joinWith(sub)
	l.pass(10 * time.Millisecond)
	l.credit(protocol.CreditSet, j.credit)

	var times []time.Duration
	var unconfirmed []uint64
	began, rounds := l.time.Elapsed, l.stats().Rounds
	for at := time.Duration(0); at < 500*time.Millisecond; at += holdFlush / 2 {
		if at%holdGap == 0 {
			l.publish(&protocol.Pub{TopicID: other, Value: []byte("x")})
		}
		job := protocol.Pub{TopicID: l.id, Key: []byte("k"), Value: []byte("x")}
		switch (at - 300*time.Millisecond).Microseconds() { // publishes are steady by then
		case 1000: // a backlog
			for range 10 {
				l.publish(&job)
			}
		case 51_000, 51_000 + holdFlush.Microseconds(): // the second's round just misses the first's ACK
			l.publish(&job)
		case 101_000: // the second becomes due without a round
			l.publish(&job)
			job.Flags, job.DelayMs = protocol.PubFlagDelay, 2
			l.publish(&job)
		}
		l.pass(holdFlush / 2)
		for _, m := range l.msgs {
			times, unconfirmed = append(times, l.time.Elapsed-began), append(unconfirmed, ack(l, &m))
		}
		l.msgs = nil
		for len(unconfirmed) > 0 && (!j.awaitsConfirmation || l.answered(unconfirmed[0])) {
			unconfirmed = unconfirmed[1:]
			l.credit(protocol.CreditAdd, 1)
		}
	}
	return times, l.stats().Rounds - rounds
}

// A plain ACK never waits, so it shows how fast the jobs can run.
func TestHold_MakesNoJobLater(t *testing.T) {
	t.Parallel()
	for _, settings := range []string{
		`{}`, `{"ordered":true}`, `{"shared":true}`, `{"shared":true,"ordered":true}`,
		`{"shared":true,"max_in_flight":1}`,
	} {
		for _, j := range []holdJobs{{settings, 1, false}, {settings, 1, true}, {settings, 100, false}} {
			t.Run(fmt.Sprint(j), func(t *testing.T) {
				want, promptRounds := j.deliveryTimes(t, (*steadyLoad).ack)
				got, rounds := j.deliveryTimes(t, (*steadyLoad).ackRanges)
				if len(got) != 14 || len(want) != 14 || rounds > promptRounds {
					t.Fatalf("%d jobs in %d rounds; with ACK %d in %d", len(got), rounds, len(want), promptRounds)
				}
				for i := range got {
					if got[i] > want[i] {
						t.Errorf("job %d was delivered after %v, and with ACK after %v", i, got[i], want[i])
					}
				}
			})
		}
	}
}

func TestHold_GroupsShareOneRound(t *testing.T) {
	t.Parallel()
	const groups, gap = 20, 15 * time.Millisecond
	l := newSteadyLoad(t)
	members := []steppedBroker{*l.steppedBroker}
	for i := 1; i < groups; i++ {
		l.subscribe(fmt.Sprint("g", i))
		members = append(members, *l.steppedBroker)
	}
	run := func(n int) uint64 {
		before := l.stats().Rounds
		for range n {
			l.pass(gap - groups*holdFlush)
			l.publish(&protocol.Pub{TopicID: l.id, Value: []byte("x")})
			for i := range members { // each ACK has a turn of its own
				m := &members[i]
				m.runUntil(holdFlush, func() bool { return false })
				m.request(protocol.OpAckRanges, ackRangesOf(&m.msgs[len(m.msgs)-1]))
			}
		}
		return l.stats().Rounds - before
	}
	l.c, l.sub = enginetest.NewClient(), protocol.SubResult{} // the last member reads its own connection
	run(30)
	if rounds := run(50); rounds != 50 {
		t.Errorf("50 messages for %d groups took %d rounds", groups, rounds)
	}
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
		l.confirmedWithin(holdFlush, l.ackRanges(l.next(holdGap)))
	}
}

// manualClock is a clock for an engine with goroutines, which only the test advances.
type manualClock struct{ ns atomic.Int64 }

func (c *manualClock) Now() time.Duration { return time.Duration(c.ns.Load()) }
func (c *manualClock) WallMs() uint64     { return uint64(1_800_000_000_000 + c.Now().Milliseconds()) }

// Inline turns begin the holds, and the delivery loop's goroutine must end the last one.
func TestHold_WorksWithInlineTurns(t *testing.T) {
	t.Parallel()
	o, executed, _ := inlineOptions(t.TempDir())
	clock := new(manualClock)
	o.Clock, o.Shards = clock, 1
	e := enginetest.MustOpen(t, o)
	defer enginetest.MustClose(t, e)
	p := enginetest.NewPeer(t, e)
	topic := p.Declare("t", 1).TopicID
	r := enginetest.NewPeer(t, e).Subscribe("g", topic)
	var req uint64
	for seq := uint64(1); seq <= 60 || executed.Load() == 0; seq++ {
		clock.ns.Add(int64(500 * time.Microsecond))
		p.PublishOne(topic, 1, seq)
		m := r.Next()
		req = r.Post(ackRangesOf(&m))
	}
	if e.ShardStats(0).HeldRounds == 0 {
		t.Error("no ACK was held")
	}
	await.True(t, "the last ACK is confirmed", func() bool {
		clock.ns.Add(int64(holdLimit))
		r.Client.Mu.Lock()
		defer r.Client.Mu.Unlock()
		return r.Client.Answers[req] != nil
	})
	if _, err := r.Client.Answer(t, req); err != nil {
		t.Error(err)
	}
}

func TestHold_ShutdownCommitsTheRound(t *testing.T) {
	t.Parallel()
	l := newSteadyLoad(t)
	_, spare := l.hold(1)
	enginetest.MustClose(t, l.e)
	l.steppedBroker = openStepped(t, l.dir, l.time, l.disk)
	l.subscribe("g")
	l.runUntil(time.Minute, func() bool { return len(l.msgs) > 0 })
	l.pass(time.Second)
	if len(l.msgs) != 1 || l.msgs[0].Sequence != spare.Sequence {
		t.Errorf("redelivered %+v, want only sequence %d", l.msgs, spare.Sequence)
	}
}
