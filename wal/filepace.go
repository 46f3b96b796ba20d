package wal

import "time"

const (
	// maxFileGap is the longest wait between two files. It lets each finish before the next starts. A longer one would
	// spare no commit, and only hold memory and journal space.
	maxFileGap = 5 * time.Millisecond
	// minFileGap is the shortest wait that is worth a wake-up.
	minFileGap = 100 * time.Microsecond
	// minSpreadTime is how long a budget must last at the current rate for its work to be spread at all. Under heavier
	// traffic the disk is busy anyway, and finishing early leaves more slack.
	minSpreadTime = 2 * time.Second
	// queueDrainBytes is the budget of a queue that has no limit of its own.
	queueDrainBytes = 64 << 20
	// rateWindow is the time over which the rate of rounds is measured.
	rateWindow = 250 * time.Millisecond
)

// filePace spreads work on many files over a budget of time and of committed bytes, whichever runs out first. A commit
// then waits for at most one file's I/O, and not for a queue of them.
//
// The gap between two files is the time left divided by the files left. Work that was held up is therefore spread
// again instead of catching up in a burst, and it speeds up as the budget runs out. The zero value sets no pace.
type filePace struct {
	// The work should end by endsAt, and before roundMeter.totalBytes reaches endsAtBytes. That is budgetBytes after it
	// began.
	endsAt                   time.Duration
	endsAtBytes, budgetBytes int64
	lastStartAt              time.Duration
}

// begin sets the budget, from now on.
func (p *filePace) begin(s *Store, maxDuration time.Duration, maxBytes int64) {
	p.endsAt, p.endsAtBytes, p.budgetBytes = s.now+maxDuration, s.rounds.totalBytes+maxBytes, maxBytes
}

// timeLeft returns how long the rest of the work may take, or 0 if it must run at full speed.
func (p *filePace) timeLeft(s *Store) time.Duration {
	if !s.mayTakeTime() || s.rounds.timeToAdd(p.budgetBytes) < minSpreadTime {
		return 0
	}
	return max(min(p.endsAt-s.now, s.rounds.timeToAdd(p.endsAtBytes-s.rounds.totalBytes)), 0)
}

// tryStart reports whether the next of filesLeft files may start, and counts it if so. Otherwise it makes the store's
// Step ask to be called in time.
func (p *filePace) tryStart(s *Store, filesLeft int) bool {
	gap := min(p.timeLeft(s)/time.Duration(filesLeft), maxFileGap)
	if at := p.lastStartAt + gap; gap >= minFileGap && s.now < at {
		s.nextFileAt = min(s.nextFileAt, at)
		return false
	}
	p.lastStartAt = s.now
	return true
}

// tryStartQueued is tryStart for a queue that is refilled at any time. Its pace grows with its length, so it never
// holds more than arrives within drainTime.
func (p *filePace) tryStartQueued(s *Store, length int, drainTime time.Duration) bool {
	p.begin(s, drainTime, queueDrainBytes)
	return p.tryStart(s, length)
}

// mayTakeTime reports whether work on files may be spread: there are commits to protect, and nobody waits for it.
func (s *Store) mayTakeTime() bool {
	awaited := s.sweep.isAwaited() || s.purger.onPurged != nil || s.spaceWaiters.diskFull
	return !awaited && !s.writer.isUrgent() && s.o.Budgets.Commits.IsRecent(s.now)
}

// roundMeter measures how fast rounds are added. It counts their memory, which for a round with one small message is a
// whole block. They take about as much of the journal.
type roundMeter struct {
	totalBytes int64
	// The current window began at windowStartedAt, with a total of bytesAtWindowStart. lastWindowBytes is what the one
	// before it added, scaled to the length rateWindow.
	windowStartedAt                     time.Duration
	bytesAtWindowStart, lastWindowBytes int64
}

func (m *roundMeter) add(r *Round) { m.totalBytes += int64(r.MemoryBytes()) }

// step begins a new window if one is due.
func (m *roundMeter) step(now time.Duration) {
	elapsed := now - m.windowStartedAt
	if elapsed < rateWindow {
		return
	}
	m.lastWindowBytes = int64(float64(m.totalBytes-m.bytesAtWindowStart) * float64(rateWindow) / float64(elapsed))
	m.windowStartedAt, m.bytesAtWindowStart = now, m.totalBytes
}

// timeToAdd estimates how long adding that many bytes will take, up to an hour. A burst counts before its window ends.
func (m *roundMeter) timeToAdd(bytes int64) time.Duration {
	windowBytes := max(m.lastWindowBytes, m.totalBytes-m.bytesAtWindowStart, 1)
	return time.Duration(min(float64(max(bytes, 0))/float64(windowBytes)*float64(rateWindow), float64(time.Hour)))
}
