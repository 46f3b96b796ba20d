package memlimit

import (
	"context"
	"log/slog"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
	"sync/atomic"

	"github.com/mortarmq/mortarmq/internal/budget"
	"github.com/mortarmq/mortarmq/internal/logevent"
)

const (
	// The budgets shrink once the live heap would otherwise exceed maxLivePercent of the heap's limit.
	maxLivePercent = 70
	// They keep at least 1/minClientDivisor of their planned size.
	minClientDivisor = 4
	// Go's soft limit stays at least a third above the live heap, or the collector would never stop.
	headroomDivisor = 3
	// If that would get a container killed or consumers disconnected, a sixteenth has to do.
	minHeadroomDivisor = 16

	// A collection occupies every CPU for tens of milliseconds, and with Go's default a small heap needs one every few
	// thousand requests. So the garbage may reach 1/garbageDivisor of the heap's limit, up to maxGarbageBytes.
	garbageDivisor  = 8
	maxGarbageBytes = 128 * mib
	// Go applies its percentage to at least goMinHeapBytes.
	goMinHeapBytes = 4 * mib
)

// Governor applies a Plan to the running process. State that grows with the data, such as topics and ids, has no
// budget. So after each garbage collection the governor measures it, and makes space: first the budgets shrink, and then
// Go's soft limit rises. While the live heap is small, it makes collections less frequent.
type Governor struct {
	// Pool is the memory that the budgets share.
	Pool *budget.Pool
	// ShardTargetBytes is the size that each shard should have since the limit changed, or 0.
	ShardTargetBytes atomic.Int64

	log          *slog.Logger
	setSoftLimit func(int64) int64 // nil if GOMEMLIMIT is set
	setGCPercent func(int) int     // nil if GOGC is set

	mu          sync.Mutex
	plan        Plan
	socketBytes int64
	stateBytes  int64
	softLimit   int64
	gcPercent   int
	warned      bool
	// consumersAtRisk is set while send queues hold memory that a larger heap would reclaim by disconnecting them.
	consumersAtRisk bool
	// exactSocketBytes is socketBytes before it is rounded to a step.
	exactSocketBytes int64
}

// Govern applies a plan until ctx ends. It does not override GOMEMLIMIT or GOGC.
func Govern(ctx context.Context, plan Plan, log *slog.Logger) *Governor {
	g := &Governor{Pool: budget.NewPool(plan.ClientBytes, log), log: log, plan: plan}
	if os.Getenv("GOMEMLIMIT") == "" {
		g.setSoftLimit = debug.SetMemoryLimit
	}
	if os.Getenv("GOGC") == "" {
		g.setGCPercent = debug.SetGCPercent
	}
	g.adjust(LiveBytes())
	g.awaitCollection(ctx)
	return g
}

// Plan returns the current plan.
func (g *Governor) Plan() Plan {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.plan
}

// ChangePlan replaces the plan with what change makes of it, and returns that.
func (g *Governor) ChangePlan(change func(Plan) Plan) Plan {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.plan = change(g.plan)
	g.ShardTargetBytes.Store(g.plan.shardTargetBytes)
	g.Pool.SetPlannedSize(g.plan.ClientBytes)
	g.adjust(LiveBytes())
	return g.plan
}

// awaitCollection runs adjust after each collection. It uses no timer, so an idle broker is not woken.
func (g *Governor) awaitCollection(ctx context.Context) {
	runtime.AddCleanup(new(*byte), func(ctx context.Context) {
		if ctx.Err() != nil {
			return
		}
		g.mu.Lock()
		g.adjust(LiveBytes())
		g.mu.Unlock()
		g.awaitCollection(ctx)
	}, ctx)
}

// adjust fits the budgets, the soft limit and the pace of collections to the live memory.
func (g *Governor) adjust(live int64) {
	p := &g.plan
	heap := max(p.HeapBytes-g.socketBytes, p.HeapBytes/4)
	state := max(live-g.Pool.Used(), 0)
	g.stateBytes = state
	g.Pool.Resize(max(min(p.ClientBytes, heap/100*maxLivePercent-state), p.ClientBytes/minClientDivisor))

	ceiling := p.maxHeapBytes() - g.socketBytes
	if g.consumersAtRisk {
		ceiling = heap
	}
	wanted := max(heap, min(live+live/headroomDivisor, ceiling), live+live/minHeadroomDivisor)
	if g.setSoftLimit != nil && wanted != g.softLimit {
		g.softLimit = wanted
		g.setSoftLimit(wanted)
	}
	if percent := gcPercentFor(live, p.HeapBytes); g.setGCPercent != nil && percent != g.gcPercent {
		g.gcPercent = percent
		g.setGCPercent(percent)
	}

	if state > p.HeapBytes && !g.warned {
		g.warned = true
		g.log.Warn("the broker's state has outgrown the memory limit; raise the limit",
			logevent.MemoryLimitExceeded.Attr(), "state_bytes", state, "heap_limit_bytes", p.HeapBytes,
			"limit_bytes", p.Limit)
	} else if state < p.HeapBytes/2 {
		g.warned = false
	}
}

// gcPercentFor returns the GOGC for a live heap. It is a multiple of 100, because each change stops the world.
func gcPercentFor(live, heapLimit int64) int {
	garbage := min(heapLimit/garbageDivisor, maxGarbageBytes)
	return 100 * int(max(garbage/max(live, goMinHeapBytes), 1))
}

// LiveBytes returns the memory of Go's runtime that the last collection could not free.
func LiveBytes() (total int64) {
	samples := []metrics.Sample{
		{Name: "/gc/heap/live:bytes"}, {Name: "/memory/classes/heap/stacks:bytes"},
		{Name: "/memory/classes/metadata/other:bytes"}, {Name: "/memory/classes/other:bytes"},
	}
	metrics.Read(samples)
	for _, s := range samples {
		total += int64(s.Value.Uint64())
	}
	return total
}
