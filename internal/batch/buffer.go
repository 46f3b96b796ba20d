package batch

import (
	"math/bits"
	"sync"
	"sync/atomic"
)

// Owner has the buffer in which a Scanner's records lie, and can give it away.
type Owner interface {
	// BufferSize returns the capacity of the buffer.
	BufferSize() int
	// SwapBuffer returns the buffer and continues with spare, which is at least as large.
	SwapBuffer(spare []byte) []byte
}

// buffer is pooled memory that several runs may share.
type buffer struct {
	bytes []byte
	refs  atomic.Int32
}

// Buffers of up to 1<<maxPooledBits bytes are reused. bufferPools[n] has those of at least 1<<n.
const maxPooledBits = 21

var bufferPools [maxPooledBits + 1]sync.Pool

// newBuffer returns a buffer with one reference and a capacity of at least size.
func newBuffer(size int) (b *buffer) {
	if class := bits.Len(uint(size - 1)); class <= maxPooledBits {
		b, _ = bufferPools[class].Get().(*buffer)
		size = 1 << class
	}
	if b == nil {
		b = &buffer{bytes: make([]byte, 0, size)}
	}
	b.refs.Store(1)
	return b
}

func (b *buffer) release() {
	if b.refs.Add(-1) == 0 && cap(b.bytes) > 0 && cap(b.bytes) <= 1<<maxPooledBits {
		bufferPools[bits.Len(uint(cap(b.bytes)))-1].Put(b)
	}
}
