package lag

import (
	"time"

	"github.com/mortarmq/mortarmq/internal/stat"
)

const (
	// sampleLifetime is how soon the same message is looked up again, in case the clock was set. shortSampleLifetime
	// applies where compaction or the restore of another replica group may remove the message.
	sampleLifetime      = 10 * time.Minute
	shortSampleLifetime = time.Minute
	// retryInterval is how soon a search that found no message is continued.
	retryInterval = time.Second
	// maxStaleness is how long a sample stands in for the next one, once the group has moved on.
	maxStaleness = 3 * time.Minute
)

// sample is the result of a search for a group's next message in one partition. The zero value means none.
type sample struct {
	from    uint64 // the group's position, as a sequence
	next    stat.MessageAge
	takenAt time.Time
	// copiesEnd is the first sequence from the position on that is not known to be a group copy.
	copiesEnd uint64
}

// after returns the sample that replaces s once a search has found age.
func (s sample) after(done search, age stat.MessageAge, now time.Time) sample {
	next := sample{from: done.from, next: age, takenAt: now, copiesEnd: done.from}
	if s.covers(done.from) {
		next.copiesEnd = max(done.from, s.copiesEnd)
	}
	if next.copiesEnd == done.at.Sequence {
		next.copiesEnd += age.LeadingCopies
	}
	return next
}

// covers reports whether the search has passed through a position.
func (s sample) covers(from uint64) bool {
	return s.from <= from && from <= max(s.from, s.next.Sequence)
}

// lagMs returns the lag of a group that is now at from, or nil if it is unknown.
func (s sample) lagMs(from uint64, now time.Time) *int64 {
	switch elapsed := now.Sub(s.takenAt); {
	case s.next.Found && s.covers(from):
		return new(max(s.next.AgeMs+elapsed.Milliseconds(), 0))
	case (s.next.Found || s.next.AtEnd) && from >= s.from && elapsed < maxStaleness:
		return new(max(s.next.AgeMs, 0))
	}
	return nil
}

// isOutdated reports whether a group that is now at from needs another search.
func (s sample) isOutdated(from uint64, mayBeRemoved bool, now time.Time) bool {
	switch elapsed := now.Sub(s.takenAt); {
	case !s.covers(from):
		return true
	case !s.next.Found:
		return elapsed >= retryInterval
	case mayBeRemoved:
		return elapsed >= shortSampleLifetime
	default:
		return elapsed >= sampleLifetime
	}
}

// resumeAt returns where the next search begins. It does not pass over the same aborted messages again.
func (s sample) resumeAt(from uint64) uint64 {
	if s.covers(from) {
		return max(from, s.next.Sequence)
	}
	return from
}
