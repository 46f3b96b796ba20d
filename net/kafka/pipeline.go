package kafka

import (
	"sync"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/internal/container"
)

// pipeline holds a connection's Produce requests until their responses are written, in order. The reading goroutine pushes them. Both it
// and a writer goroutine, started by the first request, write responses.
type pipeline struct {
	// slots has a token for each request, and open counts them.
	slots chan struct{}
	open  sync.WaitGroup
	// inline is set while the reading goroutine runs the engine. It writes responses next, so the writer need not be woken.
	inline     atomic.Bool
	wake, stop chan struct{}

	// writing is held while responses are popped and written.
	writing sync.Mutex

	mu    sync.Mutex
	queue container.Deque[*produce]
}

// takeSlot waits until the connection may have another Produce request in progress. push must follow.
func (c *conn) takeSlot() {
	p := &c.pipeline
	if p.slots == nil {
		p.slots, p.wake, p.stop = make(chan struct{}, maxPipelined), make(chan struct{}, 1), make(chan struct{})
		go c.writeLoop()
	}
	if len(p.slots) == cap(p.slots) {
		c.flush()
	}
	p.slots <- struct{}{}
}

func (p *pipeline) push(r *produce) {
	p.open.Add(1)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.queue.Push(r)
}

// popFinished returns the oldest request if it is finished, or nil.
func (p *pipeline) popFinished() *produce {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.queue.Len() == 0 || !(*p.queue.Front()).finished.Load() {
		return nil
	}
	return p.queue.Pop()
}

// wait returns when every response has been written.
func (p *pipeline) wait() { p.open.Wait() }

func (p *pipeline) close() {
	if p.wait(); p.stop != nil {
		close(p.stop)
	}
}

func (c *conn) writeLoop() {
	for {
		select {
		case <-c.pipeline.wake:
			c.writeFinished()
		case <-c.pipeline.stop:
			return
		}
	}
}

// writeFinished writes the responses that are next in order. After a failure it closes the connection and discards them.
func (c *conn) writeFinished() {
	p := &c.pipeline
	p.writing.Lock()
	defer p.writing.Unlock()
	buf, n, hangUp := getBuffer(0), 0, false
	defer putBuffer(buf)
	for r := p.popFinished(); r != nil; r = p.popFinished() {
		if resp, ok := r.response(); r.acks != 0 {
			*buf = appendResponse(*buf, r.header, resp)
		} else if !ok {
			hangUp = true // the only way to tell a producer that reads no responses
		}
		n++
	}
	if len(*buf) > 0 && c.write(*buf) != nil || hangUp {
		_ = c.tcp.Close()
	}
	for range n {
		<-p.slots
		p.open.Done()
	}
}
