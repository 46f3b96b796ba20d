package group

import "time"

// idleClock measures how long a group has been unused. It is not persisted, so a new Machine starts counting from zero.
// A restart or a failover can therefore only postpone the group's expiry. Downtime, during which no consumer could have
// connected, does not count as idle time.
type idleClock struct {
	groupUnused         bool
	unusedSince         time.Duration
	nextExpireRequestAt time.Duration // the earliest time at which the Expire effect is repeated
}

// updateIdleClock starts measuring idle time if the group has just become unused, and stops if it is used again. Call
// it whenever the membership may have changed.
func (m *Machine) updateIdleClock(now time.Duration) {
	if idle := len(m.members) == 0 && len(m.unproposedJoins) == 0 &&
		m.inFlightBatch.uncommittedChangeCount == 0; idle != m.idleClock.groupUnused {
		m.idleClock = idleClock{groupUnused: idle, unusedSince: now}
	}
	if at, ok := m.idleExpiryTime(); ok {
		m.wakeNoLaterThan(at)
	}
}

// idleExpiryTime returns when the next Expire effect is due, or false if the group is in use or never expires.
func (m *Machine) idleExpiryTime() (time.Duration, bool) {
	return max(m.idleClock.unusedSince+m.opts.IdleExpiry, m.idleClock.nextExpireRequestAt), m.idleClock.groupUnused && m.opts.IdleExpiry > 0
}

func (m *Machine) requestExpiryIfIdle(now time.Duration, fx *Effects) {
	if at, ok := m.idleExpiryTime(); ok && at <= now {
		m.idleClock.nextExpireRequestAt = now + ProposeRetry
		fx.add(Effect{Kind: Expire})
	}
}

// Idle returns how long the group has been without members and unused, as far as this machine has seen.
func (m *Machine) Idle(now time.Duration) time.Duration {
	if !m.idleClock.groupUnused {
		return 0
	}
	return now - m.idleClock.unusedSince
}
