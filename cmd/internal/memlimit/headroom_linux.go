package memlimit

import (
	"context"
	"runtime"
	"runtime/metrics"
	"time"

	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/internal/headroom"
)

const (
	// Lasting state may always fill minUsablePercent of a container, although a small one has a wider margin.
	minUsablePercent = 90
	// After a collection that the gate has requested, the next one waits collectionPauseFactor times as long as that
	// took. Clients that repeat a refused creation therefore cannot keep the collector busy.
	collectionPauseFactor = 20
)

// HeadroomMeter measures how much more lasting state fits in the process.
type HeadroomMeter struct {
	// Gate admits creations by the measurements.
	Gate *headroom.Gate

	governor *Governor
	requests chan struct{}
}

// MeasureHeadroom measures after each garbage collection, until ctx ends.
func MeasureHeadroom(ctx context.Context, g *Governor) *HeadroomMeter {
	m := &HeadroomMeter{governor: g, requests: make(chan struct{}, 1)}
	m.Gate = headroom.NewGate(m.measure(), m.Request, g.log)
	m.awaitCollection(ctx)
	go m.collectOnRequest(ctx)
	return m
}

// FollowPlan applies a changed limit at once, and asks for a collection to measure the latest creations.
func (m *HeadroomMeter) FollowPlan() {
	m.Gate.Update(m.measure())
	m.Request()
}

// Request asks for a new measurement, and does not wait for it.
func (m *HeadroomMeter) Request() {
	select {
	case m.requests <- struct{}{}:
	default:
	}
}

func (m *HeadroomMeter) collectOnRequest(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-m.requests:
			start := time.Now()
			runtime.GC()
			_ = ctxtime.Sleep(ctx, collectionPauseFactor*time.Since(start))
		}
	}
}

func (m *HeadroomMeter) awaitCollection(ctx context.Context) {
	runtime.AddCleanup(new(*byte), func(ctx context.Context) {
		if ctx.Err() == nil {
			m.awaitCollection(ctx)
			m.Gate.Update(m.measure())
		}
	}, ctx)
}

func (m *HeadroomMeter) measure() headroom.Measurement {
	// What the budgets hold is in transit, and they shrink as the state grows.
	state := max(LiveBytes()-m.governor.Pool.Used(), 0)
	plan := m.governor.Plan()
	measured := plan.headroom(state, residentOffHeapBytes())
	if plan.host.Cgroup < plan.host.Installed {
		measured.UnoccupiedBytes = m.governor.unoccupiedBytes(ResidentBytes())
	}
	return measured
}

// headroom returns what is left beside so much live state, and so much memory outside the heap.
func (p Plan) headroom(stateBytes, offHeapBytes int64) headroom.Measurement {
	usable := p.Limit
	if p.host.Cgroup < p.host.Installed { // also beside a lower memory_limit_bytes, which state has always been able to exceed
		usable = max(usable, p.host.Cgroup/100*minUsablePercent)
	}
	// The rest of the heap is for garbage.
	maxLive := (usable - offHeapBytes) / (headroomDivisor + 1) * headroomDivisor
	return headroom.Measurement{LimitBytes: p.Limit, FreeBytes: maxLive - stateBytes, UsedBytes: stateBytes}
}

// residentOffHeapBytes returns the resident memory that Go's runtime does not manage: code and the shards' buffers.
func residentOffHeapBytes() int64 {
	samples := []metrics.Sample{{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}}
	metrics.Read(samples)
	managed := int64(samples[0].Value.Uint64() - samples[1].Value.Uint64())
	// The difference is too low while the runtime has pages that it never touched.
	return max(ResidentBytes()-managed, overheadBytes)
}
