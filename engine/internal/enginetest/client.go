package enginetest

import (
	"bytes"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/protocol"
)

// Client is a connection without a socket: it keeps responses by request and hands pushed frames to the test.
type Client struct {
	id    uint64
	pulls atomic.Int32

	Mu      sync.Mutex
	changed *sync.Cond
	next    uint64
	Answers map[uint64][]byte
	Pushed  []byte
	shut    protocol.ErrorCode
}

var clientIDs atomic.Uint64

func NewClient() *Client {
	c := &Client{id: clientIDs.Add(1), Answers: map[uint64][]byte{}}
	c.changed = sync.NewCond(&c.Mu)
	return c
}

func (c *Client) ID() uint64 { return c.id }

func (c *Client) Flush() {}

func (c *Client) Outstanding() int { return 0 }

func (c *Client) Addr() string { return "test" }

func (c *Client) Pulls() *atomic.Int32 { return &c.pulls }

func (c *Client) PushOwned(frames []byte, owner port.Releaser) {
	c.Push(frames)
	owner.Release()
}

func (c *Client) PushValue(head, value []byte, owner port.Releaser) {
	c.Push(append(head[:len(head):len(head)], value...))
	owner.Release()
}

func (c *Client) Complete(req uint64, frame []byte) {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	if c.Answers[req] != nil {
		panic(fmt.Sprintf("request %d is answered twice", req))
	}
	c.Answers[req] = bytes.Clone(frame)
	c.changed.Broadcast()
}

func (c *Client) CompleteRun(req uint64, frames []byte, size int) {
	for frame := range slices.Chunk(frames, size) {
		c.Complete(req, frame)
		req++
	}
}

func (c *Client) CompleteLast(req uint64, frame []byte) { c.Complete(req, frame) }

func (c *Client) Push(frames []byte) {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	c.Pushed = append(c.Pushed, frames...)
	c.changed.Broadcast()
}

func (c *Client) Shut(code protocol.ErrorCode, _ protocol.Op, _ string) {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	c.shut = code
	c.changed.Broadcast()
}

// NextRequest returns the number of a new request.
func (c *Client) NextRequest() uint64 {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	c.next++
	return c.next - 1
}

// Answer waits for the response to req and returns its payload: an OK's result, or the error.
func (c *Client) Answer(t testing.TB, req uint64) ([]byte, error) {
	t.Helper()
	c.Mu.Lock()
	for c.Answers[req] == nil && c.shut == 0 {
		c.changed.Wait()
	}
	frame, shut := c.Answers[req], c.shut
	c.Mu.Unlock()
	if frame == nil {
		return nil, &protocol.Error{Code: shut, Message: "the connection was closed"}
	}
	op, payload, n, err := protocol.ParseFrame(frame)
	if err != nil || n != len(frame) {
		t.Fatalf("request %d got a bad frame %x: %v", req, frame, err)
	}
	if op == protocol.OpErr {
		var e protocol.ErrFrame
		if err := e.Decode(payload); err != nil {
			t.Fatal(err)
		}
		return nil, &protocol.Error{Code: e.Code, RequestOp: e.RequestOp, Message: string(e.Message)}
	}
	var ok protocol.OKFrame
	if err := ok.Decode(payload); err != nil {
		t.Fatal(err)
	}
	return ok.Result, nil
}

// GiveUp ends the wait for what is pushed, as if the connection had ended.
func (c *Client) GiveUp() {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	c.shut = protocol.CodeInternal
	c.changed.Broadcast()
}

// NextPushed waits for the frame pushed after parsed bytes; false if the connection is shut first.
func (c *Client) NextPushed(parsed int) (op protocol.Op, payload []byte, n int, ok bool) {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	for len(c.Pushed) == parsed && c.shut == 0 {
		c.changed.Wait()
	}
	if len(c.Pushed) == parsed {
		return 0, nil, 0, false
	}
	op, payload, n, err := protocol.ParseFrame(c.Pushed[parsed:])
	return op, payload, n, err == nil && n > 0
}
