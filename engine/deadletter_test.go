package engine_test

import (
	"bytes"
	"testing"

	"github.com/mortarmq/mortarmq/engine/deadletter"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/protocol"
)

func TestEngine_RejectedMessagesAreDeadLetters(t *testing.T) {
	t.Parallel()
	o := enginetest.SmallOptions(t.TempDir())
	o.JournalFileBytes, o.MemoryBytes = 40<<20, 384<<20
	o.Shards = 2
	e := enginetest.MustOpen(t, o)
	p := enginetest.NewPeer(t, e)
	topic := p.Declare("orders.eu", 1).TopicID
	if _, err := p.Lookup("$dlq.billing"); enginetest.ErrorCode(err) != protocol.CodeUnknownTopic {
		t.Fatalf("the dead-letter topic before its first use: %v", err)
	}
	pubs := []protocol.Pub{
		{TopicID: topic, ProducerID: 9, ProducerSeq: 1, Key: []byte("k"), Value: []byte("poison")},
		{TopicID: topic, Value: nil},
		{TopicID: topic, Key: bytes.Repeat([]byte("k"), protocol.MaxKeyLen), Value: bytes.Repeat([]byte{7}, protocol.MaxValueLen)},
	}
	r := enginetest.NewPeer(t, e).Subscribe("billing", topic)
	for i := range pubs {
		req := p.Send(pubs[i])
		enginetest.Flush(p.Ingress)
		if _, err := p.Result(req); err != nil {
			t.Fatal(err)
		}
		m := r.Next()
		if err := r.Reject(&m); err != nil {
			t.Fatalf("rejecting message %d: %v", i, err)
		}
	}
	letters, err := p.Lookup("$dlq.billing")
	if err != nil || letters.Partitions != 1 {
		t.Fatalf("the dead-letter topic: %+v, %v", letters, err)
	}
	req := p.Send(protocol.Pub{TopicID: letters.TopicID, Value: []byte("forged")})
	enginetest.Flush(p.Ingress)
	if _, err := p.Result(req); enginetest.ErrorCode(err) != protocol.CodeInvalidTopic {
		t.Fatalf("publishing to a dead-letter topic: %v, want 0x000B", err)
	}
	enginetest.MustClose(t, e)

	e = enginetest.MustOpen(t, o)
	defer enginetest.MustClose(t, e)
	// The group reads and rejects its own dead letters. They are not dead-lettered again, and stay readable.
	for _, group := range []string{"billing", "other"} {
		r := enginetest.NewPeer(t, e).Subscribe(group, letters.TopicID)
		for i := range pubs {
			m := r.WantDeadLetter(&pubs[i], uint64(i+1))
			if err := r.Reject(&m); enginetest.ErrorCode(err) != protocol.CodeDLQPathOverflow {
				t.Fatalf("rejecting a dead letter: %v, want 0x0030", err)
			}
		}
	}
	if _, err := enginetest.NewPeer(t, e).Lookup("$dlq.other"); enginetest.ErrorCode(err) != protocol.CodeUnknownTopic {
		t.Fatalf("a dead letter got a dead letter: %v", err)
	}
}

func TestEngine_FullDiskKeepsMessagesUntilDeadLettered(t *testing.T) {
	t.Parallel()
	f, _, e, p, topic := openFaulty(t)
	defer enginetest.MustClose(t, e)
	acked, err := p.PublishN(topic, 0, 3)
	if err != nil {
		t.Fatal(err)
	}
	r := enginetest.NewPeer(t, e).Subscribe("g", topic)
	m := r.Next()
	f.Free.Store(1 << 20)
	acked, _ = p.PublishUntilRefused(topic, acked) // until the free space is looked at
	if err := r.Reject(&m); enginetest.ErrorCode(err) != protocol.CodeDLQUnavailable {
		t.Fatalf("rejecting on a full disk: %v, want 0x0031", err)
	}
	for i := 2; i <= acked; i++ {
		m := r.Next()
		wantValue(t, &m, i)
		if err := r.Ack(&m); err != nil {
			t.Fatal(err)
		}
	}
	letters, err := p.Lookup("$dlq.g")
	if err != nil {
		t.Fatal(err)
	}
	watch := enginetest.NewPeer(t, e).Subscribe("watch", letters.TopicID)
	f.Free.Store(0)
	var env deadletter.Envelope
	l := watch.Next() // the writing is tried again by itself
	if _, err := env.Decode(l.Value); err != nil || env.Sequence != 1 {
		t.Fatalf("letter %+v, %v", env, err)
	}
	r.Client.Mu.Lock()
	defer r.Client.Mu.Unlock()
	for rest := r.Client.Pushed[r.Parsed:]; len(rest) > 0; { // a notice may have come twice
		op, _, n, err := protocol.ParseFrame(rest)
		if err != nil || op == protocol.OpMsg {
			t.Fatalf("the message was delivered again: %v, %v", op, err)
		}
		rest = rest[n:]
	}
}
