package engine

import (
	"hash/crc64"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/shard"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/kafkatxn"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

// txnBroker is a broker with two shards and a topic "t" that has a partition in each.
type txnBroker struct {
	t     *testing.T
	o     Options
	e     *Engine
	topic uint16
}

func newTxnBroker(t *testing.T, tune func(*Options)) *txnBroker {
	t.Parallel()
	b := &txnBroker{t: t, o: testOptions(t.TempDir())}
	b.o.Shards = 2
	if tune != nil {
		tune(&b.o)
	}
	b.e = mustOpen(t, b.o)
	t.Cleanup(func() { mustClose(t, b.e) })
	b.topic = newPeer(t, b.e).declare("t", 2).TopicID
	await.True(t, "the feature level is set", func() bool { return b.e.View().Writable })
	return b
}

// restart calls meanwhile while the broker is down.
func (b *txnBroker) restart(meanwhile func()) {
	mustClose(b.t, b.e)
	if meanwhile != nil {
		meanwhile()
	}
	b.e = mustOpen(b.t, b.o)
}

func (b *txnBroker) configure(settings string) {
	p := newPeer(b.t, b.e)
	if _, err := p.c.answer(b.t, p.post(settingsFrame("t", settings))); err != nil {
		b.t.Fatal(err)
	}
}

// ask repeats a request to the coordinator until it is not busy.
func (b *txnBroker) ask(f func(m *kafkatxn.Machine, done func(kafkatxn.Code))) (code kafkatxn.Code) {
	b.t.Helper()
	await.True(b.t, "the coordinator responds", func() bool {
		result := make(chan kafkatxn.Code, 1)
		err := b.e.KafkaTransactions(func(m *kafkatxn.Machine) { f(m, func(c kafkatxn.Code) { result <- c }) })
		if err != nil {
			b.t.Fatal(err)
		}
		code = <-result
		return code != kafkatxn.Busy
	})
	return code
}

type readChan chan *Read

func (c readChan) ReadDone(r *Read) { c <- r }

// visible returns the values that a committed read finds in a partition, and its stable end.
func (b *txnBroker) visible(partition uint16) (values string, stable uint64) {
	b.t.Helper()
	topic, _ := b.e.coord.Registry().Topic(b.topic)
	var list []string
	for next := uint64(1); ; {
		in, done := b.e.NewIngress(), make(readChan, 1)
		in.Read(&Read{Topic: topic, Partition: partition, From: next, MaxBytes: 1 << 20, Sink: done})
		flush(in)
		r := <-done
		if r.Code != 0 {
			b.t.Fatalf("reading partition %d: %v", partition, r.Code)
		}
		var s batch.Scanner
		for s.Reset(r.Records); s.Next(); {
			list = append(list, string(s.Value))
		}
		r.Release()
		if next = r.Result.Next; next > r.Result.Last {
			return strings.Join(list, " "), r.Result.Last
		}
	}
}

func (b *txnBroker) wantVisible(partition uint16, want string, wantStable uint64) {
	b.t.Helper()
	if got, stable := b.visible(partition); got != want || stable != wantStable {
		b.t.Fatalf("partition %d has %q up to %d, want %q up to %d", partition, got, stable, want, wantStable)
	}
}

func (b *txnBroker) awaitRanges(want int) {
	b.t.Helper()
	await.True(b.t, "the number of ranges is as expected", func() bool { return b.e.KafkaTxStats().Ranges == want })
}

// txnProducer is a transactional producer.
type txnProducer struct {
	b         *txnBroker
	caller    kafkatxn.Caller
	sequences [2]uint32
}

func (b *txnBroker) producer(id string, timeout time.Duration) *txnProducer {
	b.t.Helper()
	p := &txnProducer{b: b, caller: kafkatxn.Caller{ID: id, Producer: kafkatxn.NoProducer}}
	producerID := int64(crc64.Checksum([]byte(id), crc64.MakeTable(crc64.ECMA)) >> 1)
	p.must(b.ask(func(m *kafkatxn.Machine, done func(kafkatxn.Code)) {
		m.Init(p.caller, timeout, producerID, func(got kafkatxn.Producer, code kafkatxn.Code) {
			p.caller.Producer = got
			done(code)
		})
	}))
	return p
}

func (p *txnProducer) must(code kafkatxn.Code) {
	p.b.t.Helper()
	if code != kafkatxn.OK {
		p.b.t.Fatalf("producer %s: error %d", p.caller.ID, code)
	}
}

func (p *txnProducer) add(partition uint16) kafkatxn.Code {
	return p.b.ask(func(m *kafkatxn.Machine, done func(kafkatxn.Code)) {
		m.AddPartitions(p.caller, []kafkatxn.Partition{{Topic: p.b.topic, Partition: partition}}, done)
	})
}

func (p *txnProducer) end(commit bool) kafkatxn.Code {
	return p.b.ask(func(m *kafkatxn.Machine, done func(kafkatxn.Code)) { m.End(p.caller, commit, nil, done) })
}

type appendChan chan *Append

func (c appendChan) Appended(a *Append) { c <- a }

func (p *txnProducer) appendValue(partition uint16, value string, transactional bool) protocol.ErrorCode {
	var builder batch.Builder
	builder.Add(&batch.Message{Key: []byte("k"), Value: []byte(value)})
	topic, _ := p.b.e.coord.Registry().Topic(p.b.topic)
	in, done, id := p.b.e.NewIngress(), make(appendChan, 1), p.caller.Producer
	in.Append(&Append{
		Topic: topic, Partition: partition, Batch: builder.Finish(nil, batch.None), Sink: done,
		Transactional: transactional, Producer: EpochProducer{
			ID: uint64(id.ID) | KafkaProducerBit, Epoch: uint16(id.Epoch), Sequence: p.sequences[partition],
		},
	})
	flush(in)
	a := <-done
	if a.Code == 0 {
		p.sequences[partition]++
	}
	return a.Code
}

// send adds a partition to the transaction and appends a message.
func (p *txnProducer) send(partition uint16, value string) {
	p.b.t.Helper()
	p.must(p.add(partition))
	if code := p.appendValue(partition, value, true); code != 0 {
		p.b.t.Fatalf("appending %q: %v", value, code)
	}
}

func TestKafkaTxn_ReadsStopAtOpenTransactionsAndLeaveOutAbortedOnes(t *testing.T) {
	b := newTxnBroker(t, nil)
	p, q := b.producer("p", time.Hour), b.producer("q", time.Hour)
	for partition := range uint16(2) {
		publishTo(t, b.e, b.topic, partition, 1)
		p.send(partition, "p1")
		q.send(partition, "q1")
		publishTo(t, b.e, b.topic, partition, 4)
		b.wantVisible(partition, "value", 1)
	}
	p.must(p.end(false))
	p.send(0, "p2")
	b.wantVisible(0, "value", 2)
	q.must(q.end(true))
	b.wantVisible(0, "value q1 value", 4)
	b.wantVisible(1, "value q1 value", 4)

	b.restart(func() { setTrueTime(t, &b.o, 20*time.Minute) })
	b.wantVisible(0, "value q1 value", 4)
	if age := b.e.KafkaTxStats().OldestOpen; age < 20*time.Minute {
		t.Errorf("the open transaction is %v old, want at least 20 minutes", age)
	}
	if code := p.appendValue(0, "p3", true); code != 0 {
		t.Fatalf("the open transaction does not continue after a restart: %v", code)
	}
	p.must(p.end(true))
	b.wantVisible(0, "value q1 value p2 p3", 6)
	if s := b.e.KafkaTxStats(); s.Ranges != 1 || s.OldestOpen != 0 || s.IDs != 2 || s.Committed != 1 {
		t.Errorf("got %+v, want one aborted range in each shard, nothing open, two ids and one commit", s)
	}
}

func TestKafkaTxn_AWaitingGroupIsWokenAndSkipsAbortedMessages(t *testing.T) {
	b := newTxnBroker(t, nil)
	r, p := newPeer(t, b.e).subscribe("g", b.topic), b.producer("p", time.Hour)
	p.send(0, "aborted")
	p.must(p.end(false))
	p.send(0, "committed")
	p.must(p.end(true))
	if m := r.next(); string(m.Value) != "committed" || m.Sequence != 2 {
		t.Fatalf("got %q at %d", m.Value, m.Sequence)
	}
	await.True(t, "the aborted message counts as skipped", func() bool {
		s, err := b.e.Stats(t.Context(), coord.Everything)
		return err == nil && s.Coord.Groups[0].Skipped == 1
	})
}

func TestKafkaTxn_FindAndTraceKnowOfTransactions(t *testing.T) {
	b := newTxnBroker(t, nil)
	p, peer := b.producer("p", time.Hour), newPeer(t, b.e)
	p.send(0, "first, aborted")
	p.must(p.end(false))
	p.send(0, "second, committed")
	p.must(p.end(true))
	p.send(0, "third, open")

	query := protocol.Query{TopicID: uint32(b.topic), From: 1, Term: []byte("k")}
	var result protocol.QueryResult
	peer.decodeAnswer(peer.post(query.AppendFrame(nil)), &result)
	found := string(peer.c.pushed)
	has := func(value string) bool { return strings.Contains(found, value) }
	if result.To != 2 || has("first") || !has("second") || has("third") {
		t.Errorf("found %q up to %d, want only the second message", found, result.To)
	}
	trace := protocol.Trace{TopicID: uint32(b.topic), Sequence: 1, Cause: true}
	var traced protocol.TraceResult
	peer.decodeAnswer(peer.post(trace.AppendFrame(nil)), &traced)
	if traced.Cause != protocol.TraceAborted {
		t.Errorf("the first message is traced as %+v", traced)
	}
}

func TestKafkaTxn_CompactionKeepsTheCommittedValue(t *testing.T) {
	b := newTxnBroker(t, func(o *Options) { o.RetentionEvery = 20 * time.Millisecond })
	p := b.producer("p", time.Hour)
	for _, value := range []string{"old", "committed", "aborted"} {
		p.send(0, value)
		p.must(p.end(value != "aborted"))
	}
	p.send(0, "open")
	publishTo(t, b.e, b.topic, 0, 5)
	b.configure(`{"compact":true,"compact_max_lag_ms":1}`)
	b.awaitRanges(1) // the pass has trimmed the aborted range
	b.wantVisible(0, "committed", 3)
	p.must(p.end(false))
	b.restart(nil)
	b.wantVisible(0, "committed value", 5)
}

func TestKafkaTxn_GatesAdmitOnlyTheOpenTransaction(t *testing.T) {
	b := newTxnBroker(t, nil)
	old := b.producer("p", time.Hour)
	want := func(what string, got, want protocol.ErrorCode) {
		t.Helper()
		if got != want {
			t.Errorf("%s: got %v, want %v", what, got, want)
		}
	}
	want("before the transaction", old.appendValue(0, "x", true), protocol.CodeTxUnknown)
	old.send(0, "aborted")
	want("in another partition", old.appendValue(1, "x", true), protocol.CodeTxUnknown)
	want("beside the transaction", old.appendValue(0, "x", false), protocol.CodeTxUnknown)
	p := b.producer("p", time.Hour)
	want("after the abort", old.appendValue(0, "x", true), protocol.CodeTxUnknown)
	p.send(0, "new")
	want("in the successor's transaction", old.appendValue(0, "x", true), protocol.CodeProducerEpochStale)
	p.must(p.end(true))
	want("after the commit", p.appendValue(0, "x", true), protocol.CodeTxUnknown)
	b.wantVisible(0, "new", 2)
}

func TestKafkaTxn_ATransactionTimesOutAfterARestartWithoutAnyRequest(t *testing.T) {
	b := newTxnBroker(t, nil)
	p := b.producer("p", time.Second)
	p.must(p.add(0))
	publishTo(t, b.e, b.topic, 0, 1)
	b.restart(nil)
	await.True(t, "the stable end moves", func() bool { _, stable := b.visible(0); return stable == 1 })
	b.awaitRanges(1)
	if code := p.end(true); code != kafkatxn.Fenced {
		t.Errorf("a commit after the timeout: error %d", code)
	}
}

func TestKafkaTxn_APurgeStopsAtTheStableEndAndFreesAbortedRanges(t *testing.T) {
	b := newTxnBroker(t, nil)
	p := b.producer("p", time.Hour)
	p.send(0, "aborted")
	p.must(p.end(false))
	p.send(0, "open")
	publishTo(t, b.e, b.topic, 0, 3)
	b.awaitRanges(2)
	if n := mustPurge(t, newPeer(t, b.e), "t"); n != 1 {
		t.Errorf("purged %d messages, want 1", n)
	}
	b.awaitRanges(1)
	p.must(p.end(true))
	b.restart(nil)
	b.wantVisible(0, "open value", 3)
}

func TestKafkaTxn_RetentionStopsAtTheStableEnd(t *testing.T) {
	b := newTxnBroker(t, func(o *Options) { o.SegmentMaxBytes, o.RetentionEvery = 64<<10, 20*time.Millisecond })
	b.configure(`{"retention_bytes":1,"retention_unread":"delete"}`)
	large, p, q := strings.Repeat("x", 50<<10), b.producer("p", time.Hour), b.producer("q", time.Hour)
	p.send(0, "open")
	for range 8 {
		q.send(0, large)
		q.send(1, large)
		q.must(q.end(true))
	}
	first := func(partition int) uint64 {
		for _, s := range b.e.shards {
			shard.Hooks(s).RequestSweep()
		}
		time.Sleep(b.o.RetentionEvery)
		s, err := b.e.Stats(t.Context(), coord.Everything)
		if err != nil {
			t.Fatal(err)
		}
		i := slices.IndexFunc(s.Coord.Topics, func(t coord.TopicStats) bool { return t.ID == b.topic })
		return s.Coord.Topics[i].Parts[partition].FirstSeq
	}
	await.True(t, "the other partition is trimmed", func() bool { return first(1) > 5 })
	if got := first(0); got != 1 {
		t.Fatalf("the partition with the open transaction begins at %d", got)
	}
	p.must(p.end(true))
	await.True(t, "it is trimmed after the commit", func() bool { return first(0) > 5 })
}

func TestKafkaTxn_ADeletedTopicLeavesNoRanges(t *testing.T) {
	b := newTxnBroker(t, nil)
	p, q := b.producer("p", time.Hour), b.producer("q", time.Hour)
	for partition := range uint16(2) {
		p.send(partition, "aborted")
		p.must(p.end(false))
	}
	p.send(0, "open")
	q.send(1, "open")
	newPeer(t, b.e).remove("t")
	if code := p.add(1); code != kafkatxn.UnknownTopic {
		t.Errorf("adding a deleted partition: error %d", code)
	}
	p.must(p.end(false))
	q.must(q.end(true))
	b.awaitRanges(0)
}

func TestKafkaTxn_AnAbortDuringAQuarantineHoldsAfterTheRepair(t *testing.T) {
	b := newTxnBroker(t, nil)
	p := b.producer("p", time.Hour)
	p.send(1, "aborted") // topic 1 has this partition in shard 0
	p.send(0, "aborted")
	dir, saved := filepath.Join(b.o.DataDir, "topics", "1", "1"), t.TempDir()
	b.restart(func() {
		copyTree(t, dir, saved)
		segments, _ := filepath.Glob(filepath.Join(dir, "*.mqs"))
		if err := os.Truncate(segments[0], 10); err != nil {
			t.Fatal(err)
		}
	})
	publishRefused(t, b.e, b.topic, 1)
	p.must(p.end(false))
	if code := p.add(1); code != kafkatxn.Unavailable {
		t.Errorf("adding the quarantined partition: error %d", code)
	}
	p.send(0, "meanwhile")
	p.must(p.end(true))
	b.wantVisible(0, "meanwhile", 2)

	b.restart(func() {
		removeAll(t, dir)
		copyTree(t, saved, dir)
	})
	await.True(t, "the partition can be added", func() bool { return p.add(1) == kafkatxn.OK })
	p.send(1, "later")
	p.must(p.end(true))
	b.wantVisible(1, "later", 2)
}
