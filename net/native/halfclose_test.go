package native

import (
	"bytes"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
)

// awaitHalfClose waits until the server has seen a client's half-close and duplicated the socket.
func awaitHalfClose(t *testing.T, c *conn) {
	t.Helper()
	await.True(t, "the server keeps the socket", func() bool {
		c.writeMu.Lock()
		defer c.writeMu.Unlock()
		return c.ownsDuplicateFD
	})
}

func respond(j *job) {
	j.c.Complete(j.req, responseTo(nil, j))
	j.c.Flush()
}

// TestServer_AnswersAClientThatHasShutItsSide: requests sent before the half-close get their responses, then the
// connection ends.
func TestServer_AnswersAClientThatHasShutItsSide(t *testing.T) {
	t.Parallel()
	e := newFakeEngine(1)
	e.hold = func(j job) bool { return j.op == protocol.OpPub || j.op == protocol.OpPull }
	s := serve(t, e, nil)
	p := connect(t, s)
	pull := protocol.Pull{}
	p.send(pull.AppendFrame(pubFrame(pubFrame(nil, 1, nil), 2, nil)))
	held := e.takeHeld(t, 3)
	if err := p.conn.CloseWrite(); err != nil {
		t.Fatal(err)
	}
	awaitHalfClose(t, held[0].c.(*conn))
	wait(t, "the waiting PULL is interrupted", e.interrupts)
	select {
	case <-e.gone:
		t.Fatal("the engine was told that the client is gone")
	default:
	}
	for i := range held {
		respond(&held[i])
	}
	p.expectPub(1)
	p.expectPub(2)
	p.expectOK(protocol.OpPull)
	p.expectEOF()
	wait(t, "the engine hears of the end", e.gone)
}

// TestServer_SendsMuchToAClientThatHasShutItsSide has more queued than the socket takes.
func TestServer_SendsMuchToAClientThatHasShutItsSide(t *testing.T) {
	t.Parallel()
	e := newFakeEngine(1)
	e.hold = func(j job) bool { return j.op == protocol.OpPub }
	s := serve(t, e, func(o *Options) { o.MaxOutbound, o.AnswerGrace = 64<<20, time.Hour })
	p := connect(t, s)
	p.send(pubFrame(nil, 1, nil))
	held := e.takeHeld(t, 1)
	if err := p.conn.CloseWrite(); err != nil {
		t.Fatal(err)
	}
	c := held[0].c.(*conn)
	awaitHalfClose(t, c)
	m := protocol.Msg{Value: bytes.Repeat([]byte("m"), 1<<20)}
	frame := m.AppendFrame(nil)
	const frames = 24
	for range frames {
		c.Push(frame)
	}
	respond(&held[0])
	for range frames {
		p.expect(frame)
	}
	p.expectPub(1)
	p.expectEOF()
}

// TestServer_ReleasesAClientThatHasClosed: the client has closed the connection altogether, which looks the same at
// first.
func TestServer_ReleasesAClientThatHasClosed(t *testing.T) {
	t.Parallel()
	e := newFakeEngine(1)
	e.hold = func(j job) bool { return j.op == protocol.OpPub }
	s := serve(t, e, nil)
	p := connect(t, s)
	p.send(pubFrame(pubFrame(nil, 1, nil), 2, nil))
	held := e.takeHeld(t, 2)
	if err := p.conn.Close(); err != nil {
		t.Fatal(err)
	}
	awaitHalfClose(t, held[0].c.(*conn))
	respond(&held[0]) // is answered by a reset
	respond(&held[1])
	wait(t, "the engine hears of the end", e.gone)
	awaitStats(t, s, "no connection is left", func(st Stats) bool { return st.Connections == 0 })
}

// In this test the engine never responds.
func TestServer_AClientThatHasShutItsSideIsNotWaitedForForEver(t *testing.T) {
	t.Parallel()
	e := newFakeEngine(1)
	e.hold = func(j job) bool { return j.op == protocol.OpPub }
	s := serve(t, e, func(o *Options) { o.AnswerGrace = 50 * time.Millisecond })
	p := connect(t, s)
	p.send(pubFrame(nil, 1, nil))
	e.takeHeld(t, 1)
	if err := p.conn.CloseWrite(); err != nil {
		t.Fatal(err)
	}
	p.expectEOF()
	wait(t, "the engine hears of the end", e.gone)
}

// TestServer_ShutdownClosesHalfClosedConnections ends the server while it waits for a response.
func TestServer_ShutdownClosesHalfClosedConnections(t *testing.T) {
	t.Parallel()
	e := newFakeEngine(1)
	e.hold = func(j job) bool { return j.op == protocol.OpPub }
	s := serve(t, e, nil) // shut down by an ended context, and checked, at the end of the test
	p := connect(t, s)
	p.send(pubFrame(nil, 1, nil))
	held := e.takeHeld(t, 1)
	if err := p.conn.CloseWrite(); err != nil {
		t.Fatal(err)
	}
	awaitHalfClose(t, held[0].c.(*conn))
}
