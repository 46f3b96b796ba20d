package engine

import "time"

const (
	// usualPart is by which part of the usual a round may be smaller without a wait, and by which the usual shrinks with a smaller one.
	usualPart = 8
	// joinEvery is how many rounds go by until one waits for all who are open, whether that is usual or not: those whose rounds go in
	// turn would never share one otherwise. For a lone producer that is in vain: each time the rounds until the next
	// try double, maxVain times at most, which keeps the waits out of its 99.9th percentile.
	joinEvery = 64
	maxVain   = 5
)

// commitDelay decides when a shard seals the gathering round, where Options.CommitDelay is set.
//
// A round costs a flush on each node, however small it is. Producers that keep a number of publishes open send the next ones as soon as
// they get answers, so that they fall into two halves, of which one is written while the other gathers. With a delay the next round goes
// when the one before is committed and it has become about as large as the last ones: half as many flushes, each alone at the disk.
type commitDelay struct {
	// most is how long a round waits behind the commit of the one before; 0: it waits for nothing.
	most time.Duration
	// usual is how many records the last rounds had: the most of them, less an eighth for each one since.
	usual int
	// committedAt is when the last round was committed, answered how many records it had. At the next look they become part of open,
	// with what has come meanwhile: the next round has as many if all who got answers send again.
	committedAt    time.Duration
	answered, open int
	// rounds counts to the next wait for all who are open, vain the last such waits that brought nobody.
	rounds, vain int
	// urgent: the gathering round can't grow, or has a publish that must not wait for a quorum.
	urgent bool
	// until is when the gathering round goes at the latest; 0: no clock decides that.
	until time.Duration
}

// holds tells whether the gathering round, which has so many records, is to wait; if not it counts as sealed. behind: one before it
// isn't committed yet.
func (d *commitDelay) holds(now time.Duration, records int, behind bool) bool {
	d.until = 0
	joins := d.rounds >= joinEvery<<d.vain
	if !d.urgent {
		if behind {
			return true
		}
		if d.answered > 0 {
			d.answered, d.open = 0, d.answered+records
		}
		enough := d.usual
		if joins {
			enough = max(enough, d.open)
		}
		if end := d.committedAt + d.most; records < enough-enough/usualPart && now < end {
			d.until = end
			return true
		}
	}
	switch {
	case !joins:
		d.rounds++
	case records > d.usual:
		d.rounds, d.vain = 0, 0
	default:
		d.rounds, d.vain = 0, min(d.vain+1, maxVain)
	}
	d.usual = max(records, d.usual-max(d.usual/usualPart, 1))
	d.urgent = false
	return false
}

// wake returns when the shard has to take its next turn, which is at next without the delay.
func (d *commitDelay) wake(now, next time.Duration) time.Duration {
	switch {
	case d.until == 0:
		return next
	case d.until <= now:
		d.until = 0 // once: if the round can't be sealed then, what it waits for is an event
		return now
	}
	return min(next, d.until)
}

// delays is commitDelay.holds at this moment.
func (s *shard) delays(records int, behind bool) bool {
	return s.delay.most > 0 && !s.closing && s.delay.holds(s.eng.now(), records, behind)
}

// beginDelay notes the commit of a round of so many records.
func (s *shard) beginDelay(records int) {
	if d := &s.delay; d.most > 0 {
		d.committedAt, d.answered = s.eng.now(), records
	}
}
