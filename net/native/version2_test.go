package native

import (
	"bytes"
	"math/rand/v2"
	"sync"
	"testing"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

var offered = protocol.ConnectResult{Features: protocol.FeaturePublishBatch, FeatureLevel: 2, ClusterID: [16]byte{7}}

// engineV2 adds version 2 to a fakeEngine. It responds to a batch as to a PUB.
type engineV2 struct {
	*fakeEngine
	t *testing.T
}

func (engineV2) Handshake() protocol.ConnectResult { return offered }
func (e engineV2) NewIngress() Ingress             { return ingressV2{&fakeIngress{e: e.fakeEngine}, e.t} }

type ingressV2 struct {
	*fakeIngress
	t *testing.T
}

func (in ingressV2) PublishBatch(c port.Client, req uint64, p *protocol.PubBatch, own port.Releaser) {
	if _, err := batch.Validate(p.Batch, nil); err != nil {
		in.t.Errorf("the engine got a bad batch: %v", err)
	}
	if own != nil {
		own.Release()
	}
	in.add(job{c: c, req: req, op: protocol.OpPub, seq: p.ProducerSeq})
}

func serveV2(t *testing.T, e *fakeEngine) *Server {
	return serve(t, e, func(o *Options) { o.Handler, o.AnswerGrace = engineV2{e, t}, await.Limit })
}

func connectV2(t *testing.T, s *Server) *peer {
	p := dial(t, s)
	p.send((&protocol.Connect{Version: protocol.WireVersion2}).AppendFrame(nil))
	p.expect(offered.AppendOK(nil))
	return p
}

func batchFrame(dst []byte, seq uint64, size int, codec batch.Codec) []byte {
	var b batch.Builder
	b.Add(&batch.Message{Value: bytes.Repeat([]byte{byte(seq)}, size)})
	return (&protocol.PubBatch{TopicID: 1, ProducerID: 1, ProducerSeq: seq, Batch: b.Finish(nil, codec)}).AppendFrame(dst)
}

// stall is a task that waits until it is closed.
type stall chan struct{}

func (s stall) run() { <-s }

// occupy keeps n workers busy until resume is called.
func occupy(t *testing.T, w *workerPool, n int) (resume func()) {
	s := make(stall)
	for range n {
		w.submit(s, 0)
	}
	resume = sync.OnceFunc(func() { close(s) })
	t.Cleanup(resume)
	return resume
}

func TestVersion2_FramesNeedTheirVersionAndDirection(t *testing.T) {
	t.Parallel()
	s := serveV2(t, newFakeEngine(1))
	sub := protocol.Sub{Group: []byte("g"), Partition: protocol.AnyPartition, Flags: protocol.SubFlagBatches}
	for _, c := range []struct {
		p     *peer
		frame []byte
		code  protocol.ErrorCode
	}{
		{connect(t, s), batchFrame(nil, 1, 1, batch.None), protocol.CodeUnknownOp},
		{connect(t, s), sub.AppendFrame(nil), protocol.CodeMalformedPayload},
		{connectV2(t, s), new(protocol.Records).AppendFrame(nil), protocol.CodeMalformedPayload},
		{dial(t, s), (&protocol.Connect{Version: 3}).AppendFrame(nil), protocol.CodeUnsupportedVersion},
	} {
		c.p.send(c.frame)
		c.p.expectErr(c.code, protocol.Op(c.frame[protocol.LengthSize]))
		c.p.expectEOF()
	}
}

func TestVersion2_RequestsKeepTheirOrderAroundValidation(t *testing.T) {
	t.Parallel()
	e := newFakeEngine(2)
	var last uint64
	e.hold = func(j job) bool {
		if j.req <= last {
			t.Errorf("request %d reached the engine after %d", j.req, last)
		}
		last = j.req
		return false
	}
	s := serveV2(t, e)
	p := connectV2(t, s)
	rnd := rand.New(rand.NewPCG(1, 2))
	var frames []byte
	var responses []func()
	for seq := range uint64(400) {
		size := 10 << rnd.IntN(17)
		codec := []batch.Codec{batch.None, batch.Snappy, batch.Zstd}[rnd.IntN(3)]
		response := func() { p.expectPub(seq) }
		switch rnd.IntN(6) {
		case 0:
			frames = pubFrame(frames, seq, make([]byte, size))
		case 1:
			frames, response = new(protocol.Fetch).AppendFrame(frames), func() { p.expectOK(protocol.OpFetch) }
		case 2:
			frames, response = batchFrame(frames, seq, size, codec), func() { p.expectErr(protocol.CodeBadBatch, protocol.OpPubBatch) }
			frames[len(frames)-1] ^= 1
		default:
			frames = batchFrame(frames, seq, size, codec)
		}
		responses = append(responses, response)
	}
	resume := occupy(t, &s.batchValidators, validatorsPerLoop)
	p.send(frames[:len(frames)/2])
	resume()
	p.send(frames[len(frames)/2:])
	p.conn.CloseWrite()
	for _, expect := range responses {
		expect()
	}
	p.expectEOF()
}

func TestVersion2_AHeldPullIsInterruptedOnceTheEngineHasIt(t *testing.T) {
	t.Parallel()
	e := newFakeEngine(1)
	e.hold = func(j job) bool {
		if len(e.interrupts) > 0 {
			t.Errorf("the interrupt overtook %v", j.op)
		}
		return true
	}
	p := connectV2(t, serveV2(t, e))
	p.send(protocol.AppendPing(new(protocol.Pull).AppendFrame(batchFrame(nil, 1, 1000, batch.Zstd))))
	e.takeHeld(t, 2)
	wait(t, "the interrupt", e.interrupts)
}

func TestVersion2_HeldMemoryIsBoundedAndFreedOnClose(t *testing.T) {
	t.Parallel()
	e := newFakeEngine(1)
	s := serve(t, e, func(o *Options) { o.Handler, o.OwnedBytes = engineV2{e, t}, protocol.MaxFrameSize })
	p := connectV2(t, s)
	resume := occupy(t, &s.batchValidators, validatorsPerLoop)
	p.send(batchFrame(nil, 1, 1000, batch.Zstd))
	p.send(bytes.Repeat(batchFrame(nil, 2, 32<<10, batch.None), 600))
	awaitStats(t, s, "batches beyond the budget are refused", func(st Stats) bool { return st.Busy > 0 })
	p.tcp().SetLinger(0)
	p.conn.Close()
	awaitStats(t, s, "the connection closes", func(st Stats) bool { return st.Connections == 0 })
	resume()
	awaitStats(t, s, "its memory is freed", func(st Stats) bool { return st.OwnedBytes == 0 })
}

func TestVersion2_BatchesWaitForTheResponseToTheirSub(t *testing.T) {
	t.Parallel()
	e := newFakeEngine(1)
	e.hold = func(job) bool { return true }
	p := connectV2(t, serveV2(t, e))
	sub := protocol.Sub{Group: []byte("g"), Partition: protocol.AnyPartition, Flags: protocol.SubFlagBatches}
	p.send(sub.AppendFrame(pubFrame(nil, 1, nil)))
	held := e.takeHeld(t, 2)
	ok := (&protocol.SubResult{SubscriptionID: 5}).AppendOK(nil)
	messages := (&protocol.MsgBatch{SubscriptionID: 5, Count: 1}).AppendFrame(nil)
	held[1].c.Complete(held[1].req, ok)
	held[1].c.Push(messages)
	respond(&held[0])
	p.expectPub(1)
	p.expect(ok)
	p.expect(messages)
}

func TestVersion2_SmallBatchIsNotRefusedForOthersMemory(t *testing.T) {
	t.Parallel()
	e := newFakeEngine(1)
	s := serve(t, e, func(o *Options) { o.Handler = engineV2{e, t} })
	p := connectV2(t, s)
	defer occupy(t, &s.batchValidators, validatorsPerLoop)()
	budget := s.framePool.engineOwnedBudget
	budget.Add(budget.Max())
	defer budget.Add(-budget.Max())
	p.send(bytes.Repeat(batchFrame(nil, 1, 1000, batch.Zstd), maxLightRequests+1))
	awaitStats(t, s, "only the last batch is refused", func(st Stats) bool {
		return st.Busy == 1 && st.OwnedBytes > budget.Max()
	})
}
