package kafka

import (
	"sync"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/internal/container"
)

// pipeline holds a connection's Produce requests until their responses are written, in order. The reading goroutine
// pushes the requests. Responses are written by the reading goroutine, or by a writer goroutine that the first request
// starts.
type pipeline struct {
	// slots has a token for each request in progress, which limits their number. inFlight is used to wait for them all.
	slots    chan struct{}
	inFlight sync.WaitGroup
	// hadRefusal is set once any batch on the connection has been refused. It is set before a later batch of the same
	// partition is appended; see ApproveSkip.
	hadRefusal atomic.Bool
	// runningInline is set while the reading goroutine does the engine's work itself; see flushIngress. That goroutine
	// writes the finished responses afterwards, so the writer goroutine need not be woken.
	runningInline atomic.Bool
	wake, stop    chan struct{}

	// writeMu is held while requests are popped and their responses written. It guards timedOut, which is set once
	// timeOutPipeline has responded to the requests. No response is written after that.
	writeMu  sync.Mutex
	timedOut bool
	// hintLimiter is guarded by writeMu too.
	hintLimiter hintLimiter

	mu    sync.Mutex
	queue container.Deque[*pendingProduce]
}

// acquirePipelineSlot waits until the connection may have another Produce request in progress. The caller must then
// call pipeline.push.
func (c *conn) acquirePipelineSlot() {
	p := &c.pipeline
	if p.slots == nil {
		p.slots, p.wake, p.stop = make(chan struct{}, maxPipelinedRequests), make(chan struct{}, 1), make(chan struct{})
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

// at returns the request at index i of the queue, where 0 is the oldest, or nil if there is none.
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

// writeFinishedResponses writes the responses of the finished requests at the front of the pipeline, and removes those
// requests. If the write fails, it closes the connection and the responses are lost.
func (c *conn) writeFinishedResponses() {
	p := &c.pipeline
	p.writeMu.Lock()
	defer p.writeMu.Unlock()
	buf, n, hangUp := getBuffer(0), 0, false
	// Building a response may read the log, and so may hang. The request is popped only afterwards, so that the
	// watchdog still sees it.
	for r := p.oldest(); r != nil && r.finished.Load(); r = p.pop() {
		n++
		if !p.timedOut {
			resp, ok := r.buildResponse()
			if r.acks != 0 {
				buf = resp.appendTo(buf, r.requestHeader)
			}
			resp.release()
			// With acks=0, closing the connection is the only way to report an error.
			hangUp = hangUp || r.mustReconnect.Load() || (r.acks == 0 && !ok)
		}
		r.releaseBatches()
	}
	defer putBuffer(buf)
	if (len(*buf) > 0 && c.write(*buf) != nil) || hangUp {
		_ = c.tcp.Close()
	}
	for range n {
		<-p.slots
		p.inFlight.Done()
	}
}

// timeOutPipeline responds to the submitted Produce requests without waiting for the engine. The requests stay queued
// until the engine has finished them, because the engine still uses their frames and results.
func (c *conn) timeOutPipeline() {
	p := &c.pipeline
	p.writeMu.Lock()
	defer p.writeMu.Unlock()
	p.timedOut = true
	var frames []byte
	for i, r := 0, p.oldest(); r != nil && r.watchdogDeadline.started(); i, r = i+1, p.at(i+1) {
		if r.acks != 0 {
			resp := r.responseSoFar()
			frames = appendResponse(frames, r.requestHeader, &resp.ProduceResponse)
			resp.release()
		}
	}
	if len(frames) > 0 {
		_ = c.write(frames) // the connection is closed either way
	}
}
