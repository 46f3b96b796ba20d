package native

import (
	"slices"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/net/native/internal/sendring"
	"github.com/mortarmq/mortarmq/protocol"
)

// sendFunc stands in for a ring.
type sendFunc func([]sendring.Send) error

func (f sendFunc) Send(sends []sendring.Send) error { return f(sends) }
func (sendFunc) Close()                             {}

func sendUpTo(s *sendring.Send, limit int) {
	n, _ := unix.Write(s.FD, s.Data[:min(limit, len(s.Data))])
	s.Sent = max(n, 0)
}

// clientSet is a server's connections, every other one with TLS.
type clientSet struct {
	peers   []*peer
	clients []port.Client
}

// newClientSet uses the system's ring if ring is nil.
func newClientSet(t *testing.T, n int, ring sendFunc) (a clientSet) {
	e := holdHeartbeats(newFakeEngine(1))
	s, config := serveTLS(t, e, func(o *Options) {
		longCloseTimeouts(o)
		o.TLSOptional, o.RingSends = true, ring == nil
	})
	if ring != nil {
		s.sendBatches = sendBatchPool{idle: make(chan *sendBatch, 1), batchCount: 1}
		s.sendBatches.idle <- &sendBatch{ring: ring}
	}
	for range n / 2 {
		for _, p := range []*peer{connect(t, s), connectTLS(t, s, config)} {
			a.peers, a.clients = append(a.peers, p), append(a.clients, subscribed(t, p, e))
		}
	}
	a.awaitIdleLoop(t)
	return a
}

// awaitIdleLoop returns when the loop has nothing to do, so that the next flush can write directly.
func (a clientSet) awaitIdleLoop(t *testing.T) {
	for _, c := range a.clients {
		await.True(t, "the loop has the connection", func() bool { return !c.(*conn).postedToLoop.Load() })
	}
	feedLoop(t, a.clients[0].(*conn))
}

func (a clientSet) push(frame []byte) {
	for _, c := range a.clients {
		c.Push(frame)
	}
	a.clients[0].(*conn).FlushAll(slices.Concat(a.clients, a.clients[:1])) // a connection may be listed twice
}

func (a clientSet) expect(frame []byte) {
	for _, p := range a.peers {
		p.expect(frame)
	}
}

func TestSendBatch_FullAndBrokenSocketsDelayNoOthers(t *testing.T) {
	t.Parallel()
	a := newClientSet(t, sendring.Size+6, nil)
	slow, others := clientSet{peers: a.peers[:2]}, clientSet{peers: a.peers[4:]}
	for i := range 2 {
		_ = unix.SetsockoptInt(a.clients[i].(*conn).fd, unix.SOL_SOCKET, unix.SO_SNDBUF, 32<<10)
		shutdownWrite(a.clients[2+i].(*conn).fd)
	}
	var frames [][]byte
	for seq := uint64(0); min(a.clients[0].Outstanding(), a.clients[1].Outstanding()) < 4*maxDirectWriteBytes; seq++ {
		frames = append(frames, msgFrame(seq, []int{10, 15_000, 12_000, 2 * maxDirectWriteBytes}[seq%4]))
		a.push(frames[seq])
		others.expect(frames[seq])
	}
	for _, frame := range frames {
		slow.expect(frame)
	}
}

func TestSendBatch_TheLoopFinishesASendThatEndsAtAnyByte(t *testing.T) {
	t.Parallel()
	const last = 120 // more than the frame and its record
	calls := 0
	a := newClientSet(t, 2, func(sends []sendring.Send) error {
		if calls++; calls > last {
			return unix.ENOMEM
		}
		for i := range sends {
			sendUpTo(&sends[i], calls-1)
		}
		return nil
	})
	for seq := range uint64(last + 10) {
		a.push(msgFrame(seq, 1))
		a.expect(msgFrame(seq, 1))
		a.awaitIdleLoop(t)
	}
	if calls != last+1 {
		t.Errorf("the ring was called %d times; want %d, up to its failure", calls, last+1)
	}
}

func TestSendBatch_TheLoopDoesNotWaitAndLosesNoFlush(t *testing.T) {
	t.Parallel()
	sending, proceed := make(chan int, 1), make(chan struct{})
	resume := sync.OnceFunc(func() { close(proceed) })
	defer resume()
	a := newClientSet(t, 4, func(sends []sendring.Send) error {
		sending <- len(sends)
		<-proceed
		for i := range sends {
			sendUpTo(&sends[i], maxDirectWriteBytes)
		}
		return nil
	})
	go a.push(msgFrame(1, 10))
	if n := wait(t, "the batch is sent", sending); n != 4 {
		t.Fatalf("it has %d connections", n)
	}
	for i, p := range a.peers {
		p.send(bareFrame(protocol.OpPing))
		await.Equal(t, "the loop responds", 3, a.clients[i].(*conn).nextRequestToAnswer.Load)
	}
	a.clients[3].Shut(protocol.CodeSlowConsumer, 0, "")
	a.awaitIdleLoop(t)
	resume()
	a.expect(msgFrame(1, 10))
	a.expect(pingResponse)
	a.peers[3].expectErr(protocol.CodeSlowConsumer, 0)
	a.peers[3].expectEOF()
}
