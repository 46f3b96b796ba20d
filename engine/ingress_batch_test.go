package engine

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"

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

type releaseCounter struct{ atomic.Int32 }

func (c *releaseCounter) Release() { c.Add(1) }

// publishBatch also checks that the batch's memory has been released once by the end of the test.
func (p *peer) publishBatch(m *protocol.PubBatch) (protocol.PubResult, error) {
	req, own := p.c.request(), new(releaseCounter)
	p.t.Cleanup(func() {
		if n := own.Load(); n != 1 {
			p.t.Errorf("request %d was released %d times", req, n)
		}
	})
	p.in.PublishBatch(p.c, req, m, own)
	flush(p.in)
	return p.result(req)
}

func TestPublishBatch_IsStoredOnceAcrossARestart(t *testing.T) {
	t.Parallel()
	o := testOptions(t.TempDir())
	for life := range uint64(2) {
		e := mustOpen(t, o)
		p := newPeer(t, e)
		topic := p.declare("t", 1).TopicID
		for i := range 3 + life {
			r, err := p.publishBatch(testBatch(topic, 1+2000*i, 2000))
			if resent := life == 1 && i < 3; err != nil || r.Sequence != 1+2000*i || r.CommitSeq < 2000*(i+1) || (r.Flags != 0) != resent {
				t.Errorf("life %d, batch %d: got %+v, %v", life, i, r, err)
			}
		}
		mustClose(t, e)
	}
}

func TestPublishBatch_RefusalsStoreNothing(t *testing.T) {
	t.Parallel()
	e := mustOpen(t, testOptions(t.TempDir()))
	defer mustClose(t, e)
	p := newPeer(t, e)
	topic := p.declare("t", 1).TopicID
	if _, err := p.publishBatch(testBatch(topic, 1, 10)); err != nil {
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
		if _, err := p.publishBatch(m); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
	req := p.send(protocol.Pub{TopicID: topic, ProducerID: 7, ProducerSeq: 11})
	flush(p.in)
	if r, err := p.result(req); err != nil || r.Sequence != 11 || r.Flags != 0 {
		t.Errorf("the next single publish: got %+v, %v", r, err)
	}
}

func TestPublishBatch_NeedsItsFeatureLevel(t *testing.T) {
	t.Parallel()
	o := testOptions(t.TempDir())
	o.MaxFeatureLevel = 1
	e := mustOpen(t, o)
	defer mustClose(t, e)
	if h := e.Handshake(); h.FeatureLevel != 1 || h.Features.Has(protocol.FeaturePublishBatch) || h.ClusterID != [16]byte{} {
		t.Errorf("handshake: %+v", h)
	}
	p := newPeer(t, e)
	_, err := p.publishBatch(testBatch(p.declare("t", 1).TopicID, 1, 2))
	if !errors.Is(err, protocol.CodeFeatureNotEnabled) || !strings.Contains(err.Error(), "cluster finalize") {
		t.Errorf("got %v, want an error that names the command", err)
	}
}

func TestHandshake_EachDataDirectoryKeepsItsOwnID(t *testing.T) {
	t.Parallel()
	handshake := func(dir string) protocol.ConnectResult {
		e := mustOpen(t, testOptions(dir))
		defer mustClose(t, e)
		return e.Handshake()
	}
	dir := t.TempDir()
	first, again, other := handshake(dir), handshake(dir), handshake(t.TempDir())
	if first.FeatureLevel != uint16(feature.Newest) || first.Features != servedFeatures|protocol.FeatureRedriveToGroup ||
		first != again || first.ClusterID == other.ClusterID {
		t.Errorf("first start %+v, restart %+v, another directory %+v", first, again, other)
	}
}

func TestPublishBatch_DoesNotAllocatePerBatch(t *testing.T) {
	e := mustOpen(t, testOptions(t.TempDir()))
	defer mustClose(t, e)
	p := newPeer(t, e)
	const batches, count = 1000, 10
	m := testBatch(p.declare("t", 1).TopicID, 1, count)
	c := &countingClient{testClient: newTestClient(), done: make(chan struct{}, 1)}
	step := func() {
		c.left.Store(batches)
		for i := range uint64(batches) {
			p.in.PublishBatch(c, i, m, nil)
			m.ProducerSeq += count
		}
		flush(p.in)
		<-c.done
	}
	for range 20 {
		step()
	}
	if n := testing.AllocsPerRun(30, step); n > batches/5 {
		t.Errorf("%v allocations for %d batches", n, batches)
	}
	if r, err := p.publishBatch(m); err != nil || r.Sequence != m.ProducerSeq {
		t.Errorf("not every batch was stored: got %+v, %v", r, err)
	}
}
