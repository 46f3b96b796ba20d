package group

import "time"

// idleClock measures how long a group has been unused. It is not persisted, and a new machine starts at zero. A restart
// or a failover can therefore postpone an expiry but never hasten it, and time in which no consumer could have
// connected does not count.
type idleClock struct {
	running             bool
	since               time.Duration
	nextExpireRequestAt time.Duration // Expire is not repeated before it
}

// trackIdle starts or stops the idle clock after the membership may have changed.
func (m *Machine) trackIdle(now time.Duration) {
	if idle := len(m.members) == 0 && len(m.pendingJoins) == 0 && m.inFlight.uncommittedChanges == 0; idle != m.idle.running {
		m.idle = idleClock{running: idle, since: now}
	}
	if at, ok := m.expiresAt(); ok {
		m.wakeNoLaterThan(at)
	}
}

func (m *Machine) expiresAt() (time.Duration, bool) {
	return max(m.idle.since+m.opts.IdleExpiry, m.idle.nextExpireRequestAt), m.idle.running && m.opts.IdleExpiry > 0
}

func (m *Machine) tickIdle(now time.Duration, fx *Effects) {
	if at, ok := m.expiresAt(); ok && at <= now {
		m.idle.nextExpireRequestAt = now + ProposeRetry
		fx.add(Effect{Kind: Expire})
	}
}

// Idle returns how long the group has been without members and unused, as far as this machine has seen.
func (m *Machine) Idle(now time.Duration) time.Duration {
	if !m.idle.running {
		return 0
	}
	return now - m.idle.since
}
