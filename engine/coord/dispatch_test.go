package coord

import (
	"testing"

	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// declareKinds has a request for each type of result that DECLARE returns. They need topic t and its group g.
var declareKinds = []struct {
	want  string
	frame []byte
}{
	{"OK DECLARE", declare("t", 0, protocol.DeclareFlagLookup)},
	{"OK *protocol.FinalizeResult", declare("", 0, protocol.DeclareFlagFinalize)},
	{"OK *protocol.IncarnationResult", declare("t", 0, protocol.DeclareFlagIncarnation)},
	{"OK *protocol.LocateResult", declare("t", 0, protocol.DeclareFlagLocate)},
	{"OK *protocol.DescribeResult", declare("t", 0, protocol.DeclareFlagLookup|protocol.DeclareFlagDescribe)},
	{"OK *protocol.GrowResult", declare("t", 2, protocol.DeclareFlagGrow)},
	{"OK *protocol.PurgeResult", declare("t", 0, protocol.DeclareFlagPurge)},
	{"OK *protocol.BoundedPurgeResult", (&protocol.Declare{
		Topic: []byte("t"), Flags: protocol.DeclareFlagPurge | protocol.DeclareFlagBounds,
		Bounds: []protocol.PurgeBound{{Before: 2}},
	}).AppendFrame(nil)},
	{"OK RESET", declareGroup("t", "g", "", protocol.DeclareFlagReset)},
}

func TestDeclare_ReturnsTheResultTypeOfItsFlags(t *testing.T) {
	for _, kind := range declareKinds {
		b, c := withTopic(t, 1)
		b.enableFeatures()
		b.deliver()
		b.publish(1, 3)
		b.want("group", b.do(c, declareGroup("t", "g", "", 0)), "OK DECLARE")
		b.want("result", b.do(c, kind.frame), kind.want)
	}
}

// deliver puts the real delivery in the stub's place.
func (b *bench) deliver() {
	b.c.pauser.control = b.c.loops
	b.c.pauser.pauseAndGetControl().FinishRecovery()
}

// publish commits n messages to partition 0 of a topic, as a shard would.
func (b *bench) publish(topic uint16, n int) {
	for range n {
		b.log.messages.add(topic, 0, wal.Record{Key: []byte("key"), Value: []byte("value")})
	}
	b.commit()
}

// quietClient ignores responses, so that the broker's own allocations show.
type quietClient struct{ stubClient }

func (*quietClient) Complete(uint64, []byte) {}

func TestRouter_AllocatesNothingPerRequest(t *testing.T) {
	if raceEnabled {
		t.Skip("the race detector makes sync.Pool drop items")
	}
	b, c := newBench(t), &quietClient{}
	ack := (&protocol.Ack{SubscriptionID: 1}).AppendFrame(nil)[protocol.HeaderSize:]
	router := b.c.NewRouter()
	perRun := testing.AllocsPerRun(200, func() {
		for range 64 {
			router.Add(c, 1, protocol.OpAck, ack)
		}
		router.Submit()
		b.c.runTurn()
	})
	// The pool may lose a batch to a garbage collection now and then.
	if perRun > 4 {
		t.Errorf("%.1f allocations per 64 requests", perRun)
	}
}

func TestCoordinator_StreamsAcknowledgesAndEndsWithTheTopic(t *testing.T) {
	b, c := withTopic(t, 1)
	b.deliver()
	b.publish(1, 2)
	b.want("SUB", b.do(c, (&protocol.Sub{Group: []byte("g"), TopicID: 1, Partition: protocol.AnyPartition, Flags: protocol.SubFlagStream}).AppendFrame(nil)), "OK SUB sub=1")
	b.confirm(c)
	if n := len(c.order); n < 4 || c.order[n-1] != "MSG" || c.order[n-2] != "MSG" || c.order[n-3] != "OK CONTROL_ACK" {
		t.Fatalf("sent %q", c.order)
	}
	ack := func(seq uint64) []byte {
		return (&protocol.Ack{SubscriptionID: 1, TopicID: 1, Sequence: seq, DeliveryID: uint64(b.epoch)<<40 | seq, OwnershipEpoch: 1}).AppendFrame(nil)
	}
	req := b.send(c, ack(1))
	if _, early := c.answers[req]; early {
		t.Fatal("an ACK was answered before it was committed")
	}
	b.commit()
	b.want("ACK", c.answers[req], "OK ACK")
	b.want("ACK again", b.do(c, ack(1)), "ERR 0x0023")
	g := b.c.statsBuilder.build(Everything).Groups[0]
	if g.Lag != 1 || g.InFlight != 1 || g.Acknowledged != 1 || g.Parts[0].AckFloor != 1 {
		t.Errorf("group %+v", g)
	}
	b.want("delete", b.do(c, declare("t", 0, protocol.DeclareFlagDelete)), "OK DECLARE id=1")
	b.want("ACK of a deleted topic's", b.do(c, ack(2)), "ERR 0x0008")
	b.want("create again", b.do(c, declare("t", 1, 0)), "OK DECLARE id=2")
	b.want("SUB", b.do(c, sub("g", 2)), "OK SUB sub=2")
	if g := b.c.statsBuilder.build(Everything).Groups; len(g) != 1 || g[0].Lag != 0 || g[0].TopicID != 2 {
		t.Errorf("groups %+v", g)
	}
}
