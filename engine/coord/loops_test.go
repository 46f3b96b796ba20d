package coord

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/delivery"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// twoLoops is a coordinator with two delivery loops and a topic with one partition in each. Ledger records and dead letters commit as soon
// as they are proposed.
type twoLoops struct {
	*bench
	*stubLog
	last map[journalStream]wal.Sequence
	cl   *stubClient
}

type journalStream struct {
	journal int
	stream  wal.StreamID
}

// newTwoLoops subscribes w.cl, but leaves its notices unconfirmed.
func newTwoLoops(t *testing.T, flags, credit uint16) *twoLoops {
	w := &twoLoops{bench: newBench(t), last: map[journalStream]wal.Sequence{}}
	w.stubLog, w.seq = w.log, 0
	w.c = New(w.c.opts, w, w.store, func(_, partition uint16) int { return int(partition % 2) }, 2)
	if err := w.c.Recovered(); err != nil {
		t.Fatal(err)
	}
	w.cl = w.client()
	w.do(w.cl, declare("t", 2, 0))
	m := protocol.Sub{Group: []byte("g"), TopicID: 1, Partition: protocol.AnyPartition, Flags: flags, CreditCount: credit}
	w.want("SUB", w.do(w.cl, m.AppendFrame(nil)), "OK SUB")
	return w
}

func (w *twoLoops) append(journal int, stream wal.StreamID, rec wal.Record) {
	key := journalStream{journal, stream}
	w.last[key]++
	w.round++
	rec.Sequence = w.last[key]
	w.c.CommitRound(journal, wal.NewTestRound(w.pool, w.epoch, w.round, wal.TestRun{Stream: stream, Records: []wal.Record{rec}}))
}

func (w *twoLoops) ProposeLedger(journal int, proposal uint64, value []byte) error {
	w.append(journal, wal.StreamID{Kind: wal.Ledger}, wal.Record{ProducerSeq: proposal, Value: value})
	return nil
}

func (w *twoLoops) ProposeRecord(topic, _ uint16, _ uint64, rec *wal.Record) error {
	w.append(0, wal.StreamID{Kind: wal.Messages, Topic: topic}, *rec)
	return nil
}

// queueMessages commits a message to each of the partitions, and queue submits frames in one batch. Neither takes a turn.
func (w *twoLoops) queueMessages(partitions ...uint16) {
	for _, p := range partitions {
		w.append(int(p), wal.StreamID{Kind: wal.Messages, Topic: 1, Partition: p}, wal.Record{Value: []byte("value")})
	}
}

func (w *twoLoops) queue(frames ...[]byte) (last uint64) {
	b := port.GetBatch()
	for _, f := range frames {
		w.cl.next++
		b.Add(w.cl, w.cl.next, protocol.Op(f[protocol.HeaderSize-1]), f[protocol.HeaderSize:])
	}
	w.c.Submit(b)
	return w.cl.next
}

// loopsOnly runs the loops, but not the coordinator, until they have nothing queued.
func (w *twoLoops) loopsOnly() {
	for !w.c.inboxes[1:].all(delivery.Inbox.Empty) {
		for _, l := range w.c.loops.Loops() {
			l.Step()
		}
	}
}

func (w *twoLoops) stream(partitions ...uint16) []protocol.Msg {
	w.confirm(w.cl)
	w.queueMessages(partitions...)
	w.loopsOnly()
	return w.cl.msgs
}

var (
	oneCredit = (&protocol.Credit{SubscriptionID: 1, MembershipEpoch: 1, Mode: protocol.CreditAdd, Count: 1, Bytes: 5}).AppendFrame(nil)
	longPull  = (&protocol.Pull{SubscriptionID: 1, MemberID: firstMember, MembershipEpoch: 1, AssignmentEpoch: 1, WaitMs: 4000, MinBytes: 1000}).AppendFrame(nil)
)

func TestLoops_TheMessagePathDoesNotWakeTheCoordinator(t *testing.T) {
	w := newTwoLoops(t, protocol.SubFlagStream, 0)
	w.confirm(w.cl)
	w.c.mailbox.queue.Sleep()
	ms, first := w.stream(0, 0, 0, 1, 1, 1), w.cl.next+1
	if len(ms) != 6 || ms[0].DeliveryID == ms[3].DeliveryID {
		t.Fatalf("delivered %+v", ms)
	}
	for i := 0; i < 6; i += 3 {
		m := &ms[i+2]
		ranges := protocol.AckRanges{SubscriptionID: 1, TopicID: 1, Partition: m.Partition, OwnershipEpoch: m.OwnershipEpoch,
			Runs: []protocol.AckRun{{Sequence: m.Sequence, Count: 1, DeliveryID: m.DeliveryID}}}
		fetch := protocol.Fetch{TopicID: 1, Partition: m.Partition, Start: protocol.FetchFromSequence, Position: 1}
		w.queue(acked(&ms[i]), nacked(protocol.NackRetryLater)(&ms[i+1]), ranges.AppendFrame(nil), oneCredit, fetch.AppendFrame(nil))
		w.loopsOnly()
		for ; first <= w.cl.next; first++ {
			w.want("request", w.cl.answers[first], "OK")
		}
	}
	if !w.c.mailbox.queue.Asleep() {
		t.Error("the coordinator was woken")
	}
	if n := strings.Count(strings.Join(w.cl.order, " "), "RECORDS"); n != 2 {
		t.Errorf("%d fetches found their records", n)
	}
	w.queue(heartbeat(1, firstMember, 1, 1, protocol.MemberActive), declare("t", 0, protocol.DeclareFlagLookup))
	detoured := w.c.mailbox.HoldsBarrier()
	w.c.runCoordinatorTurn()
	if detoured || w.c.Queued() {
		t.Error("a heartbeat or a lookup disturbed the loops")
	}
}

func TestLoops_ShareCreditInRotation(t *testing.T) {
	w := newTwoLoops(t, protocol.SubFlagStream, 1)
	w.stream(0, 0, 0, 0, 1, 1, 1, 1)
	for range 5 {
		w.queue(oneCredit)
		w.loopsOnly()
	}
	var got [2]int
	for _, m := range w.cl.msgs {
		got[m.Partition]++
	}
	if got[0]+got[1] != 6 || min(got[0], got[1]) < 2 {
		t.Errorf("6 credits bought %v messages by partition", got)
	}
}

func TestLoops_APullEndsAfterTheMessagesOfAllLoops(t *testing.T) {
	for name, end := range map[string]func(*twoLoops){
		"interrupted":             func(w *twoLoops) { w.c.Interrupt(w.cl) },
		"interrupted on a detour": func(w *twoLoops) { w.c.Freeze(""); w.c.Interrupt(w.cl) },
		"expired":                 func(w *twoLoops) { w.c.runTurn(); w.now += 4 * time.Second },
	} {
		w := newTwoLoops(t, 0, 0)
		w.stream(0, 1)
		w.cl.order = nil
		w.queue(longPull)
		end(w)
		w.c.runTurn()
		w.want(name, strings.Join(w.cl.order, ", "), "MSG, MSG, OK PULL")
	}
}

func TestLoops_KeepAConnectionsOrderWithTheCoordinator(t *testing.T) {
	for name, ahead := range map[string]func(*twoLoops){"the loops run first": (*twoLoops).loopsOnly, "the coordinator runs first": func(w *twoLoops) { w.c.runCoordinatorTurn() }} {
		w := newTwoLoops(t, protocol.SubFlagStream, 0)
		ms := w.stream(0, 1)
		before := w.queue(acked(&ms[1]))
		w.queue(heartbeat(1, firstMember, 1, 1, protocol.MemberLeave))
		after := w.queue(acked(&ms[0]))
		ahead(w)
		w.advance(0)
		w.want(name+": the ACK before LEAVE", w.cl.answers[before], "OK ACK")
		w.want(name+": the ACK after LEAVE", w.cl.answers[after], "ERR 0x0026")
		if w.c.mailbox.HoldsBarrier() {
			t.Errorf("%s: the detour did not end", name)
		}
	}
}

// After Depose a round may be another leader's, whose proposal numbers mean other records.
func TestLoops_ARoundAfterDeposeConfirmsNothing(t *testing.T) {
	w := newTwoLoops(t, protocol.SubFlagStream, 0)
	req := w.queue(acked(&w.stream(1)[0]))
	w.c.Depose("another node leads")
	w.loopsOnly()
	w.c.runTurn()
	w.want("ACK", w.cl.answers[req], "ERR 0x6002")
}

func TestLoops_ADeadLetterCrossesJournals(t *testing.T) {
	w := newTwoLoops(t, protocol.SubFlagStream, 0)
	ms := w.stream(1, 1)
	w.want("the NACK that creates the topic", w.do(w.cl, nacked(protocol.NackReject)(&ms[0])), "OK NACK")
	req := w.queue(nacked(protocol.NackReject)(&ms[1]))
	w.loopsOnly()
	w.want("the next NACK", w.cl.answers[req], "OK NACK")
	if s := w.c.statsBuilder.build(Everything); s.Groups[0].DLQ != 2 || s.Topics[1].Parts[0].LastSeq != 2 {
		t.Errorf("stats: %+v", s)
	}
}

func TestLoops_RefuseRequestsBeyondTheirBound(t *testing.T) {
	w := newTwoLoops(t, 0, 0)
	w.queue(slices.Repeat([][]byte{oneCredit}, port.MaxQueuedRequests)...)
	w.want("one too many", w.cl.answers[w.queue(oneCredit)], "ERR 0x4001")
	w.loopsOnly()
	w.want("afterwards", w.do(w.cl, oneCredit), "OK CREDIT")
}
