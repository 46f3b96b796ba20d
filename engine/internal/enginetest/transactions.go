package enginetest

import (
	"fmt"
	"hash/crc64"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/kafkatxn"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// TxnBroker is a broker with two shards and a topic "t" that has a partition in each.
type TxnBroker struct {
	T       *testing.T
	Options engine.Options
	Engine  *engine.Engine
	Topic   uint16
}

// Restart calls meanwhile while the broker is down.
func (b *TxnBroker) Restart(meanwhile func()) {
	MustClose(b.T, b.Engine)
	if meanwhile != nil {
		meanwhile()
	}
	b.Engine = MustOpen(b.T, b.Options)
}

func (b *TxnBroker) Configure(settings string) {
	p := NewPeer(b.T, b.Engine)
	if _, err := p.Client.Answer(b.T, p.Post(SettingsFrame("t", settings))); err != nil {
		b.T.Fatal(err)
	}
}

// ask repeats a request to the coordinator until it is not busy.
func (b *TxnBroker) ask(f func(m *kafkatxn.Machine, done func(kafkatxn.Code))) (code kafkatxn.Code) {
	b.T.Helper()
	await.True(b.T, "the coordinator responds", func() bool {
		result := make(chan kafkatxn.Code, 1)
		err := b.Engine.KafkaTransactions(func(m *kafkatxn.Machine) { f(m, func(c kafkatxn.Code) { result <- c }) })
		if err != nil {
			b.T.Fatal(err)
		}
		code = <-result
		return code != kafkatxn.Busy
	})
	return code
}

type readChan chan *engine.Read

func (c readChan) ReadDone(r *engine.Read) { c <- r }

// Visible returns the values that a committed read finds in a partition, and its stable end.
func (b *TxnBroker) Visible(partition uint16) (values string, stable uint64) {
	b.T.Helper()
	topic, _ := b.Engine.Control().Coordinator.Registry().Topic(b.Topic)
	var list []string
	for next := uint64(1); ; {
		in, done := b.Engine.NewIngress(), make(readChan, 1)
		in.Read(&engine.Read{Topic: topic, Partition: partition, From: next, MaxBytes: 1 << 20, Sink: done})
		Flush(in)
		r := <-done
		if r.Code != 0 {
			b.T.Fatalf("reading partition %d: %v", partition, r.Code)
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

func (b *TxnBroker) WantVisible(partition uint16, want string, wantStable uint64) {
	b.T.Helper()
	if got, stable := b.Visible(partition); got != want || stable != wantStable {
		b.T.Fatalf("partition %d has %q up to %d, want %q up to %d", partition, got, stable, want, wantStable)
	}
}

func (b *TxnBroker) AwaitRanges(want int) {
	b.T.Helper()
	await.True(b.T, "the number of ranges is as expected", func() bool { return b.Engine.KafkaTxStats().Ranges == want })
}

// txnProducer is a transactional producer.
type txnProducer struct {
	b         *TxnBroker
	Caller    kafkatxn.Caller
	sequences [2]uint32
}

func (b *TxnBroker) Producer(id string, timeout time.Duration) *txnProducer {
	b.T.Helper()
	p := &txnProducer{b: b, Caller: kafkatxn.Caller{ID: id, Producer: kafkatxn.NoProducer}}
	producerID := int64(crc64.Checksum([]byte(id), crc64.MakeTable(crc64.ECMA)) >> 1)
	p.Must(b.ask(func(m *kafkatxn.Machine, done func(kafkatxn.Code)) {
		m.Init(p.Caller, timeout, producerID, func(got kafkatxn.Producer, code kafkatxn.Code) {
			p.Caller.Producer = got
			done(code)
		})
	}))
	return p
}

func (p *txnProducer) Must(code kafkatxn.Code) {
	p.b.T.Helper()
	if code != kafkatxn.OK {
		p.b.T.Fatalf("producer %s: error %d", p.Caller.ID, code)
	}
}

func (p *txnProducer) Add(partition uint16) kafkatxn.Code {
	return p.b.ask(func(m *kafkatxn.Machine, done func(kafkatxn.Code)) {
		m.AddPartitions(p.Caller, []kafkatxn.Partition{{Topic: p.b.Topic, Partition: partition}}, done)
	})
}

func (p *txnProducer) End(commit bool) kafkatxn.Code {
	return p.b.ask(func(m *kafkatxn.Machine, done func(kafkatxn.Code)) { m.End(p.Caller, commit, nil, done) })
}

type appendChan chan *port.Append

func (c appendChan) Appended(a *port.Append) { c <- a }

func (p *txnProducer) AppendValue(partition uint16, value string, transactional bool) protocol.ErrorCode {
	var builder batch.Builder
	builder.Add(&batch.Message{Key: []byte("k"), Value: []byte(value)})
	topic, _ := p.b.Engine.Control().Coordinator.Registry().Topic(p.b.Topic)
	in, done, id := p.b.Engine.NewIngress(), make(appendChan, 1), p.Caller.Producer
	in.Append(&port.Append{
		Topic: topic, Partition: partition, Batch: builder.Finish(nil, batch.None), Sink: done,
		Transactional: transactional, Producer: port.EpochProducer{
			ID: uint64(id.ID) | engine.KafkaProducerBit, Epoch: uint16(id.Epoch), Sequence: p.sequences[partition],
		},
	})
	Flush(in)
	a := <-done
	if a.Code == 0 {
		p.sequences[partition]++
	}
	return a.Code
}

// Send adds a partition to the transaction and appends a message.
func (p *txnProducer) Send(partition uint16, value string) {
	p.b.T.Helper()
	p.Must(p.Add(partition))
	if code := p.AppendValue(partition, value, true); code != 0 {
		p.b.T.Fatalf("appending %q: %v", value, code)
	}
}

// Alternate commits and aborts n messages each in partition 0, within one long transaction that is aborted too. It
// returns the committed values.
func (b *TxnBroker) Alternate(n int, padding string) (committed []string) {
	long, p := b.Producer("long", time.Hour), b.Producer("p", time.Hour)
	for i := range n {
		long.Send(0, "aborted late")
		committed = append(committed, fmt.Sprint("committed", i, padding))
		p.Send(0, committed[i])
		p.Must(p.End(true))
		p.Send(0, "aborted")
		p.Must(p.End(false))
	}
	long.Must(long.End(false))
	return committed
}

func (b *TxnBroker) AwaitPages() {
	await.True(b.T, "the ranges are in pages", func() bool { return b.Engine.KafkaTxStats().Ranges <= 2 })
}

func (b *TxnBroker) WantValues(want []string) {
	b.T.Helper()
	if got, _ := b.Visible(0); got != strings.Join(want, " ") {
		b.T.Fatalf("got %.500q, want %d committed values", got, len(want))
	}
}

// CountUncommitted returns how many records a reader of aborted messages gets from partition 0, also as file ranges.
func (b *TxnBroker) CountUncommitted() (n int) {
	topic, _ := b.Engine.Control().Coordinator.Registry().Topic(b.Topic)
	for next := uint64(1); ; {
		in, done := b.Engine.NewIngress(), make(readChan, 1)
		in.Read(&engine.Read{Topic: topic, From: next, MaxBytes: 1 << 20, Uncommitted: true, AllowFile: true, Sink: done})
		Flush(in)
		r := <-done
		if r.Code != 0 {
			b.T.Fatal(r.Code)
		}
		if r.File != nil {
			n += int(r.File.Last + 1 - r.File.First)
		}
		for it := wal.Records(r.Records); it.Next(new(wal.Record)); {
			n++
		}
		r.Release()
		if next = r.Result.Next; next > r.Result.Last {
			return n
		}
	}
}

// CommitTransaction prepares and commits a transactional message in partition 0.
func (p *Peer) CommitTransaction(topic uint16, value string) {
	p.T.Helper()
	var b batch.Builder
	b.Add(&batch.Message{Value: []byte(value)})
	end := protocol.TxEnd{
		TopicID: uint32(topic), Incarnation: protocol.UnknownIncarnation, Decision: protocol.TxCommit, Group: []byte("p"),
	}
	p.DecodeAnswer(p.Post((&protocol.TxPrepare{
		TopicID: end.TopicID, Incarnation: end.Incarnation, Token: protocol.TxToken{1}, Group: end.Group,
		Schedule: protocol.TxSchedule{CheckAfterMs: 5000, CheckIntervalMs: 5000, MaxChecks: 1, TimeoutMs: 60000},
		Batch:    b.Finish(nil, batch.None),
	}).AppendFrame(nil)), &end.ID)
	p.WantResponse(p.Post(end.AppendFrame(nil)), nil)
}
