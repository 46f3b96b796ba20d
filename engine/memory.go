package engine

import "github.com/mortarmq/mortarmq/ring"

// These constants size the memory that is faulted in before it is needed. Any steady load fills the tail cache, so that
// much is prepared at startup: on a machine with few CPUs, even a page fault on another thread can delay a commit.
const (
	// maxInitialPoolBytes, for all shards together, keeps an idle broker under 100 MB.
	maxInitialPoolBytes = 64 << 20
	// poolSpareBytes are kept ready for further growth by all shards together, and at least minPoolSpareBytes by each.
	poolSpareBytes    = 8 << 20
	minPoolSpareBytes = 2 << 20
)

// newPool returns the pool of one of the engine's shards. Published and replicated rounds, writeback and cold reads all
// use it.
func (o *Options) newPool(shards int) *ring.Pool {
	p := ring.NewPoolFrom(o.Heap, o.MemoryBytes)
	if !o.Stepped {
		n := int64(shards)
		p.Reserve(min(o.TailBytes, maxInitialPoolBytes)/n, max(poolSpareBytes/n, minPoolSpareBytes))
	}
	return p
}
