package coord

import "time"

const (
	// After a deletion or a purge, quarantined hidden topics are cleaned up at this interval, for at most this
	// duration. The regular checks do whatever remains.
	quarantineCleanupInterval = 100 * time.Millisecond
	quarantineCleanupDuration = 30 * time.Second
)

// quarantineCleanup paces the extra checks that end a hidden topic's quarantine once its damaged messages are gone.
// That takes several steps, and backups are refused until the last one.
type quarantineCleanup struct{ next, until time.Duration }

func (q *quarantineCleanup) begin(now time.Duration) {
	q.next, q.until = now, now+quarantineCleanupDuration
}

// tick calls cleanUp if it is due, and returns when it is due again. It ends early if cleanUp returns false.
func (q *quarantineCleanup) tick(now time.Duration, cleanUp func() bool) (next time.Duration, due bool) {
	if now >= q.next && now < q.until {
		q.next = now + quarantineCleanupInterval
		if !cleanUp() {
			q.until = 0
		}
	}
	return q.next, now < q.until
}
