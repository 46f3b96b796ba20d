package engine_test

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/protocol"
)

// mixedLog is a partition of single records and of batches with every codec. Message n has mixedValue(n).
type mixedLog struct {
	topic uint16
	last  uint64
}

func mixedValue(seq uint64) []byte { return bytes.Repeat(fmt.Append(nil, seq, ";"), int(seq%40)) }

func (l *mixedLog) grow(p *enginetest.Peer, rng *rand.Rand, records int) {
	var reqs []uint64
	for range records {
		if rng.IntN(3) > 0 {
			l.last++
			reqs = append(reqs, p.Send(protocol.Pub{TopicID: l.topic, ProducerID: 1, ProducerSeq: l.last, Value: mixedValue(l.last)}))
			continue
		}
		var b batch.Builder
		m := protocol.PubBatch{TopicID: uint32(l.topic), ProducerID: 1, ProducerSeq: l.last + 1}
		for range 1 + rng.IntN(1<<rng.IntN(10)) {
			l.last++
			b.Add(&batch.Message{Value: mixedValue(l.last), TimeMs: int64(l.last)})
		}
		m.Batch = b.Finish(nil, []batch.Codec{batch.None, batch.Snappy, batch.Zstd}[rng.IntN(3)])
		reqs = append(reqs, p.Client.NextRequest())
		p.Ingress.PublishBatch(p.Client, reqs[len(reqs)-1], &m, nil)
		enginetest.Flush(p.Ingress)
	}
	enginetest.Flush(p.Ingress)
	for _, req := range reqs {
		if _, err := p.Client.Answer(p.T, req); err != nil {
			p.T.Fatal(err)
		}
	}
}

// openMixedLog returns a log whose first half is only on disk and whose second half is in memory.
func openMixedLog(t *testing.T) (*engine.Engine, *mixedLog) {
	o, rng := enginetest.SmallOptions(t.TempDir()), rand.New(rand.NewPCG(1, 1))
	o.SegmentMaxBytes = 64 << 10
	e := enginetest.MustOpen(t, o)
	l := &mixedLog{topic: enginetest.NewPeer(t, e).Declare("t", 1).TopicID}
	l.grow(enginetest.NewPeer(t, e), rng, 100)
	enginetest.MustClose(t, e)
	e = enginetest.MustOpen(t, o)
	t.Cleanup(func() { enginetest.MustClose(t, e) })
	l.grow(enginetest.NewPeer(t, e), rng, 100)
	return e, l
}

// scanMixed checks the messages in records and returns their range and their cost in credit.
func scanMixed(t *testing.T, records []byte) (first, next uint64, cost int) {
	t.Helper()
	var s batch.Scanner
	for s.Reset(records); s.Next(); next, cost = s.Sequence+1, cost+s.Size {
		if first == 0 {
			first, next = s.Sequence, s.Sequence
		}
		if s.Sequence != next || s.ProducerSeq != next || !bytes.Equal(s.Value, mixedValue(next)) || (s.Batched && s.TimeMs != int64(next)) {
			t.Fatalf("want message %d, got %+v", next, s.Stored)
		}
	}
	if s.Err() != nil {
		t.Fatal(s.Err())
	}
	return first, next, cost
}

func TestMixedLog_Version1GetsEveryMessage(t *testing.T) {
	t.Parallel()
	e, l := openMixedLog(t)
	r := enginetest.NewPeer(t, e).Subscribe("g", l.topic)
	for seq := uint64(1); seq <= l.last; seq++ {
		if m := r.Next(); m.Sequence != seq || m.ProducerSeq != seq || !bytes.Equal(m.Value, mixedValue(seq)) {
			t.Fatalf("want message %d, got %+v", seq, m)
		}
	}
}

func TestMixedLog_BatchDeliveryKeepsToTheCredit(t *testing.T) {
	t.Parallel()
	e, l := openMixedLog(t)
	for name, sub := range map[string]protocol.Sub{
		"large":     {CreditCount: 65535, CreditBytes: 64 << 20},
		"overdraft": {CreditCount: 256, CreditBytes: 1 << 20},
		"few":       {CreditCount: 50, CreditBytes: 1 << 20},
		"narrow":    {CreditCount: 256, CreditBytes: 4000},
		"plain":     {CreditCount: 1000, CreditBytes: 1 << 20, Flags: protocol.SubFlagPlain},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			sub.Group, sub.TopicID, sub.Partition = []byte(name), l.topic, protocol.AnyPartition
			sub.Flags |= protocol.SubFlagStream | protocol.SubFlagBatches
			r := &enginetest.Reader{Peer: enginetest.NewPeer(t, e)}
			r.DecodeAnswer(r.Post(sub.AppendFrame(nil)), &r.Sub)
			r.Heartbeats()
			var credit protocol.CreditResult
			for want := uint64(1); want <= l.last; {
				var m protocol.MsgBatch
				r.NextPush(&m)
				first, next, cost := scanMixed(t, m.Records)
				if first != want || m.Sequence != want || next != want+uint64(m.Count) || (sub.CreditCount < 256 && m.Count > uint32(sub.CreditCount)) {
					t.Fatalf("want %d, got a frame of %d from %d with records %d to %d", want, m.Count, m.Sequence, first, next-1)
				}
				want = next
				run := protocol.AckRun{Sequence: m.Sequence, Count: m.Count, DeliveryID: m.DeliveryID}
				ack := protocol.AckRanges{SubscriptionID: m.SubscriptionID, TopicID: m.TopicID, OwnershipEpoch: m.OwnershipEpoch, Runs: []protocol.AckRun{run, run}}
				var acked protocol.AckRangesResult
				r.DecodeAnswer(r.Post(ack.AppendFrame(nil)), &acked)
				if acked.Unknown != m.Count {
					t.Fatalf("acknowledging %d messages twice: %d were unknown", m.Count, acked.Unknown)
				}
				add := protocol.Credit{SubscriptionID: m.SubscriptionID, MembershipEpoch: r.Sub.MembershipEpoch, Mode: protocol.CreditAdd, Count: uint16(m.Count), Bytes: uint32(cost)}
				r.DecodeAnswer(r.Post(add.AppendFrame(nil)), &credit)
				if credit.GrantedCount != add.Count || credit.GrantedBytes != add.Bytes {
					t.Fatalf("returned %+v, but the broker had charged less: %+v", add, credit)
				}
			}
			if credit.OutstandingCount != 0 || credit.OutstandingBytes != 0 {
				t.Errorf("the broker charged more than the messages cost: %+v", credit)
			}
		})
	}
}

func TestMixedLog_FetchStartsAnywhere(t *testing.T) {
	t.Parallel()
	e, l := openMixedLog(t)
	r, rng := &enginetest.Reader{Peer: enginetest.NewPeer(t, e)}, rand.New(rand.NewPCG(2, 2))
	check := func(m protocol.Fetch, want uint64, meanwhile func()) {
		t.Helper()
		m.TopicID, m.WaitMs = uint32(l.topic), 5000
		var res protocol.FetchResult
		for res.Next == res.Start { // the wait may run out on a slow machine
			req := r.Post(m.AppendFrame(nil))
			meanwhile()
			r.DecodeAnswer(req, &res)
		}
		var records protocol.Records
		r.NextPush(&records)
		if first, next, _ := scanMixed(t, records.Records); res.Start != want || first > want || next <= want || res.Next != next || res.Oldest != 1 {
			t.Fatalf("%+v: records %d to %d, %+v", m, first, next-1, res)
		}
	}
	for range 300 {
		from := 1 + rng.Uint64N(l.last)
		check(protocol.Fetch{Position: from, MaxBytes: 1 << rng.IntN(22)}, from, func() {})
	}
	check(protocol.Fetch{Start: protocol.FetchFromTime, Position: 1, MaxBytes: 1}, 1, func() {})
	check(protocol.Fetch{Position: l.last + 1, MaxBytes: 1}, l.last+1, func() { l.grow(enginetest.NewPeer(t, e), rng, 1) })

	for _, m := range []protocol.Fetch{{Start: protocol.FetchFromEnd}, {Start: protocol.FetchFromTime, Position: 1 << 60}} {
		m.TopicID = uint32(l.topic)
		var res protocol.FetchResult
		r.DecodeAnswer(r.Post(m.AppendFrame(nil)), &res)
		if res.Start != l.last+1 || res.Next != res.Start || res.Last != l.last {
			t.Errorf("%+v after message %d: %+v", m, l.last, res)
		}
	}
	for m, want := range map[protocol.Fetch]protocol.ErrorCode{
		{TopicID: 1<<16 + uint32(l.topic)}:         protocol.CodeUnknownTopic,
		{TopicID: uint32(l.topic), Incarnation: 7}: protocol.CodeUnknownTopic,
		{TopicID: uint32(l.topic), Partition: 1}:   protocol.CodeUnknownPartition,
	} {
		if _, err := r.Client.Answer(t, r.Post(m.AppendFrame(nil))); !errors.Is(err, want) {
			t.Errorf("%+v: %v, want %v", m, err, want.Name())
		}
	}
}
