package native

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/budget"
)

// unconnected returns a connection without a socket, whose queue the test drains itself.
func unconnected(s *Server) *conn {
	if s.outputBudget == nil {
		s.openOutputBudget()
	}
	c := &conn{srv: s, addr: "reader", loop: &loop{now: time.Minute}}
	c.outputAccount.account = s.outputBudget.Open(c)
	c.postedToLoop.Store(true) // there is no loop to wake
	return c
}

func serverWithPool(size int64) *Server {
	return &Server{opts: Options{Memory: budget.NewPool(size, nil)}.withDefaults()}
}

func (c *conn) isPaused() bool { return c.Outstanding() > port.OutboundPause }

func (c *conn) readAll() { c.dequeueSentBytes(c.out.unsentBytes, new(atomic.Uint64), nil) }

// waitASecond lets the loop find the queued output unread.
func (c *conn) waitASecond() {
	c.checkPinnedOutput()
	c.copyBorrowedOutput()
}

func TestOutput_FrozenReadersHoldLessAsMemoryFills(t *testing.T) {
	const pool, readers, message = 16 << 20, 100, 16 << 10
	s := serverWithPool(pool)
	var held []int
	for range readers { // without the budget, each would hold over 1 MiB
		c := unconnected(s)
		for !c.isPaused() {
			c.Push(make([]byte, message))
		}
		held = append(held, c.out.unsentBytes)
	}
	if held[0] <= port.OutboundPause || held[readers-1] != minConnOutboundBytes+message {
		t.Errorf("the first reader holds %d bytes, and the last %d", held[0], held[readers-1])
	}
	u := s.outputBudget.Usage()
	if u.Used > u.Limit+readers*(minConnOutboundBytes+message) || !strings.Contains(u.Holder, "reader") ||
		u.Waits == 0 {
		t.Errorf("got %+v", u)
	}
	quiet := unconnected(s)
	for range 3 {
		if quiet.isPaused() {
			t.Fatal("the deliveries to a quiet reader are paused")
		}
		quiet.PushOwned(make([]byte, port.LargeOutput), &testOwner{total: new(atomic.Int64)})
		quiet.readAll()
	}
	if n := s.slowConsumersClosed.Load(); n != 0 {
		t.Errorf("%d readers were closed", n)
	}
}

func TestOutput_SlowReadersOfLargeMessagesTakeTurns(t *testing.T) {
	const message, rounds = 5 << 20, 60
	s := serverWithPool(16 << 20) // holds two messages, and a third for a reader that has read one
	readers, received := make([]*conn, 6), map[*conn]int{}
	for i := range readers {
		readers[i] = unconnected(s)
	}
	for round := range rounds {
		var reading []*conn
		for _, c := range readers {
			c.loop.now += time.Second
			c.advanceOutputTurn()
			if !c.isPaused() && c.AdmitOutput(message) {
				c.PushOwned(make([]byte, message), &testOwner{total: new(atomic.Int64)})
				reading = append(reading, c)
			}
		}
		if len(reading) > 3 {
			t.Fatalf("round %d: %d readers got a message", round, len(reading))
		}
		for _, c := range reading {
			c.waitASecond()
		}
		if copied := s.outboundBytes.Load(); copied > 3*message {
			t.Fatalf("round %d: %d bytes were copied", round, copied)
		}
		for _, c := range reading {
			c.readAll()
			received[c]++
		}
	}
	for i, c := range readers {
		if received[c] < rounds/4 {
			t.Errorf("reader %d got %d messages", i, received[c])
		}
		c.discardOutput()
	}
	if u := s.outputBudget.Usage(); u.Used != 0 || u.Waiting != 0 || s.slowConsumersClosed.Load() != 0 {
		t.Errorf("%d readers were closed, and the budget ends as %+v", s.slowConsumersClosed.Load(), u)
	}
}

func TestOutput_ASteadyReaderOfLargeMessagesPassesFrozenOnes(t *testing.T) {
	const message = 1 << 20
	s := serverWithPool(16 << 20)
	deliver := func(c *conn) bool {
		admitted := c.AdmitOutput(message)
		if admitted {
			c.PushOwned(make([]byte, message), &testOwner{total: new(atomic.Int64)})
		}
		c.advanceOutputTurn()
		return admitted
	}
	steady := unconnected(s)
	deliver(steady)
	steady.readAll()
	for range 50 {
		deliver(unconnected(s))
	}
	for range 3 {
		if !deliver(steady) {
			t.Fatalf("the steady reader has to wait: %+v", s.outputBudget.Usage())
		}
		steady.readAll()
	}
	if u := s.outputBudget.Usage(); u.Used != 12*message || u.Waiting != 38 {
		t.Errorf("got %+v", u)
	}
}

func TestOutput_ASlowReaderNeedsNoTurnWhileMemoryIsPlentiful(t *testing.T) {
	c, releases := unconnected(serverWithPool(1<<30)), new(atomic.Int64)
	if !c.AdmitOutput(16 << 20) {
		t.Fatal("the largest frame is refused")
	}
	c.PushOwned(make([]byte, 16<<20), &testOwner{total: releases})
	c.waitASecond()
	if releases.Load() != 1 || c.lastFrameQueued {
		t.Error("the engine's buffer was not released, or the reader was closed")
	}
	c.readAll()
	if c.isPaused() {
		t.Error("the reader waits for a turn")
	}
}
