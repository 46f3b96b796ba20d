package coord

import "time"

const (
	// After a topic is deleted or purged, the cleanup of quarantined hidden topics runs every
	// quarantineCleanupInterval, for at most quarantineCleanupDuration. The regular checks of compaction and retention
	// do whatever remains.
	quarantineCleanupInterval = 100 * time.Millisecond
	quarantineCleanupDuration = 30 * time.Second
)

// quarantineCleanup schedules frequent extra checks after a deletion or a purge, which may have removed the damaged
// messages of a quarantined hidden topic. Ending that quarantine takes several checks, and backups are refused until it
// has ended.
type quarantineCleanup struct{ nextRunAt, endAt time.Duration }

func (q *quarantineCleanup) begin(now time.Duration) {
	q.nextRunAt, q.endAt = now, now+quarantineCleanupDuration
}

// tick calls cleanUp if it is due, and returns when it is due again. It ends early if cleanUp returns false.
func (q *quarantineCleanup) tick(now time.Duration, cleanUp func() bool) (next time.Duration, due bool) {
	if now >= q.nextRunAt && now < q.endAt {
		q.nextRunAt = now + quarantineCleanupInterval
		if !cleanUp() {
			q.endAt = 0
		}
	}
	return q.nextRunAt, now < q.endAt
}
