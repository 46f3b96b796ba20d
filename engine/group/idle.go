package group

import "time"

// idleClock measures how long a group has been unused. It is not persisted, and a new machine starts at zero. A restart
// or a failover can therefore postpone an expiry but never hasten it, and time in which no consumer could have
// connected does not count.
type idleClock struct {
	groupUnused         bool
	since               time.Duration
	nextExpireRequestAt time.Duration // Expire is not repeated before it
}

// trackIdle starts or stops the idle clock after the membership may have changed.
func (m *Machine) trackIdle(now time.Duration) {
	if idle := len(m.members) == 0 && len(m.pendingJoins) == 0 && m.inFlightBatch.uncommittedChangeCount == 0; idle != m.idle.groupUnused {
		m.idle = idleClock{groupUnused: idle, since: now}
	}
	if at, ok := m.idleExpiryTime(); ok {
		m.wakeNoLaterThan(at)
	}
}

func (m *Machine) idleExpiryTime() (time.Duration, bool) {
	return max(m.idle.since+m.opts.IdleExpiry, m.idle.nextExpireRequestAt), m.idle.groupUnused && m.opts.IdleExpiry > 0
}

func (m *Machine) tickIdle(now time.Duration, fx *Effects) {
	if at, ok := m.idleExpiryTime(); ok && at <= now {
		m.idle.nextExpireRequestAt = now + ProposeRetry
		fx.add(Effect{Kind: Expire})
	}
}

// Idle returns how long the group has been without members and unused, as far as this machine has seen.
func (m *Machine) Idle(now time.Duration) time.Duration {
	if !m.idle.groupUnused {
		return 0
	}
	return now - m.idle.since
}
