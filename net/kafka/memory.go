package kafka

import (
	"math/bits"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/semaphore"
)

// Memory budgets of the whole listener, in bytes.
const (
	// Requests of up to maxSmallRequestBytes have their own budget, and reserve memory only once they have fully
	// arrived. A connection that stalls in the middle of a large request therefore cannot delay small requests.
	maxSmallRequestBytes = 16 << 10
	smallRequestBudget   = 32 << 20
	produceBudget        = 256 << 20
	// lightProducerBudget is for the Produce requests of connections that have at most maxLightConnBytes in
	// progress, so that they do not wait behind busy producers. When it is exhausted, requests use the other budgets.
	lightProducerBudget = 32 << 20
	maxLightConnBytes   = 64 << 10
	// Produce requests above hugeRequestBytes have a budget of their own, so that a few stalled ones cannot hold up
	// requests of ordinary size.
	hugeRequestBytes  = 2 << 20
	hugeRequestBudget = 2 * maxProduceBytes
	// decodedRequestBudget is for requests other than Produce that are larger than maxSmallRequestBytes. Each reserves
	// decodedSizeFactor times its size, because its decoded structs can be that much larger than its encoding.
	decodedRequestBudget = 256 << 20
	decodedSizeFactor    = 64
	// loginBudget is for requests above maxSmallRequestBytes that arrive before login. When it is exhausted, they are
	// refused.
	loginBudget = 32 << 20
	fetchBudget = 256 << 20
	// readAheadBudget is separate, so that speculative reads take no memory from actual requests.
	readAheadBudget = 64 << 20
)

type memoryBudgets struct {
	smallRequests, lightProducers, produce, hugeRequests, decodedRequests, login, fetch, readAhead *semaphore.Weighted
	// decompressionSlots has a token for each batch that is being decompressed.
	decompressionSlots chan struct{}
	// borrowedReadCount is the number of the engine's read buffers that Fetch responses currently hold.
	borrowedReadCount atomic.Int32
}

func newMemoryBudgets() *memoryBudgets {
	return &memoryBudgets{
		smallRequests:      semaphore.NewWeighted(smallRequestBudget),
		produce:            semaphore.NewWeighted(produceBudget),
		decodedRequests:    semaphore.NewWeighted(decodedRequestBudget),
		hugeRequests:       semaphore.NewWeighted(hugeRequestBudget),
		login:              semaphore.NewWeighted(loginBudget),
		fetch:              semaphore.NewWeighted(fetchBudget),
		readAhead:          semaphore.NewWeighted(readAheadBudget),
		decompressionSlots: make(chan struct{}, maxConcurrentInflates),
		lightProducers:     semaphore.NewWeighted(lightProducerBudget),
	}
}

// forProduce returns the reservation that a Produce request above maxSmallRequestBytes needs.
func (m *memoryBudgets) forProduce(size int) reservation {
	if size > hugeRequestBytes {
		return reservation{m.hugeRequests, int64(size)}
	}
	return reservation{m.produce, int64(size)}
}

// reservation is a number of bytes in a memory budget.
type reservation struct {
	budget *semaphore.Weighted
	bytes  int64
}

func (c *reservation) release() {
	if c.bytes > 0 {
		c.budget.Release(c.bytes)
		c.bytes = 0
	}
}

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
