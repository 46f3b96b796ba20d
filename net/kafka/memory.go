package kafka

import (
	"math/bits"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/semaphore"
)

// Memory budgets of the whole listener, in bytes.
const (
	// Requests up to smallRequestBytes are charged once they have arrived, and to their own budget. Connections that stall in the middle of a
	// large request therefore cannot hold them up.
	smallRequestBytes = 16 << 10
	smallBudget       = 32 << 20
	produceBudget     = 256 << 20
	// lightBudget is for the first lightConnectionBytes of each connection's Produce requests. Nobody waits for it.
	lightBudget          = 32 << 20
	lightConnectionBytes = 64 << 10
	// Produce requests above hugeRequestBytes have a budget of their own, so that a few stalled ones cannot hold up those of ordinary size.
	hugeRequestBytes = 2 << 20
	hugeBudget       = 2 * maxProduceBytes
	// Larger requests other than Produce are charged decodedFactor times their size, because kmsg's structs are that much larger than their
	// encoding at worst.
	decodedBudget = 256 << 20
	decodedFactor = 64
	// loginBudget is for larger requests before login. Nobody waits for it.
	loginBudget = 32 << 20
	fetchBudget = 256 << 20
	// readAheadBudget is separate, so that requests that may never come take nothing from those that have.
	readAheadBudget = 64 << 20
)

type memory struct {
	small, light, produce, huge, decoded, login, fetch, readAhead *semaphore.Weighted
	// inflating has a token for each batch that is being decompressed.
	inflating chan struct{}
	// loans counts the reads whose memory responses have borrowed from the engine.
	loans atomic.Int32
}

func newMemory() *memory {
	return &memory{
		small: semaphore.NewWeighted(smallBudget), produce: semaphore.NewWeighted(produceBudget), decoded: semaphore.NewWeighted(decodedBudget),
		huge: semaphore.NewWeighted(hugeBudget), login: semaphore.NewWeighted(loginBudget), fetch: semaphore.NewWeighted(fetchBudget),
		readAhead: semaphore.NewWeighted(readAheadBudget), inflating: make(chan struct{}, inflateSlots),
		light: semaphore.NewWeighted(lightBudget),
	}
}

// forProduce returns the charge for a Produce request that is not small.
func (m *memory) forProduce(size int) charge {
	if size > hugeRequestBytes {
		return charge{m.huge, int64(size)}
	}
	return charge{m.produce, int64(size)}
}

// charge is a share of a budget.
type charge struct {
	budget *semaphore.Weighted
	bytes  int64
}

func (c *charge) release() {
	if c.bytes > 0 {
		c.budget.Release(c.bytes)
		c.bytes = 0
	}
}

// inflateBuffers holds the scratch memory for decompression, which grows to the size of a batch. It starts large
// because Java's frames do not state their size. The zstd decoder then takes its fast path, and the LZ4 decoder avoids
// a copy, only with a whole block to spare.
var inflateBuffers = sync.Pool{New: func() any { return new(make([]byte, 0, 1<<20)) }}

// buffers[i] holds buffers with a capacity of at least 1<<i. Larger ones are left to the garbage collector.
var buffers [26]sync.Pool

// getBuffer returns an empty buffer with room for n bytes.
func getBuffer(n int) *[]byte {
	if class := bits.Len(uint(max(n, 512) - 1)); class < len(buffers) {
		if b, ok := buffers[class].Get().(*[]byte); ok {
			return b
		}
		n = 1 << class
	}
	b := make([]byte, 0, n)
	return &b
}

// growBuffer returns b, which may be nil, or a replacement with room for n more bytes. Growing by append would bypass the pools.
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
	if class := bits.Len(uint(cap(*b))) - 1; class < len(buffers) {
		*b = (*b)[:0]
		buffers[class].Put(b)
	}
}
