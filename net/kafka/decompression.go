package kafka

import "github.com/mortarmq/mortarmq/internal/budget"

// A batch that is being decompressed can take 32 MiB, which no budget counts. There is one shared slot for each
// poolBytesPerSlot of the memory pool.
const poolBytesPerSlot = 96 << 20

// decompressionSlots limit the batches that are decompressed at once. Each channel has a token for each slot in use.
type decompressionSlots struct {
	shared chan struct{}
	// reserved is for small batches, so that they do not wait behind a crowd of large ones.
	reserved chan struct{}
}

func newDecompressionSlots(pool *budget.Pool) decompressionSlots {
	count := min(max(pool.Size()/poolBytesPerSlot, 1), maxConcurrentInflates)
	return decompressionSlots{shared: make(chan struct{}, count), reserved: make(chan struct{}, 1)}
}

// take waits for a slot for a batch of the given compressed size. The caller frees it by receiving from the result.
func (d decompressionSlots) take(size int) <-chan struct{} {
	reserved := d.reserved
	if size > maxSmallRequestBytes {
		reserved = nil
	}
	select {
	case d.shared <- struct{}{}:
		return d.shared
	case reserved <- struct{}{}:
		return reserved
	}
}
