package engine

import "github.com/mortarmq/mortarmq/ring"

// These constants set how much pool memory is touched in advance, so that its page faults do not delay commits. On a
// machine with few CPUs, even a page fault on another thread causes such a delay. At startup the engine touches enough
// for the cache of recent rounds (Options.TailBytes), because any steady load fills that cache.
const (
	// maxPrefaultedPoolBytes bounds the memory that all shards together fault in at startup. It keeps an idle broker
	// under 100 MB.
	maxPrefaultedPoolBytes = 64 << 20
	// poolSpareBytes is how much unused memory all shards together keep faulted in. Each shard keeps at least
	// minPoolSpareBytes.
	poolSpareBytes    = 8 << 20
	minPoolSpareBytes = 2 << 20
)

// newPool returns a buffer pool for one shard. The parameter shards is the engine's number of shards. Published and
// replicated rounds, writeback and cold reads all use it.
func (o *Options) newPool(shards int) *ring.Pool {
	p := ring.NewPoolFrom(o.Heap, o.MemoryBytes)
	p.SetTarget(o.MemoryTargetBytes)
	if o.TinyRuns && !o.Stepped {
		p.SetPoison(true)
	}
	if !o.Stepped {
		n := int64(shards)
		p.Reserve(min(o.TailBytes, maxPrefaultedPoolBytes)/n, max(poolSpareBytes/n, minPoolSpareBytes))
	}
	return p
}
