package native

import (
	"bytes"
	"context"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/panjf2000/gnet/v2"

	"github.com/mortarmq/mortarmq/internal/budget"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

// containerPoolBytes is the memory pool of a broker in a container of 512 MiB.
const containerPoolBytes = 133 << 20

func withPool(size int64) func(*Options) {
	return func(o *Options) { o.Memory = budget.NewPool(size, nil) }
}

func (p *peer) sendInBackground(b []byte) {
	go func() { _, _ = p.conn.Write(b) }()
}

// sendAndAwaitRead returns when the server has read b.
func (p *peer) sendAndAwaitRead(s *Server, b []byte) {
	want := s.Stats().BytesIn + uint64(len(b))
	p.sendInBackground(b)
	awaitStats(p.t, s, "the bytes are read", func(st Stats) bool { return st.BytesIn == want })
}

// memoryShortages has the two reasons for a wait. Each function causes one in a small pool, until end is called.
var memoryShortages = map[string]func(*framePool) (_ *waitQueue, end func()){
	"uploads": func(p *framePool) (*waitQueue, func()) {
		p.reservedBytes.Add(32 << 20)
		p.partialFrameBudget.Add(64 << 20)
		return &p.reservationQueue, func() {
			p.partialFrameBudget.Add(-64 << 20)
			p.reservedBytes.Add(-32 << 20)
		}
	},
	"engine": func(p *framePool) (*waitQueue, func()) {
		p.engineOwnedBudget.Add(64 << 20)
		return &p.handOverQueue, func() { p.engineOwnedBudget.Add(-64 << 20) }
	},
}

var transportsUnderTest = map[string]func(*testing.T, *fakeEngine, func(*Options)) (*Server, func() *peer){
	"tcp": func(t *testing.T, e *fakeEngine, change func(*Options)) (*Server, func() *peer) {
		s := serve(t, e, change)
		return s, func() *peer { return connect(t, s) }
	},
	"tls": func(t *testing.T, e *fakeEngine, change func(*Options)) (*Server, func() *peer) {
		s, config := serveTLS(t, e, change)
		return s, func() *peer { return connectTLS(t, s, config) }
	},
	"websocket": func(t *testing.T, e *fakeEngine, change func(*Options)) (*Server, func() *peer) {
		s := serveWS(t, e, change)
		return s, func() *peer { return connectWS(t, s, nil) }
	},
}

func TestUploads_SlowOnesKeepNoOtherPublishOut(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ clients, size, sent int }{
		"nearly complete": {13, 4_300_000, 4_290_000},
		"barely begun":    {50, 16_000_000, 100_000},
	} {
		t.Run(name, func(t *testing.T) {
			s := serveWS(t, newFakeEngine(1), withPool(containerPoolBytes))
			frame := pubFrame(nil, 1, make([]byte, c.size))
			var slow *peer
			for range c.clients {
				slow = connect(t, s)
				slow.sendAndAwaitRead(s, frame[:c.sent])
			}
			quiet := connectWS(t, s, nil)
			quiet.sendInBackground(pubFrame(nil, 2, make([]byte, 500_000)))
			quiet.expectPub(2)
			slow.sendInBackground(frame[c.sent:])
			slow.expectPub(1)
		})
	}
}

func TestUploads_ACrowdBeyondTheBudgetArrivesIntact(t *testing.T) {
	t.Parallel()
	value := make([]byte, 900_000)
	_, _ = rand.NewChaCha8([32]byte{}).Read(value)
	sizes := []int{len(value), 10, 70_000, 300_000, 20_000}
	var frames []byte
	for seq, size := range sizes {
		frames = pubFrame(frames, uint64(seq), value[:size])
	}
	for name, start := range transportsUnderTest {
		t.Run(name, func(t *testing.T) {
			e := newFakeEngine(2)
			e.onPub = func(got []byte) {
				if !bytes.HasPrefix(value, got) {
					t.Errorf("a value of %d bytes has changed", len(got))
				}
			}
			s, newPeer := start(t, e, func(o *Options) { o.Loops, o.Memory = 2, budget.NewPool(1<<20, nil) })
			queue, endShortage := memoryShortages["uploads"](&s.framePool)
			crowd := make([]*peer, 10)
			for i := range crowd {
				crowd[i] = newPeer()
				crowd[i].sendInBackground(frames)
			}
			await.Equal(t, "all wait", int32(len(crowd)), queue.length.Load)
			endShortage()
			for _, p := range crowd {
				for seq := range sizes {
					p.expectPub(uint64(seq))
				}
			}
			await.Equal(t, "nothing is charged", 0, func() int64 {
				return s.opts.Memory.Used() + s.framePool.reservedBytes.Load() + s.framePool.waitingInputBytes.Load()
			})
		})
	}
}

// largeAndSmallPublish has the sequences 1 and 2. The first is too large for a read block.
var largeAndSmallPublish = pubFrame(pubFrame(nil, 1, make([]byte, 500_000)), 2, nil)

func TestMemoryWait_AHalfClosedClientGetsItsResponses(t *testing.T) {
	t.Parallel()
	for name, cause := range memoryShortages {
		for _, transport := range []string{"tcp", "tls"} {
			t.Run(name+" "+transport, func(t *testing.T) {
				s, newPeer := transportsUnderTest[transport](t, newFakeEngine(1), withPool(1<<20))
				queue, endShortage := cause(&s.framePool)
				p := newPeer()
				go func() {
					_, _ = p.conn.Write(largeAndSmallPublish)
					_ = p.conn.CloseWrite()
				}()
				await.Equal(t, "it waits", 1, queue.length.Load)
				quiet := newPeer()
				quiet.send(pubFrame(nil, 3, make([]byte, 30_000)))
				quiet.expectPub(3)
				endShortage()
				p.expectPub(1)
				p.expectPub(2)
				p.expectEOF()
			})
		}
	}
}

func TestMemoryWait_BeyondItsLimitsRefusesOnlyThePublish(t *testing.T) {
	t.Parallel()
	for name, cause := range memoryShortages {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := serve(t, newFakeEngine(1), withPool(1<<20))
			queue, endShortage := cause(&s.framePool)
			defer endShortage()
			p := connect(t, s)
			p.sendInBackground(largeAndSmallPublish)
			await.Equal(t, "it waits", 1, queue.length.Load)
			backdateWait(t, queue.first(), s.opts.HalfFrame)
			p.expectErr(protocol.CodeBackpressure, protocol.OpPub)
			p.expectPub(2)

			s.framePool.waitingInputBytes.Add(s.framePool.maxWaitingInputBytes())
			p.sendInBackground(largeAndSmallPublish)
			p.expectErr(protocol.CodeBackpressure, protocol.OpPub)
			p.expectPub(2)
		})
	}
}

// backdateWait makes it seem that c's frame and its wait began d earlier.
func backdateWait(t *testing.T, c *conn, d time.Duration) {
	err := c.loop.gnetLoop.Execute(t.Context(), gnet.RunnableFunc(func(context.Context) error {
		c.memoryWait.since -= d
		c.partialFrameSince -= d
		c.lastFrameAt -= d
		return nil
	}))
	if err != nil {
		t.Fatal(err)
	}
}

func TestMemoryWait_EndsWithAResetOrAShutdown(t *testing.T) {
	t.Parallel()
	s := serve(t, newFakeEngine(1), withPool(1<<20))
	queue, _ := memoryShortages["uploads"](&s.framePool)
	reset := connect(t, s)
	reset.sendInBackground(largeAndSmallPublish)
	connect(t, s).sendInBackground(largeAndSmallPublish)
	await.Equal(t, "both wait", 2, queue.length.Load)
	reset.tcp().SetLinger(0)
	reset.conn.Close()
	await.Equal(t, "one is left", 1, queue.length.Load)
	if err := s.Shutdown(t.Context()); err != nil || queue.first() != nil {
		t.Errorf("%d wait after the shutdown: %v", queue.length.Load(), err)
	}
}

func TestUploads_ARequestBeyondTheMaximumClosesItsConnection(t *testing.T) {
	t.Parallel()
	s := serve(t, newFakeEngine(1), func(o *Options) { o.PartialBytes = minPartialFrameBudget })
	big := pubFrame(nil, 1, make([]byte, protocol.MaxValueLen))
	first := connect(t, s)
	first.sendAndAwaitRead(s, big[:len(big)-1])
	other, request := connect(t, s), bytes.Clone(big)
	request[protocol.LengthSize] = byte(protocol.OpDeclare)
	other.sendInBackground(request)
	other.expectErr(protocol.CodeBackpressure, 0)
	other.expectEOF()
	first.send(big[len(big)-1:])
	first.expectPub(1)
}
