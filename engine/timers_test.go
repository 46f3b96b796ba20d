package engine

import (
	"errors"
	"os"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/delivery"
	"github.com/mortarmq/mortarmq/engine/shard"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

const monthMs = 30 * 86_400_000

func delayedPub(topic uint16, value string, delayMs uint32) protocol.Pub {
	return protocol.Pub{TopicID: topic, Value: []byte(value), Flags: protocol.PubFlagDelay, DelayMs: delayMs}
}

// timerStored returns how many delayed messages of a topic are in the timer store.
func timerStored(t *testing.T, e *Engine, topic string) uint64 {
	s, err := e.Stats(t.Context(), coord.Query{Topics: true, Topic: topic})
	if err != nil || len(s.Coord.Topics) == 0 {
		return 0
	}
	return s.Coord.Topics[0].TimerStored
}

func TestEngine_ALongDelayDoesNotHoldBackRetention(t *testing.T) {
	t.Parallel()
	const published = 30_000 // of 1 KiB
	o := testOptions(t.TempDir())
	o.RetentionEvery = 20 * time.Millisecond
	e := mustOpen(t, o)
	defer func() { mustClose(t, e) }()
	p := newPeer(t, e)
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	sweepUntil := func(what string, holds func() bool) {
		t.Helper()
		await.True(t, what, func() bool {
			shard.Hooks(e.shards[0]).RequestSweep()
			return holds()
		})
	}
	topic := p.declare("t", 1).TopicID
	must(p.c.answer(t, p.post(settingsFrame("t", `{"retention_bytes":2097152}`))))
	r := newPeer(t, e).subscribe("g", topic)
	req := p.send(delayedPub(topic, "in a month", monthMs))
	flush(p.in)
	must(p.result(req))
	for i := 0; i < published; i += 100 {
		must(p.publishN(topic, i, 100))
		var m protocol.Msg
		for range 100 {
			m = r.next()
		}
		ack := protocol.Ack{
			SubscriptionID: m.SubscriptionID, TopicID: topic, Sequence: m.Sequence, DeliveryID: m.DeliveryID, OwnershipEpoch: m.OwnershipEpoch,
			Flags: protocol.AckFlagCumulative,
		}
		must(r.c.answer(t, r.post(ack.AppendFrame(nil))))
	}
	sweepUntil("about 4 MiB are kept", func() bool { return stored(t, o) <= 4<<20 })
	s, err := e.Stats(t.Context(), coord.Everything)
	must(nil, err)
	if g := s.Coord.Groups[0]; g.Lag != published+1 || g.Parts[0].AckFloor != 0 || g.Delayed != 1 || g.Due != 0 || g.Dropped != 0 {
		t.Errorf("%+v", g)
	}
	if topics := s.Coord.Topics; len(topics) != 1 || topics[0].TimerStored != 1 {
		t.Errorf("%+v", topics)
	}
	if _, err := p.lookup(delivery.TimerTopic); !errors.Is(err, protocol.CodeInvalidTopic) {
		t.Errorf("a client looks up the timer store: %v", err)
	}

	var traced protocol.TraceResult
	p.decodeAnswer(p.post((&protocol.Trace{TopicID: uint32(topic), Sequence: 1}).AppendFrame(nil)), &traced)
	if len(traced.Groups) != 1 || traced.Groups[0].State != protocol.TraceDelayed {
		t.Errorf("%+v", traced)
	}

	// A group that is created now gets it too, and the dead letter has its contents.
	late := newPeer(t, e).subscribe("late", topic)
	mustClose(t, e)
	setTrueTime(t, &o, 31*24*time.Hour)
	e = mustOpen(t, o)
	r = newPeer(t, e).rejoin("g", topic, r.sub.MemberID)
	m := r.next()
	if string(m.Value) != "in a month" || m.Sequence != 1 || m.Attempt != 1 {
		t.Fatalf("got %q at %d, attempt %d", m.Value, m.Sequence, m.Attempt)
	}
	must(nil, r.reject(&m))
	p = newPeer(t, e)
	letters, err := p.lookup("$dlq.g")
	must(nil, err)
	p.subscribe("operator", letters.TopicID).wantDeadLetter(&protocol.Pub{TopicID: topic, Value: m.Value}, 1)
	late = newPeer(t, e).rejoin("late", topic, late.sub.MemberID)
	for m = late.next(); m.Sequence != 1; m = late.next() {
		must(nil, late.ack(&m))
	}
	must(nil, late.ack(&m))
	sweepUntil("the timer store is emptied", func() bool { return timerStored(t, e, "t") == 0 })
}

func TestEngine_DeletingATopicFreesItsDelayedMessages(t *testing.T) {
	t.Parallel()
	o := testOptions(t.TempDir())
	o.SegmentMaxBytes, o.RetentionEvery = 256<<10, 20*time.Millisecond
	e := mustOpen(t, o)
	defer mustClose(t, e)
	p := newPeer(t, e)
	topic := p.declare("t", 1).TopicID
	if _, err := p.c.answer(t, p.post(settingsFrame("t", `{"retention_bytes":1}`))); err != nil {
		t.Fatal(err)
	}
	for range 40 {
		req := p.send(delayedPub(topic, string(make([]byte, 50<<10)), monthMs))
		flush(p.in)
		if _, err := p.result(req); err != nil {
			t.Fatal(err)
		}
	}
	await.True(t, "the messages are copied", func() bool { return timerStored(t, e, "t") >= 30 })
	p.remove("t")
	await.True(t, "no segment is left", func() bool {
		shard.Hooks(e.shards[0]).RequestSweep()
		return stored(t, o) == 0
	})
}

func TestNode_AReplacedNodeDeliversFromTheTimerStore(t *testing.T) {
	t.Parallel()
	clock := clockAhead(0)
	c := newTrio(t, func(o *NodeOptions) {
		o.Engine.Clock, o.Engine.RetentionEvery, o.Engine.SegmentMaxBytes = clock, 20*time.Millisecond, 256<<10
	})
	for _, n := range c.nodes {
		for id := range c.nodes {
			n.Speaks(id, peerwire.MaxVersion)
		}
	}
	topic := c.declare("t", 1).TopicID
	delayed := numbered(topic, 1, 100)
	delayed.Flags, delayed.DelayMs = delayed.Flags|protocol.PubFlagDelay, monthMs
	c.commit(delayed)
	c.commitAll(topic, 2, 1000, 1000)
	c.eventually("the delayed message is copied", func() bool {
		n := c.nodes[c.leader()]
		_, err := newNodePeer(t, n).ask(protocol.OpDeclare, settingsFrame("t", `{"retention_bytes":1}`))
		time.Sleep(100 * time.Millisecond)
		return err == nil && timerStored(t, n.Engine(), "t") == 1
	})
	for _, n := range c.nodes {
		c.eventually("QUERY says that it leaves out the timer store", func() bool {
			var r protocol.QueryResult
			q := protocol.Query{TopicID: uint32(topic), Incarnation: protocol.UnknownIncarnation, Term: []byte("absent")}
			b, err := newNodePeer(t, n).ask(protocol.OpQuery, q.AppendFrame(nil))
			return err == nil && r.Decode(b) == nil && r.Flags&protocol.QueryFlagTimerStore != 0
		})
	}
	if _, err := c.pullerOf(c.nodes[c.leader()], "keeper", topic); err != nil { // it never reads, so the message stays when it is due
		t.Fatal(err)
	}
	for id := range c.dirs {
		c.stop(id)
	}
	clock = clockAhead(31 * 24 * time.Hour)
	for id := range c.dirs {
		c.start(id)
	}
	replaced, other := followers(c.leader())
	c.waitStanding(other, replica.Voter)
	c.stop(replaced)
	if err := os.RemoveAll(c.dirs[replaced]); err != nil {
		t.Fatal(err)
	}
	c.start(replaced)
	c.waitStanding(replaced, replica.Voter)
	c.takeOver(replaced)
	var p *puller
	c.eventually("the delayed message is delivered", func() bool {
		if p == nil {
			if joined, err := c.pullerOf(c.nodes[replaced], "g", topic); err == nil {
				p = joined
			}
			return false
		}
		got, _ := p.pull(100)
		for _, m := range got {
			if m.Sequence == 1 {
				return string(m.Value) == string(delayed.Value)
			}
		}
		return false
	})
}
