package coord

import "time"

const (
	// After a deletion or a purge, quarantined hidden topics are tidied every quickTidyEvery, for at most quickTidyFor.
	// The regular checks do whatever remains.
	quickTidyEvery = 100 * time.Millisecond
	quickTidyFor   = 30 * time.Second
)

// quickTidy paces the extra checks that end a hidden topic's quarantine once its damaged messages are gone. That takes
// several steps, and backups are refused until the last one.
type quickTidy struct{ next, until time.Duration }

func (q *quickTidy) begin(now time.Duration) { q.next, q.until = now, now+quickTidyFor }

// tick calls tidy if it is due, and returns when it is due again. It ends early if tidy returns false.
func (q *quickTidy) tick(now time.Duration, tidy func() bool) (next time.Duration, due bool) {
	if now >= q.next && now < q.until {
		q.next = now + quickTidyEvery
		if !tidy() {
			q.until = 0
		}
	}
	return q.next, now < q.until
}
