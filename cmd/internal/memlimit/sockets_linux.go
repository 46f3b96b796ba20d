package memlimit

import "github.com/mortarmq/mortarmq/internal/sockmem"

// Socket memory counts in steps of 1/socketStepDivisor of the margin, because each new soft limit stops the world.
const socketStepDivisor = 4

// FitSockets implements sockmem.Host. It takes what the sockets hold from the heap, because a container counts both.
func (g *Governor) FitSockets(totalBytes, sendBytes int64) sockmem.Allowances {
	occupied := ResidentBytes() + max(totalBytes-sendBytes, 0)
	g.mu.Lock()
	defer g.mu.Unlock()
	g.exactSocketBytes = totalBytes
	step := margin(g.plan.Limit) / socketStepDivisor
	rounded, atRisk := totalBytes/step*step, sendBytes > g.plan.minSendAllowance()
	if rounded != g.socketBytes || atRisk != g.consumersAtRisk {
		g.socketBytes, g.consumersAtRisk = rounded, atRisk
		g.adjust(LiveBytes())
	}
	return g.plan.socketAllowances(occupied, g.stateBytes)
}

// unoccupiedBytes returns how much more may become resident in a container, which also pays for the sockets' queues.
func (g *Governor) unoccupiedBytes(residentBytes int64) int64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.plan.host.Cgroup/100*minUsablePercent - residentBytes - g.exactSocketBytes
}

// Contended implements sockmem.Host.
func (g *Governor) Contended() bool { return g.Pool.Contended() }

// minSendAllowance is what the send queues may borrow even if no memory is free.
func (p Plan) minSendAllowance() int64 { return margin(p.Limit) / 2 }

// socketAllowances lends the send queues what is free beside occupiedBytes. Except for gateways, they get only what the
// heap can spare before the budgets shrink.
func (p Plan) socketAllowances(occupiedBytes, stateBytes int64) sockmem.Allowances {
	reserve := margin(p.Limit)
	least := p.minSendAllowance()
	free := p.Limit - occupiedBytes
	spareHeap := p.HeapBytes - (p.ClientBytes+stateBytes)/maxLivePercent*100
	return sockmem.Allowances{
		Receive:     p.ReceiveAllowance(),
		Send:        max(min(free, spareHeap)-reserve, least),
		GatewaySend: max(free-reserve, least),
		MaxSend:     max(free, least),
	}
}
