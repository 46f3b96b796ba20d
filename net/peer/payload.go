package peer

import (
	"math/bits"
	"sync"
)

const (
	minPayloadSizeLog2    = 12 // 4 KiB
	maxPayloadSizeLog2    = 25 // 32 MiB, more than a frame's body
	payloadSizeClassCount = maxPayloadSizeLog2 - minPayloadSizeLog2 + 1

	// maxPooledBytes bounds the bytes of buffers that are kept for reuse.
	maxPooledBytes = 32 << 20
)

// Payload is the memory of a frame that was received. It belongs to the handler until Release.
type Payload struct {
	buf          []byte // the whole buffer
	data         []byte // the part of buf that Bytes returns
	chargedBytes int64  // returned to the budget on Release
	budget       *receiveBudget
	pool         *payloadPool
}

// Bytes returns the payload, which is valid until Release.
func (p *Payload) Bytes() []byte { return p.data }

// Release gives the memory back. It may be called from any goroutine, exactly once.
func (p *Payload) Release() {
	if p.data == nil {
		panic("peer: payload released twice")
	}
	p.data = nil
	p.budget.release(p.chargedBytes)
	p.pool.put(p)
}

// payloadPool keeps buffers for reuse. Their sizes are powers of two.
type payloadPool struct {
	mu          sync.Mutex
	pooledBytes int64
	free        [payloadSizeClassCount][]*Payload
}

func payloadSizeClass(n int) int {
	if n <= 1<<minPayloadSizeLog2 {
		return 0
	}
	return bits.Len(uint(n-1)) - minPayloadSizeLog2
}

// get returns a payload with a buffer of n bytes or more; n is at most 32 MiB.
func (pp *payloadPool) get(n int) *Payload {
	class := payloadSizeClass(n)
	pp.mu.Lock()
	if list := pp.free[class]; len(list) > 0 {
		p := list[len(list)-1]
		list[len(list)-1] = nil
		pp.free[class] = list[:len(list)-1]
		pp.pooledBytes -= int64(len(p.buf))
		pp.mu.Unlock()
		return p
	}
	pp.mu.Unlock()
	return &Payload{pool: pp, buf: make([]byte, 1<<(minPayloadSizeLog2+class))}
}

// grow exchanges p, which is full, for a payload with a buffer of n bytes or more and the same content.
func (pp *payloadPool) grow(p *Payload, n int) *Payload {
	larger := pp.get(n)
	copy(larger.buf, p.buf)
	larger.budget, larger.chargedBytes = p.budget, p.chargedBytes
	pp.put(p)
	return larger
}

func (pp *payloadPool) put(p *Payload) {
	p.data, p.budget = nil, nil
	pp.mu.Lock()
	defer pp.mu.Unlock()
	if pp.pooledBytes+int64(len(p.buf)) > maxPooledBytes {
		return
	}
	class := payloadSizeClass(len(p.buf))
	pp.free[class] = append(pp.free[class], p)
	pp.pooledBytes += int64(len(p.buf))
}

// receiveBudget bounds the bytes that were received on a link and that the handler has not released.
type receiveBudget struct {
	mu         sync.Mutex
	spaceFreed sync.Cond
	limitBytes int64
	usedBytes  int64
	closed     bool
}

func newReceiveBudget(limit int64) *receiveBudget {
	b := &receiveBudget{limitBytes: limit}
	b.spaceFreed.L = &b.mu
	return b
}

// acquire charges n bytes, waiting until they fit the limit or nothing else is charged. It returns false if the budget
// is closed.
func (b *receiveBudget) acquire(n int64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	for !b.closed && b.usedBytes > 0 && b.usedBytes+n > b.limitBytes {
		b.spaceFreed.Wait()
	}
	if b.closed {
		return false
	}
	b.usedBytes += n
	return true
}

// forceAcquire charges n bytes without waiting, even beyond the limit.
func (b *receiveBudget) forceAcquire(n int64) {
	b.mu.Lock()
	b.usedBytes += n
	b.mu.Unlock()
}

func (b *receiveBudget) release(n int64) {
	b.mu.Lock()
	b.usedBytes -= n
	b.mu.Unlock()
	b.spaceFreed.Broadcast()
}

// open prepares the budget for a new connection. The charges of earlier connections remain.
func (b *receiveBudget) open(limit int64) {
	b.mu.Lock()
	b.closed, b.limitBytes = false, limit
	b.mu.Unlock()
}

// close makes waiting and future calls of acquire fail.
func (b *receiveBudget) close() {
	b.mu.Lock()
	b.closed = true
	b.mu.Unlock()
	b.spaceFreed.Broadcast()
}
