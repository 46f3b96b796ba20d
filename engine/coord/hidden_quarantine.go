package coord

import "time"

const (
	// After a topic is deleted or purged, the cleanup of quarantined hidden topics runs every
	// quarantineCleanupInterval, for at most quarantineCleanupDuration. The regular checks of compaction and retention
	// do whatever remains.
	quarantineCleanupInterval = 100 * time.Millisecond
	quarantineCleanupDuration = 30 * time.Second
)

// quarantineCleanup schedules frequent extra checks of the hidden topics, which store parcels, after a topic is deleted
// or purged. That may have removed the damaged parcels for which a hidden topic is quarantined. Ending the quarantine
// takes several checks, and backups are refused until it has ended.
type quarantineCleanup struct{ nextRunAt, endAt time.Duration }

func (q *quarantineCleanup) begin(now time.Duration) {
	q.nextRunAt, q.endAt = now, now+quarantineCleanupDuration
}

// tick calls cleanUp if it is due, and returns when it is due again. Once cleanUp returns false, no further calls are
// scheduled.
func (q *quarantineCleanup) tick(now time.Duration, cleanUp func() bool) (next time.Duration, due bool) {
	if now >= q.nextRunAt && now < q.endAt {
		q.nextRunAt = now + quarantineCleanupInterval
		if !cleanUp() {
			q.endAt = 0
		}
	}
	return q.nextRunAt, now < q.endAt
}
