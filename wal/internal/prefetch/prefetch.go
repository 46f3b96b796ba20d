// Package prefetch overlaps the wait for memory with hashing. xxHash keeps a CPU's arithmetic units busy while its
// memory bus is idle, and a copy or a first read does the opposite.
package prefetch

import "github.com/cespare/xxhash/v2"

const (
	// stepBytes is how much is hashed between two prefetches. A CPU stalls if it has to track more cache lines at once.
	stepBytes = 512
	// leadBytes is how far the prefetches run ahead of a hash of the same memory.
	leadBytes = 4 << 10
)

// Hash writes b to digest. Meanwhile it has the CPU load up to len(b) bytes of next into its cache.
func Hash(digest *xxhash.Digest, b, next []byte) {
	for len(b) >= stepBytes && len(next) >= stepBytes {
		load(next[:stepBytes])
		_, _ = digest.Write(b[:stepBytes]) // it never fails
		b, next = b[stepBytes:], next[stepBytes:]
	}
	_, _ = digest.Write(b)
}

// HashUncached writes the first n bytes of b to digest. It is for memory that is not in the CPU's cache, and of which
// the rest will be hashed next.
func HashUncached(digest *xxhash.Digest, b []byte, n int) {
	Hash(digest, b[:n], b[min(leadBytes, len(b)):])
}
