package memlimit

import (
	"log/slog"
	"testing"

	"github.com/mortarmq/mortarmq/internal/budget"
	"github.com/mortarmq/mortarmq/internal/headroom"
)

func TestPlan_LendsSocketsWhatIsFree(t *testing.T) {
	p := New(Host{Installed: 64 << 30, Cgroup: 512 * mib}, Settings{}, 1)
	for _, c := range []struct{ occupied, state, send, gatewaySend, maxSend int64 }{
		{100, 14, 90, 348, 380}, {400, 14, 48, 48, 80}, {300, 200, 16, 148, 180}, {500, 14, 16, 16, 16},
	} {
		a := p.socketAllowances(c.occupied*mib, c.state*mib)
		if a.Receive != 32*mib || a.Send/mib != c.send || a.GatewaySend/mib != c.gatewaySend || a.MaxSend/mib != c.maxSend {
			t.Errorf("%+v MiB: got %+v", c, a)
		}
	}
}

func TestGovernor_TakesSocketMemoryFromTheHeap(t *testing.T) {
	g := &Governor{
		Pool: budget.NewPool(0, nil), log: slog.New(slog.DiscardHandler), setSoftLimit: func(int64) int64 { return 0 },
		plan: Plan{Limit: 8192 * mib, HeapBytes: 4096 * mib, ClientBytes: 1600 * mib},
	}
	for _, sockets := range []int64{2048 * mib, 0} {
		g.FitSockets(sockets, sockets)
		shrunk := g.Pool.Size() < g.plan.ClientBytes
		if g.softLimit != g.plan.HeapBytes-sockets || shrunk != (sockets > 0) {
			t.Errorf("beside %d bytes, the soft limit is %d and the budgets have %d", sockets, g.softLimit, g.Pool.Size())
		}
	}
}

func TestGovernor_KeepsGarbageOutOfMemoryThatSendQueuesHold(t *testing.T) {
	g := &Governor{
		Pool: budget.NewPool(0, nil), log: slog.New(slog.DiscardHandler), setSoftLimit: func(int64) int64 { return 0 },
		plan: Plan{Limit: 512 * mib, HeapBytes: 360 * mib, ClientBytes: 140 * mib},
	}
	// The sockets leave the heap 264 MiB. Nobody is disconnected for the first 16 MiB of send queues.
	for _, c := range []struct{ send, live, want int64 }{{16, 240, 320}, {64, 240, 264}, {64, 320, 340}, {0, 240, 320}} {
		g.FitSockets(96*mib, c.send*mib)
		g.adjust(c.live * mib)
		if g.softLimit != c.want*mib {
			t.Errorf("%+v MiB: the soft limit is %d MiB", c, g.softLimit/mib)
		}
	}
}

func TestHeadroom_RefusesConnectionsOnceSocketsFillTheContainer(t *testing.T) {
	// The test's own process must fit many times over, because its resident memory counts.
	const container = 64 << 30
	log := slog.New(slog.DiscardHandler)
	g := &Governor{
		Pool: budget.NewPool(0, nil), log: log, plan: New(Host{Installed: 2 * container, Cgroup: container}, Settings{}, 1),
	}
	meter := HeadroomMeter{governor: g}
	for _, c := range []struct {
		socketBytes int64
		full        bool
	}{{0, false}, {container / 4, false}, {container / 4 * 3, true}, {0, false}} {
		g.FitSockets(c.socketBytes, c.socketBytes)
		measured := meter.measure()
		measured.FreeBytes = 0 // state fills the heap, so only the space for garbage is left
		connections := headroom.NewGate(measured, func() {}, log).OpenConnections(container/4, 0)
		if connections.Full() != c.full {
			t.Errorf("beside %d MiB in sockets, %d MiB are unoccupied", c.socketBytes/mib, measured.UnoccupiedBytes/mib)
		}
	}
}
