package link

import (
	"bytes"
	"math/bits"
	"sync"
)

// A gateway keeps no large buffer for an idle session, so its sessions share them. Allocating one for each large frame
// and message would make garbage collection the main cost of a delivery.

const (
	// classBits divides each power of two into 1<<classBits sizes. A buffer is then at most an eighth larger than the
	// bytes that are charged for it.
	classBits = 3
	// maxPooledBits leaves buffers of 1<<maxPooledBits bytes or more to the garbage collector.
	maxPooledBits = 23
)

var bufferPools [maxPooledBits << classBits]sync.Pool

// poolFor returns the pool of the smallest buffers that hold n bytes, and their size. The pool is nil if there is none.
func poolFor(n int) (pool *sync.Pool, size int) {
	if n <= smallBufferSize || n >= 1<<maxPooledBits {
		return nil, n
	}
	shift := bits.Len(uint(n-1)) - 1 - classBits
	steps := (n - 1) >> shift
	return &bufferPools[shift<<classBits+steps], (steps + 1) << shift
}

// GetBuffer returns n bytes with any content.
func GetBuffer(n int) []byte {
	pool, size := poolFor(n)
	if pool != nil {
		if b, ok := pool.Get().(*[]byte); ok {
			return (*b)[:n]
		}
	}
	return make([]byte, n, size)
}

// PutBuffer lets GetBuffer reuse b, of which nothing may be in use.
func PutBuffer(b []byte) {
	if pool, size := poolFor(cap(b)); pool != nil && size == cap(b) {
		pool.Put(new(b))
	}
}

// CloneToBuffer is bytes.Clone, with a result from GetBuffer if b is large.
func CloneToBuffer(b []byte) []byte {
	if len(b) <= smallBufferSize {
		return bytes.Clone(b)
	}
	return append(GetBuffer(len(b))[:0], b...)
}
