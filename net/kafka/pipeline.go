package kafka

import (
	"sync"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/internal/container"
)

// pipeline holds a connection's Produce requests until their responses are written, in order. The reading goroutine pushes them. Both it
// and a writer goroutine, started by the first request, write responses.
type pipeline struct {
	// slots has a token for each request, and inFlight counts them.
	slots    chan struct{}
	inFlight sync.WaitGroup
	// reservedBytes is the memory that they are charged for.
	reservedBytes atomic.Int64
	// hadRefusal is set once a batch has been refused, before any later batch of its partition is appended.
	hadRefusal atomic.Bool
	// runningInline is set while the reading goroutine runs the engine. It writes responses next, so the writer need
	// not be woken.
	runningInline atomic.Bool
	wake, stop    chan struct{}

	// writeMu is held while responses are popped and written. It guards timedOut, after which none is written.
	writeMu  sync.Mutex
	timedOut bool

	mu    sync.Mutex
	queue container.Deque[*pendingProduce]
}

// acquirePipelineSlot waits until the connection may have another Produce request in progress. push must follow.
func (c *conn) acquirePipelineSlot() {
	p := &c.pipeline
	if p.slots == nil {
		p.slots, p.wake, p.stop = make(chan struct{}, maxPipelined), make(chan struct{}, 1), make(chan struct{})
		go c.writeLoop()
	}
	if len(p.slots) == cap(p.slots) {
		c.flushIngress()
	}
	p.slots <- struct{}{}
}

func (p *pipeline) push(r *pendingProduce) {
	p.inFlight.Add(1)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.queue.Push(r)
}

// at returns the request that has i others before it, or nil.
func (p *pipeline) at(i int) *pendingProduce {
	p.mu.Lock()
	defer p.mu.Unlock()
	if i >= p.queue.Len() {
		return nil
	}
	return *p.queue.At(i)
}

func (p *pipeline) oldest() *pendingProduce { return p.at(0) }

// pop removes the oldest request, and returns the next one or nil.
func (p *pipeline) pop() *pendingProduce {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.queue.Pop()
	if p.queue.Len() == 0 {
		return nil
	}
	return *p.queue.Front()
}

// wait returns when every response has been written.
func (p *pipeline) wait() { p.inFlight.Wait() }

func (p *pipeline) close() {
	p.wait()
	if p.stop != nil {
		close(p.stop)
	}
}

func (c *conn) writeLoop() {
	for {
		select {
		case <-c.pipeline.wake:
			c.writeFinishedResponses()
		case <-c.pipeline.stop:
			return
		}
	}
}

// writeFinishedResponses writes the responses that are next in order. After a failure it closes the connection and
// discards them.
func (c *conn) writeFinishedResponses() {
	p := &c.pipeline
	p.writeMu.Lock()
	defer p.writeMu.Unlock()
	buf, n, hangUp := getBuffer(0), 0, false
	defer putBuffer(buf)
	// A request stays queued, where the watchdog sees it, while its response is built. That may read the log.
	for r := p.oldest(); r != nil && r.finished.Load(); r = p.pop() {
		if n++; p.timedOut {
			continue
		}
		hangUp = hangUp || r.mustReconnect.Load()
		if resp, ok := r.buildResponse(); r.acks != 0 {
			*buf = appendResponse(*buf, r.requestHeader, resp)
		} else if !ok {
			hangUp = true // the only way to tell a producer that reads no responses
		}
	}
	if (len(*buf) > 0 && c.write(*buf) != nil) || hangUp {
		_ = c.tcp.Close()
	}
	for range n {
		<-p.slots
		p.inFlight.Done()
	}
}

// timeOutPipeline responds to the submitted requests without waiting for the engine. They stay queued until it has
// finished them, because it owns their frames and results.
func (c *conn) timeOutPipeline() {
	p := &c.pipeline
	p.writeMu.Lock()
	defer p.writeMu.Unlock()
	p.timedOut = true
	var frames []byte
	for i, r := 0, p.oldest(); r != nil && r.watchdogDeadline.started(); i, r = i+1, p.at(i+1) {
		if r.acks != 0 {
			frames = appendResponse(frames, r.requestHeader, r.responseSoFar())
		}
	}
	if len(frames) > 0 {
		_ = c.write(frames) // the connection is closed either way
	}
}
