package native

import (
	"sync"
	"testing"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/protocol"
)

// hangingEngine blocks the event loop that brings it the publish with sequence hangingSeq, as an inline write would.
type hangingEngine struct {
	*fakeEngine
	stuck        func()
	hung, resume chan struct{}
}

const hangingSeq = 99

func (e *hangingEngine) OnRequestsStuck(f func()) { e.stuck = f }

func (e *hangingEngine) NewIngress() Ingress {
	return &hangingIngress{Ingress: e.fakeEngine.NewIngress(), e: e}
}

type hangingIngress struct {
	Ingress
	e     *hangingEngine
	hangs bool
}

func (in *hangingIngress) Publish(c port.Client, req uint64, p *protocol.Pub) {
	in.hangs = p.ProducerSeq == hangingSeq
	in.Ingress.Publish(c, req, p)
}

func (in *hangingIngress) Flush() bool { return in.Ingress.Flush() || in.hangs }

func (in *hangingIngress) Lend() {
	in.Ingress.Lend()
	if in.hangs {
		in.hangs = false
		close(in.e.hung)
		<-in.e.resume
	}
}

func TestStuck_OnlyWaitingPublishersAreDisconnectedWhileTheirLoopHangs(t *testing.T) {
	t.Parallel()
	e := &hangingEngine{fakeEngine: newFakeEngine(1), hung: make(chan struct{}), resume: make(chan struct{})}
	e.hold = func(j job) bool { return j.seq != 1 }
	s, config := serveTLS(t, e.fakeEngine, func(o *Options) {
		o.Handler, o.TLSOptional, o.WSAddr, o.WSOrigins = e, true, "127.0.0.1:0", []string{"*"}
	})
	resume := sync.OnceFunc(func() { close(e.resume) })
	defer resume()

	consumer := connect(t, s)
	consumer.send(new(protocol.Pull).AppendFrame(pubFrame(nil, 1, nil)))
	consumer.expectPub(1)
	held := e.takeHeld(t, 1)
	publishers := []*peer{connect(t, s), connectWS(t, s, config), connectTLS(t, s, config)}
	for i, seq := range []uint64{2, 3, hangingSeq} {
		publishers[i].send(pubFrame(nil, seq, nil))
		held = append(held, e.takeHeld(t, 1)...)
	}
	wait(t, "the loop hangs", e.hung)
	e.stuck()
	for _, p := range publishers {
		p.expectEOF()
	}

	for i := range held { // the write returns, and the engine responds to everything
		respond(&held[i])
	}
	resume()
	consumer.expectOK(protocol.OpPull)
	awaitStats(t, s, "the loop closes the publishers", func(st Stats) bool { return st.Connections == 1 })
}
