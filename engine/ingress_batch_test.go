package engine_test

import (
	"errors"
	"testing"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/feature"
	"github.com/mortarmq/mortarmq/protocol"
)

// testBatch returns a batch of producer 7 for partition 0.
func testBatch(topic uint16, producerSeq uint64, count int) *protocol.PubBatch {
	var b batch.Builder
	for range count {
		b.Add(&batch.Message{Value: []byte("value")})
	}
	return &protocol.PubBatch{TopicID: uint32(topic), ProducerID: 7, ProducerSeq: producerSeq, Batch: b.Finish(nil, batch.None)}
}

func TestPublishBatch_IsStoredOnceAcrossARestart(t *testing.T) {
	t.Parallel()
	o := enginetest.SmallOptions(t.TempDir())
	for life := range uint64(2) {
		e := enginetest.MustOpen(t, o)
		p := enginetest.NewPeer(t, e)
		topic := p.Declare("t", 1).TopicID
		for i := range 3 + life {
			r, err := p.PublishBatch(testBatch(topic, 1+2000*i, 2000))
			if resent := life == 1 && i < 3; err != nil || r.Sequence != 1+2000*i || r.CommitSeq < 2000*(i+1) || (r.Flags != 0) != resent {
				t.Errorf("life %d, batch %d: got %+v, %v", life, i, r, err)
			}
		}
		enginetest.MustClose(t, e)
	}
}

func TestPublishBatch_RefusalsStoreNothing(t *testing.T) {
	t.Parallel()
	e := enginetest.MustOpen(t, enginetest.SmallOptions(t.TempDir()))
	defer enginetest.MustClose(t, e)
	p := enginetest.NewPeer(t, e)
	topic := p.Declare("t", 1).TopicID
	if _, err := p.PublishBatch(testBatch(topic, 1, 10)); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		change func(*protocol.PubBatch)
		want   protocol.ErrorCode
	}{
		"partial overlap":   {func(m *protocol.PubBatch) { m.ProducerSeq = 10 }, protocol.CodeBatchOverlap},
		"gap":               {func(m *protocol.PubBatch) { m.ProducerSeq = 1<<64 - 1 }, protocol.CodeSeqGap},
		"wide topic id":     {func(m *protocol.PubBatch) { m.TopicID += 1 << 16 }, protocol.CodeUnknownTopic},
		"other incarnation": {func(m *protocol.PubBatch) { m.Incarnation = 5 }, protocol.CodeUnknownTopic},
		"no partition":      {func(m *protocol.PubBatch) { m.Partition = protocol.AnyPartition }, protocol.CodeUnknownPartition},
	} {
		m := testBatch(topic, 11, 10)
		c.change(m)
		if _, err := p.PublishBatch(m); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
	req := p.Send(protocol.Pub{TopicID: topic, ProducerID: 7, ProducerSeq: 11})
	enginetest.Flush(p.Ingress)
	if r, err := p.Result(req); err != nil || r.Sequence != 11 || r.Flags != 0 {
		t.Errorf("the next single publish: got %+v, %v", r, err)
	}
}

func TestHandshake_EachDataDirectoryKeepsItsOwnID(t *testing.T) {
	t.Parallel()
	handshake := func(dir string) protocol.ConnectResult {
		e := enginetest.MustOpen(t, enginetest.SmallOptions(dir))
		defer enginetest.MustClose(t, e)
		return e.Handshake()
	}
	dir := t.TempDir()
	first, again, other := handshake(dir), handshake(dir), handshake(t.TempDir())
	if first.FeatureLevel != uint16(feature.Newest) || first.Features != engine.ServedFeatures ||
		first != again || first.ClusterID == other.ClusterID {
		t.Errorf("first start %+v, restart %+v, another directory %+v", first, again, other)
	}
}

func TestPublishBatch_DoesNotAllocatePerBatch(t *testing.T) {
	e := enginetest.MustOpen(t, enginetest.SmallOptions(t.TempDir()))
	defer enginetest.MustClose(t, e)
	p := enginetest.NewPeer(t, e)
	const batches, count = 1000, 10
	m := testBatch(p.Declare("t", 1).TopicID, 1, count)
	c := &countingClient{Client: enginetest.NewClient(), done: make(chan struct{}, 1)}
	step := func() {
		c.left.Store(batches)
		for i := range uint64(batches) {
			p.Ingress.PublishBatch(c, i, m, nil)
			m.ProducerSeq += count
		}
		enginetest.Flush(p.Ingress)
		<-c.done
	}
	for range 20 {
		step()
	}
	if n := testing.AllocsPerRun(30, step); n > batches/5 {
		t.Errorf("%v allocations for %d batches", n, batches)
	}
	if r, err := p.PublishBatch(m); err != nil || r.Sequence != m.ProducerSeq {
		t.Errorf("not every batch was stored: got %+v, %v", r, err)
	}
}
