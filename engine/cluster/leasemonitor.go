package cluster

import (
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/internal/logevent"
)

// LeaseStats describes how often a node's leader lease has expired while it served, since its process started.
type LeaseStats struct {
	// Lease is NodeOptions.Lease, or its default.
	Lease       time.Duration
	Expirations uint64
	// Paused is the total length of the node's own pauses that made the lease expire. An expiry without a pause means
	// that no follower renewed the lease in time.
	Paused time.Duration
}

// LeaseStats returns the figures of the node's leader lease. Any goroutine may call it.
func (n *Node) LeaseStats() LeaseStats {
	m := &n.leaseMonitor
	return LeaseStats{Lease: m.lease, Expirations: m.expirations.Load(), Paused: time.Duration(m.paused.Load())}
}

// leaseMonitor counts the expirations of the leader lease, and finds out whether a pause of this node caused them.
type leaseMonitor struct {
	log         *slog.Logger
	lease       time.Duration
	expirations atomic.Uint64
	paused      atomic.Int64

	// These belong to the control loop, which last resumed from a pause of length lastPause at resumedAt.
	turnBeganAt, lastPause, resumedAt time.Duration
}

// onTurn is called when a turn of the control loop begins.
func (m *leaseMonitor) onTurn(now time.Duration) {
	// A leader takes a turn for each heartbeat, and at least every logPollInterval.
	if gap := now - m.turnBeganAt; m.turnBeganAt != 0 && gap > min(m.lease/2, 2*logPollInterval) {
		m.lastPause, m.resumedAt = gap, now
	}
	m.turnBeganAt = now
}

// onExpiry is called when the node stops serving without a valid lease.
func (m *leaseMonitor) onExpiry(now time.Duration) {
	m.onTurn(now) // the pause may have been within this turn
	pause := m.lastPause
	if now-m.resumedAt > m.lease/2 {
		pause = 0
	}
	m.lastPause = 0
	m.paused.Add(int64(pause))
	m.expirations.Add(1)
	m.log.Warn("the leader lease expired; writes are refused until it is renewed or another node leads",
		logevent.LeaseExpired.Attr(), "lease", m.lease, "paused", pause.Round(time.Millisecond))
}
