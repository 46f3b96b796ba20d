package kafka

import (
	"sync"

	"github.com/mortarmq/mortarmq/internal/budget"
)

// A batch that is being decompressed can take 32 MiB, which no budget counts. There is one shared slot for each
// poolBytesPerSlot of the memory pool.
const poolBytesPerSlot = 96 << 20

// decompressionSlots limit the batches that are decompressed at once. Each channel has a token for each slot in use.
type decompressionSlots struct {
	shared chan struct{}
	// reserved is for small batches, so that they do not wait behind a crowd of large ones.
	reserved chan struct{}

	pool *budget.Pool
	mu   sync.Mutex
	// withheld counts the tokens in shared that stand for slots for which the pool is too small.
	withheld int64
}

func newDecompressionSlots(pool *budget.Pool) *decompressionSlots {
	return &decompressionSlots{
		shared: make(chan struct{}, maxConcurrentInflates), reserved: make(chan struct{}, 1), pool: pool,
	}
}

// fitToPool adjusts the number of shared slots to the memory limit. To withhold a slot, it waits until one is free.
func (d *decompressionSlots) fitToPool() {
	d.mu.Lock()
	defer d.mu.Unlock()
	excess := maxConcurrentInflates - min(max(d.pool.PlannedSize()/poolBytesPerSlot, 1), maxConcurrentInflates)
	for ; d.withheld < excess; d.withheld++ {
		d.shared <- struct{}{}
	}
	for ; d.withheld > excess; d.withheld-- {
		<-d.shared
	}
}

// take waits for a slot for a batch of the given compressed size. The caller frees it by receiving from the result.
func (d *decompressionSlots) take(size int) <-chan struct{} {
	d.fitToPool()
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
