package kafka

import (
	"math/bits"
	"sync"
)

// inflateBuffers pools the scratch buffers for decompression, each of which grows to the size of a batch. They start
// large because the Java client's compressed frames do not state their decompressed size. The zstd and LZ4 decoders are
// fast on such frames only if the buffer has a whole block of spare space.
var inflateBuffers = sync.Pool{New: func() any { return new(make([]byte, 0, 1<<20)) }}

// bufferPools[i] holds buffers with a capacity of at least 1<<i. Larger ones are left to the garbage collector.
var bufferPools [26]sync.Pool

// getBuffer returns an empty buffer with a capacity of at least n bytes.
func getBuffer(n int) *[]byte {
	if class := bits.Len(uint(max(n, 512) - 1)); class < len(bufferPools) {
		if b, ok := bufferPools[class].Get().(*[]byte); ok {
			return b
		}
		n = 1 << class
	}
	b := make([]byte, 0, n)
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
