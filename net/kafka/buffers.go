package kafka

import (
	"math/bits"
	"sync"
	"time"
)

// inflateBuffers pools the scratch buffers for decompression, each of which grows to the size of a batch. They start
// large because the Java client's compressed frames do not state their decompressed size. The zstd and LZ4 decoders are
// fast on such frames only if the buffer has a whole block of spare space.
var inflateBuffers = sync.Pool{New: func() any { return new(make([]byte, 0, 1<<20)) }}

// timerPool holds stopped timers.
var timerPool sync.Pool

// getTimer is time.NewTimer with a reused timer. The caller returns it with putTimer.
func getTimer(d time.Duration) *time.Timer {
	t, ok := timerPool.Get().(*time.Timer)
	if !ok {
		return time.NewTimer(d)
	}
	t.Reset(d)
	return t
}

func putTimer(t *time.Timer) {
	t.Stop()
	timerPool.Put(t)
}

// bufferPools[i] holds buffers with a capacity of at least 1<<i. Larger ones are left to the garbage collector.
var bufferPools [26]sync.Pool

func bufferClass(n int) int { return bits.Len(uint(max(n, 512) - 1)) }

// bufferCapacity returns the memory of a new buffer for n bytes.
func bufferCapacity(n int) int {
	if class := bufferClass(n); class < len(bufferPools) {
		return 1 << class
	}
	return n
}

// getBuffer returns an empty buffer with a capacity of at least n bytes.
func getBuffer(n int) *[]byte {
	if class := bufferClass(n); class < len(bufferPools) {
		if b, ok := bufferPools[class].Get().(*[]byte); ok {
			return b
		}
	}
	b := make([]byte, 0, bufferCapacity(n))
	return &b
}

// growBuffer returns a buffer that has b's contents and capacity for n more bytes. That is b itself if it is large
// enough. b may be nil. Growing by append would bypass the pools.
func growBuffer(b *[]byte, n int) *[]byte {
	if b == nil {
		return getBuffer(n)
	}
	if cap(*b)-len(*b) >= n {
		return b
	}
	larger := getBuffer(len(*b) + n)
	*larger = append(*larger, *b...)
	putBuffer(b)
	return larger
}

func putBuffer(b *[]byte) {
	if class := bits.Len(uint(cap(*b))) - 1; class < len(bufferPools) {
		*b = (*b)[:0]
		bufferPools[class].Put(b)
	}
}
