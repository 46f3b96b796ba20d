package engine_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/deadletter"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

// steppedBroker is a broker without goroutines on a simulated disk, whose power can be cut.
type steppedBroker struct {
	t             testing.TB
	dir           string // of the one file that is not on the simulated disk
	time          *enginetest.SimClock
	disk          *simdisk.Disk
	e             *engine.Engine
	in            *engine.Ingress
	c             *enginetest.Client
	sub           protocol.SubResult
	msgs          []protocol.Msg
	nextHeartbeat time.Duration
}

// simDevice is the simulated disk as one loop of the engine uses it.
type simDevice struct{ *simdisk.Queue }

func (d simDevice) Wait(time.Duration) (int, error) {
	if err := d.WaitOne(); err != nil {
		return 0, err
	}
	return 1, nil
}
func (d simDevice) Flush()            {}
func (d simDevice) Wake()             {}
func (d simDevice) Stats() ring.Stats { return ring.Stats{} }
func (d simDevice) Backend() string   { return "simulated" }
func (d simDevice) Reason() string    { return "" }
func (d simDevice) Close() error      { return nil }

// openStepped starts a stepped broker on a simulated disk.
func openStepped(t testing.TB, dir string, at *enginetest.SimClock, disk *simdisk.Disk) *steppedBroker {
	t.Helper()
	w := &steppedBroker{t: t, dir: dir, time: at, disk: disk, c: enginetest.NewClient()}
	o := enginetest.SmallOptions(dir)
	o.JournalFileBytes, o.JournalMaxFiles, o.MaxRoundBytes, o.Shards = 512<<10, 4, 64<<10, 2
	o.Clock, o.Stepped, o.Seed, o.Latency = at, true, 1, stat.NewLatency(0)
	o.OpenDevice = func() (engine.Device, error) { return simDevice{disk.NewQueue()}, nil }
	w.e = enginetest.MustOpen(t, o)
	w.in = w.e.NewIngress()
	w.runUntil(time.Second, func() bool { return w.e.View().Writable })
	return w
}

func newSimDisk(seed uint64, at *enginetest.SimClock) *simdisk.Disk {
	return simdisk.New(simdisk.Options{Seed: seed, Now: at.Now, Latency: func(op *ring.Op, rng *rand.Rand) time.Duration {
		return time.Duration(10+rng.IntN(100)) * time.Microsecond
	}})
}

// runUntil runs the broker until ok returns true or the time limit passes, and reports whether ok was true.
func (w *steppedBroker) runUntil(most time.Duration, ok func() bool) bool {
	w.t.Helper()
	end := w.time.Elapsed + most
	for steps := 0; !ok(); steps++ {
		if steps > 1_000_000 {
			w.t.Fatal("the broker never comes to rest")
		}
		if w.sub.MemberID != 0 && w.time.Elapsed >= w.nextHeartbeat {
			w.nextHeartbeat = w.time.Elapsed + time.Second
			w.request(protocol.OpHeartbeat, (&protocol.Heartbeat{SubscriptionID: w.sub.SubscriptionID, MemberID: w.sub.MemberID,
				MembershipEpoch: w.sub.MembershipEpoch, AssignmentEpoch: w.sub.AssignmentEpoch}).AppendFrame(nil))
		}
		progress, next := w.e.Step()
		w.drainPushed()
		if progress {
			continue
		}
		if w.sub.MemberID != 0 {
			next = min(next, w.nextHeartbeat)
		}
		if due, some := w.disk.NextDue(); some {
			next = min(next, due)
		}
		if next > end {
			w.time.Elapsed = end
			return ok()
		}
		w.time.Elapsed = max(w.time.Elapsed, next)
	}
	return true
}

// drainPushed takes what the broker sends by itself; notices are confirmed.
func (w *steppedBroker) drainPushed() {
	for {
		op, payload, n, err := protocol.ParseFrameV2(w.c.Pushed)
		if err != nil {
			w.t.Fatal(err)
		}
		if n == 0 {
			return
		}
		frame := append([]byte(nil), payload...)
		w.c.Pushed = w.c.Pushed[n:]
		switch op {
		case protocol.OpMsg:
			var m protocol.Msg
			if err := m.Decode(frame); err != nil {
				w.t.Fatal(err)
			}
			w.msgs = append(w.msgs, m)
		case protocol.OpMsgBatch:
			var b protocol.MsgBatch
			if err := b.Decode(frame); err != nil {
				w.t.Fatal(err)
			}
			for i := range uint64(b.Count) {
				w.msgs = append(w.msgs, protocol.Msg{
					SubscriptionID: b.SubscriptionID, TopicID: uint16(b.TopicID), Partition: b.Partition,
					Sequence: b.Sequence + i, DeliveryID: b.DeliveryID + i, OwnershipEpoch: b.OwnershipEpoch,
				})
			}
		case protocol.OpNotice:
			m, confirm := enginetest.Confirmation(w.t, frame)
			w.sub.AssignmentEpoch = max(w.sub.AssignmentEpoch, m.AssignmentEpoch)
			w.request(protocol.OpControlAck, confirm)
		default:
			w.t.Fatalf("%v was pushed", op)
		}
	}
}

func (w *steppedBroker) request(op protocol.Op, frame []byte) uint64 {
	req := w.c.NextRequest()
	w.in.Request(w.c, req, op, enginetest.PayloadOf(frame))
	enginetest.Flush(w.in)
	return req
}

func (w *steppedBroker) answered(req uint64) bool { return w.c.Answers[req] != nil }

// call sends a request and waits for its response.
func (w *steppedBroker) call(op protocol.Op, frame []byte) ([]byte, error) {
	w.t.Helper()
	req := w.request(op, frame)
	if !w.runUntil(30*time.Second, func() bool { return w.answered(req) }) {
		w.t.Fatalf("%v is never answered", op)
	}
	return w.c.Answer(w.t, req)
}

// topic creates a topic of one partition, or with partitions 0 looks one up, and returns its id.
func (w *steppedBroker) topic(name string, partitions uint16) uint16 {
	w.t.Helper()
	m := protocol.Declare{Topic: []byte(name), Partitions: partitions}
	if partitions == 0 {
		m.Flags = protocol.DeclareFlagLookup
	}
	var r protocol.DeclareResult
	b, err := w.call(protocol.OpDeclare, m.AppendFrame(nil))
	if err == nil {
		err = r.Decode(b)
	}
	if err != nil {
		w.t.Fatalf("DECLARE %s: %v", name, err)
	}
	return r.TopicID
}

// join becomes a member of a group, on a connection of its own.
func (w *steppedBroker) join(group string, topic uint16) {
	w.t.Helper()
	w.joinWith(protocol.Sub{Group: []byte(group), TopicID: topic, Flags: protocol.SubFlagStream})
}

func (w *steppedBroker) joinWith(sub protocol.Sub) {
	w.t.Helper()
	sub.Partition = protocol.AnyPartition
	w.c, w.msgs, w.sub = enginetest.NewClient(), nil, protocol.SubResult{}
	b, err := w.call(protocol.OpSub, sub.AppendFrame(nil))
	if err == nil {
		err = w.sub.Decode(b)
	}
	if err != nil {
		w.t.Fatalf("SUB: %v", err)
	}
}

func (w *steppedBroker) reject(m *protocol.Msg) uint64 {
	return w.request(protocol.OpNack, (&protocol.Nack{SubscriptionID: m.SubscriptionID, TopicID: m.TopicID, Partition: m.Partition,
		Sequence: m.Sequence, DeliveryID: m.DeliveryID, OwnershipEpoch: m.OwnershipEpoch, Reason: protocol.NackReject}).AppendFrame(nil))
}

func (w *steppedBroker) group(name string) (dropped, dlq, open uint64) {
	w.t.Helper()
	var found bool
	done := make(chan struct{})
	go func() { // Stats waits for the coordinator, which the test drives
		defer close(done)
		s, err := w.e.Stats(context.Background(), coord.Everything)
		if err != nil {
			w.t.Error(err)
			return
		}
		for _, g := range s.Coord.Groups {
			if g.Name == name {
				found, dropped, dlq, open = true, g.Dropped, g.DLQ, g.InFlight+g.Waiting
			}
		}
	}()
	for waiting := true; waiting; {
		select {
		case <-done:
			waiting = false
		default:
			w.e.Step()
		}
	}
	if !found {
		w.t.Fatalf("there is no group %s", name)
	}
	return dropped, dlq, open
}

const poisonMessage = "poison"

// deadLetterAndVerify rejects the topic's only message, unless an earlier start has finished it, and checks that it has
// exactly one dead letter.
func (w *steppedBroker) deadLetterAndVerify(what string) {
	w.t.Helper()
	topic := w.topic("orders", 0)
	w.join("g", topic)
	over := func() bool { dropped, dlq, open := w.group("g"); return dropped == 1 && dlq == 1 && open == 0 }
	for range 40 {
		w.runUntil(500*time.Millisecond, func() bool { return len(w.msgs) > 0 })
		for i := range w.msgs {
			if m := &w.msgs[i]; string(m.Value) != poisonMessage || m.Attempt != 1 {
				w.t.Fatalf("%s: got %q, attempt %d", what, m.Value, m.Attempt)
			}
			w.reject(&w.msgs[i])
		}
		w.msgs = nil
		if over() {
			break
		}
	}
	if !over() {
		dropped, dlq, open := w.group("g")
		w.t.Fatalf("%s: %d dropped, %d with a letter, %d open", what, dropped, dlq, open)
	}
	w.join(fmt.Sprint("look-", w.time.Elapsed), w.topic("$dlq.g", 0))
	w.runUntil(10*time.Second, func() bool { return len(w.msgs) > 0 })
	w.runUntil(time.Second, func() bool { return len(w.msgs) > 1 })
	if len(w.msgs) != 1 {
		w.t.Fatalf("%s: %d letters", what, len(w.msgs))
	}
	var e deadletter.Envelope
	if value, err := e.Decode(w.msgs[0].Value); err != nil || string(value) != poisonMessage || e.TopicID != topic || e.Sequence != 1 || e.Attempts != 1 {
		w.t.Fatalf("%s: the letter has %q: %+v, %v", what, value, e, err)
	}
}

// The power is cut before every disk completion between a message's rejection and its end, with any part of the
// unflushed data surviving, and again during the next recovery. There is always exactly one dead letter. The message,
// the ledger and the dead letter are in different journals.
func TestEngine_PowerCutsLeaveExactlyOneDeadLetter(t *testing.T) {
	t.Parallel()
	seeds := testsize.Pick(t, 1, uint64(5))
	for seed := range seeds {
		t.Run(fmt.Sprint("seed_", seed), func(t *testing.T) { powerCutsLeaveOneDeadLetter(t, seed+1) })
	}
}

func powerCutsLeaveOneDeadLetter(t *testing.T, seed uint64) {
	at, dir := &enginetest.SimClock{}, t.TempDir()
	disk := newSimDisk(seed, at)
	w := openStepped(t, dir, at, disk)
	topic := w.topic("orders", 1)
	w.in.Publish(w.c, w.c.NextRequest(), &protocol.Pub{TopicID: topic, Value: []byte(poisonMessage)})
	enginetest.Flush(w.in)
	w.join("g", topic)
	if !w.runUntil(10*time.Second, func() bool { return len(w.msgs) > 0 }) {
		t.Fatal("the message never came")
	}
	type cut struct {
		disk *simdisk.Disk
		now  time.Duration
		what string
	}
	var cuts []cut
	rng := rand.New(rand.NewPCG(seed, 4))
	steps := 0
	disk.OnStep(func(op *ring.Op) {
		steps++
		add := func(what string, d *simdisk.Disk) {
			cuts = append(cuts, cut{d, at.Elapsed, fmt.Sprintf("before completion %d (%v), %s", steps, op.Kind, what)})
		}
		add("nothing kept", disk.Crash(nil))
		add("killed", disk.Clone())
		for i := range 3 {
			add(fmt.Sprintf("part %d kept", i), disk.Crash(simdisk.RandomFates(rng)))
		}
	})
	nack := w.reject(&w.msgs[0])
	if !w.runUntil(10*time.Second, func() bool { return w.answered(nack) }) {
		t.Fatal("the NACK is never answered")
	}
	if _, err := w.c.Answer(t, nack); err != nil {
		t.Fatal(err)
	}
	w.runUntil(50*time.Millisecond, func() bool { return false })
	disk.OnStep(nil)
	if steps < 5 {
		t.Fatalf("%d completions between the rejection and the end", steps)
	}
	for i, c := range cuts {
		at.Elapsed = c.now // which is the time of all disks
		var again *simdisk.Disk
		if i%3 == 0 { // the next start is cut short as well
			n := 1 + rng.IntN(60)
			c.disk.OnStep(func(*ring.Op) {
				if n--; n == 0 {
					again = c.disk.Crash(simdisk.RandomFates(rng))
				}
			})
		}
		openStepped(t, dir, at, c.disk).deadLetterAndVerify(c.what)
		if again != nil {
			openStepped(t, dir, at, again).deadLetterAndVerify(c.what + ", and again")
		}
	}
}
