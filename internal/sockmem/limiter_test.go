package sockmem

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

const (
	mib = 1 << 20
	// segmentBytes is what the kernel may queue beyond a limit.
	segmentBytes = 66 << 10
)

var payload = make([]byte, 16*mib)

type fixture struct {
	*Limiter
	t             *testing.T
	listener      net.Listener
	othersWait    atomic.Bool
	offered       atomic.Pointer[Allowances]
	reportedBytes atomic.Int64
}

func (f *fixture) Contended() bool { return f.othersWait.Load() }

func (f *fixture) FitSockets(totalBytes, _ int64) Allowances {
	f.reportedBytes.Store(totalBytes)
	return *f.offered.Load()
}

func newFixture(t *testing.T, allowanceBytes int64) *fixture {
	t.Parallel()
	f := &fixture{t: t}
	half := allowanceBytes / 2
	f.offered.Store(&Allowances{Receive: allowanceBytes, Send: half, GatewaySend: half, MaxSend: half})
	f.Limiter = NewLimiter(f, slog.New(slog.DiscardHandler))
	f.sweepScheduled.Store(true) // the tests sweep
	inner, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = inner.Close() })
	f.listener = f.WrapListener(inner)
	return f
}

func (f *fixture) connect() (client net.Conn, server *conn) {
	client, err := net.Dial("tcp", f.listener.Addr().String())
	if err != nil {
		f.t.Fatal(err)
	}
	accepted, err := f.listener.Accept()
	if err != nil {
		f.t.Fatal(err)
	}
	f.t.Cleanup(func() { _, _ = client.Close(), accepted.Close() })
	return client, accepted.(*conn)
}

// producer returns the server's end of a connection whose client writes up to 1 GiB, as fast as it can.
func (f *fixture) producer() *conn {
	client, server := f.connect()
	go func() {
		for range 64 {
			_, _ = client.Write(payload)
		}
	}()
	return server
}

// pausedConsumer returns the server's end of a connection whose queue is filling, because the client does not read.
func (f *fixture) pausedConsumer() *conn {
	_, server := f.connect()
	go func() { _, _ = server.Write(payload) }()
	f.awaitQueue(server)
	return server
}

func (f *fixture) awaitQueue(server *conn) {
	await.Until(f.t, "a queue", func() (err error) {
		server.control(func(fd Descriptor) {
			if n := fd.unsentBytes(); n < minUnsentBytes/2 {
				err = fmt.Errorf("%d bytes are unsent", n)
			}
		})
		return err
	})
}

func (f *fixture) read(c net.Conn, n int) {
	if _, err := io.ReadFull(c, make([]byte, n)); err != nil {
		f.t.Fatal(err)
	}
}

func kernelSize(c *conn) (size int64) {
	c.control(func(fd Descriptor) { size = fd.receiveSize() })
	return size
}

func resize(c *conn, size int64) {
	c.control(func(fd Descriptor) { c.receive.resize(fd, size) })
}

func TestLimiter_LeavesALightLoadToTheKernel(t *testing.T) {
	f := newFixture(t, 1024*mib)
	producer, consumer := f.producer(), f.pausedConsumer()
	f.read(producer, 16*mib)
	f.sweep(time.Now().Add(time.Hour))
	if producer.receive.managed.Load() {
		t.Error("the kernel no longer tunes the receive buffer")
	}
	if consumer.MayPause(time.Minute) {
		t.Error("a consumer with a queue of the full size is exempt from timeouts")
	}
}

func TestLimiter_BoundsACrowdOfProducers(t *testing.T) {
	const producers, allowanceBytes = 40, 8 * mib
	f := newFixture(t, allowanceBytes)
	var total int64
	var conns []*conn
	for range producers {
		c := f.producer()
		f.read(c, 2*mib)
		total += kernelSize(c)
		conns = append(conns, c)
	}
	if most := int64(allowanceBytes + producers*minReceiveBytes); total > most {
		t.Errorf("the buffers have %d bytes, want at most %d", total, most)
	}
	for _, c := range conns {
		f.read(c, mib)
		_ = c.Close()
	}
	if lent := f.receiveLent.Load(); lent != 0 {
		t.Errorf("closed sockets keep %d bytes", lent)
	}
}

func TestLimiter_BoundsACrowdOfPausedConsumers(t *testing.T) {
	const consumers, allowanceBytes = 40, 8 * mib
	f := newFixture(t, allowanceBytes)
	var last *conn
	for range consumers {
		last = f.pausedConsumer()
	}
	await.Until(t, "the exemption", func() error {
		if !last.MayPause(time.Minute) {
			return fmt.Errorf("%d bytes are lent", f.sendLent.Load())
		}
		return nil
	})
	f.sweep(time.Now())
	most := int64(allowanceBytes/2 + consumers*(minUnsentBytes+2*segmentBytes))
	if used := f.UsedBytes(); used < mib || used > most {
		t.Errorf("the sockets hold %d bytes, want 1 MiB to %d", used, most)
	}
	if last.MayPause(maxPause) {
		t.Error("the exemption has no end")
	}
	f.othersWait.Store(true)
	f.sweep(time.Now().Add(time.Second))
	if last.MayPause(time.Minute) {
		t.Error("the consumer is exempt while others wait")
	}
}

func TestLimiter_DisconnectsPausedConsumersOnlyForMemoryThatIsNeeded(t *testing.T) {
	f := newFixture(t, 0)
	f.offered.Store(&Allowances{GatewaySend: 64 * mib})
	f.Refit()
	consumers := []*conn{f.pausedConsumer(), f.pausedConsumer(), f.pausedConsumer()}
	if n := f.reportedBytes.Load(); n < 11*mib {
		t.Errorf("before any sweep, the host has heard of only %d bytes", n)
	}
	for _, step := range []struct {
		maxSend    int64
		othersWait bool
		pause      time.Duration
		open       int
	}{{64 * mib, false, time.Hour, 3}, {0, true, -time.Hour, 3}, {8 * mib, false, time.Second, 2}, {64 * mib, true, time.Hour, 1}} {
		f.offered.Store(&Allowances{Send: 4 * mib, GatewaySend: 64 * mib, MaxSend: step.maxSend})
		f.othersWait.Store(step.othersWait)
		f.sweep(time.Now().Add(step.pause))
		open := 0
		for _, c := range consumers {
			c.control(func(fd Descriptor) {
				if fd.remoteAddr().IsValid() && fd.unsentBytes() > 0 {
					open++
				}
			})
		}
		if open != step.open {
			t.Errorf("%+v: %d are open", step, open)
		}
	}
}

func TestLimiter_TakesBackUnusedMemoryBeforeItDisconnects(t *testing.T) {
	f := newFixture(t, 64*mib)
	client, server := f.connect()
	server.CountWrite(4 * mib)
	server.control(func(fd Descriptor) { fd.setOption(syscall.SOL_SOCKET, syscall.SO_SNDBUF, mib/4) })
	go func() { _, _ = server.Write(payload) }()
	f.awaitQueue(server)

	f.offered.Store(&Allowances{MaxSend: 2 * mib})
	f.sweep(time.Now().Add(time.Second))
	if lent := f.sendLent.Load(); lent > mib {
		t.Errorf("the queue keeps %d bytes", lent)
	}
	f.read(client, len(payload))
}

func TestSocket_AResetReachesBothEnds(t *testing.T) {
	client, server := newFixture(t, 64*mib).connect()
	server.CountWrite(mib)
	go server.resetIfBorrowing()
	for _, end := range []net.Conn{server, client} {
		if _, err := end.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
			t.Errorf("got %v", err)
		}
	}
}

func TestLimiter_ABusyBufferFollowsTheAllowance(t *testing.T) {
	f := newFixture(t, 0)
	c := f.producer()
	resize(c, 2*mib)
	f.read(c, 12*mib)
	if size := kernelSize(c); size > minReceiveBytes {
		t.Fatalf("without an allowance the buffer has %d bytes", size)
	}

	f.offered.Store(&Allowances{Receive: 64 * mib})
	f.Refit()
	c.control(func(fd Descriptor) {
		c.receive.finishRound(fd, time.Minute)
		if size := fd.receiveSize(); size > minReceiveBytes {
			t.Errorf("a slow round grew the buffer to %d bytes", size)
		}
		for range 5 {
			c.receive.finishRound(fd, 0)
		}
	})
	if size := kernelSize(c); size < 2*mib {
		t.Fatalf("after five fast rounds the buffer has %d bytes", size)
	}
	await.Until(t, "the client to use the larger window", func() error {
		f.sweep(time.Now())
		if used := f.UsedBytes(); used < mib/2 {
			f.read(c, mib/4)
			return fmt.Errorf("the socket holds %d bytes", used)
		}
		return nil
	})
}

func TestLimiter_IdleSocketsReturnTheirMemory(t *testing.T) {
	f := newFixture(t, 2*mib)
	client, c := f.connect()
	resize(c, 2*mib)
	c.receive.roundStartedAt = time.Now()
	c.CountWrite(mib)

	f.sweep(c.receive.roundStartedAt)
	if f.receiveLent.Load() == 0 || f.sendLent.Load() == 0 {
		t.Error("a socket in use has lost its memory")
	}
	f.sweep(time.Now().Add(receiveIdleTime))
	if received, sent := f.receiveLent.Load(), f.sendLent.Load(); received+sent != 0 {
		t.Errorf("an idle socket keeps %d and %d bytes", received, sent)
	}
	go func() { _, _ = client.Write([]byte{1}) }()
	f.read(c, 1)
}

func TestReceiveBuffer_NearClientsLeaveSpaceForADistantOne(t *testing.T) {
	f := newFixture(t, 32*mib)
	for range 1000 {
		near := receiveBuffer{limiter: f.Limiter, size: minReceiveBytes}
		near.recordSize(near.offer(100 * time.Microsecond))
	}
	distant := receiveBuffer{limiter: f.Limiter, size: minReceiveBytes}
	if offer := distant.offer(10 * time.Millisecond); offer < 4*mib {
		t.Errorf("the distant client is offered %d bytes", offer)
	}
}
