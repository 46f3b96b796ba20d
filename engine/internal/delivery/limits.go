package delivery

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/ledger"
	"github.com/mortarmq/mortarmq/engine/metadata"
)

const (
	// rateBurstPeriod is how much unused rate a queue may save up, unless one delivery needs more.
	rateBurstPeriod = 100 * time.Millisecond
	// minRateWait keeps a high rate from waking the loop for every delivery.
	minRateWait = time.Millisecond
	// limitReportPeriod is how long statistics name a limit after it has held back a job.
	limitReportPeriod = time.Second
)

// The names of the limits, as in the group's settings.
const (
	limitInFlight = "max_in_flight"
	limitRate     = "max_rate_per_minute"
)

// tokenBucket limits a rate. It starts empty, so that a restart or a new leader grants no extra deliveries.
type tokenBucket struct {
	perMinute int64 // 0 means no limit
	// level grows by perMinute each nanosecond, so it needs no rounding.
	level    int64
	filledAt time.Duration
}

// tokenCost is one token, in the unit of tokenBucket.level.
const tokenCost = int64(time.Minute)

// refill returns the tokens at the monotonic time now. Each loop reads the clock itself, so now may be behind filledAt.
func (b *tokenBucket) refill(now time.Duration) int64 {
	elapsed := min(max(now-b.filledAt, 0), time.Minute)
	capacity := max(b.perMinute*int64(rateBurstPeriod), tokenCost)
	b.level, b.filledAt = min(b.level+b.perMinute*int64(elapsed), capacity), max(b.filledAt, now)
	return b.level / tokenCost
}

// nextTokenAt returns when an empty bucket has a token.
func (b *tokenBucket) nextTokenAt() time.Duration {
	return b.filledAt + max(time.Duration((tokenCost-b.level+b.perMinute-1)/b.perMinute), minRateWait)
}

// queueLimiter keeps the deliveries of a work queue within its limits. All loops share it.
//
// A member that meets a limit joins the queue's wait list. Loop.wakeNextMember wakes nobody while the limit holds. It
// is called again whenever a lease or a reservation ends, and by a timer when the bucket has a token.
type queueLimiter struct {
	// leaseCount is kept by the queue's cursors, so it includes resumed leases and those without a member.
	leaseCount atomic.Int64

	// mu comes last in the lock order. The limits themselves change only during a pause.
	mu          sync.Mutex
	maxInFlight int64 // 0 means no limit
	bucket      tokenBucket
	// reserved counts the deliveries that loops may be making now.
	reserved int64
	// timerAt is the deadline of the latest timer that waits for a token.
	timerAt time.Duration
	// lastLimit is the limit that last held back a job, at lastLimitedAt.
	lastLimit     string
	lastLimitedAt time.Duration
}

// configureLimits applies a work queue's settings. It needs a pause.
func (g *groupDelivery) configureLimits(s *metadata.GroupSettings, now time.Duration) {
	q := g.workQueue
	if s.Limited() {
		if q.limiter == nil {
			q.limiter = new(queueLimiter)
		}
		l := q.limiter
		l.bucket.refill(now) // at the earlier rate
		l.maxInFlight, l.bucket.perMinute, l.lastLimit = int64(s.MaxInFlight), int64(s.MaxRatePerMinute), ""
	} else {
		q.limiter = nil
	}
	for rd := range g.readers() {
		q.limiter.countLeasesOf(rd.cur)
	}
}

// countLeasesOf makes a cursor's leases count toward the limit. If l is nil, they count toward none.
func (l *queueLimiter) countLeasesOf(cur *ledger.Cursor) {
	if l == nil {
		ledger.CountLeasesIn(cur, nil)
	} else {
		ledger.CountLeasesIn(cur, &l.leaseCount)
	}
}

// allowance returns how many of the wanted deliveries may start. If none may, it names the limit. It needs l.mu.
func (l *queueLimiter) allowance(wanted int64, now time.Duration) (allowed int64, limit string) {
	allowed = wanted
	tokens := l.bucket.refill(now) // always, because allowsOrSetsTimer relies on filledAt
	if l.maxInFlight > 0 {
		allowed = min(allowed, l.maxInFlight-l.leaseCount.Load()-l.reserved)
		if allowed <= 0 {
			return 0, limitInFlight
		}
	}
	if l.bucket.perMinute > 0 {
		allowed = min(allowed, tokens-l.reserved)
		if allowed <= 0 {
			return 0, limitRate
		}
	}
	return allowed, ""
}

// reserve returns how many deliveries the caller may make. It must then call release.
func (l *queueLimiter) reserve(wanted uint32, now time.Duration) uint32 {
	l.mu.Lock()
	defer l.mu.Unlock()
	allowed, limit := l.allowance(int64(wanted), now)
	if allowed == 0 {
		l.lastLimit, l.lastLimitedAt = limit, now
	}
	l.reserved += allowed
	return uint32(allowed)
}

// release ends a reservation, and takes a token for each delivery that was made.
func (l *queueLimiter) release(reserved, used uint32) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.reserved -= int64(reserved)
	if l.bucket.perMinute > 0 {
		l.bucket.level -= int64(used) * tokenCost
	}
}

// allowsOrSetsTimer reports whether a delivery may start. If the rate forbids it, d wakes a member of q once it may.
func (l *queueLimiter) allowsOrSetsTimer(d *Loop, q *workQueue) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	allowed, limit := l.allowance(1, d.monotonicNow)
	if limit == limitRate {
		// filledAt is the latest time that any loop has seen, so a timer after it has not fired yet.
		if at := l.bucket.nextTokenAt(); l.timerAt <= l.bucket.filledAt || at < l.timerAt {
			l.timerAt = at
			d.queueTimers.add(at, q)
		}
	}
	return allowed > 0
}

// sendWithinLimits is Loop.sendFrom for any consumer. It returns stopLimited if the limits of a work queue allow no
// delivery.
func sendWithinLimits(con *consumer, rd *groupReader, p *pull, most uint32, budget *int) stopReason {
	d := rd.loop
	if con.workQueue == nil || con.workQueue.limiter == nil {
		return d.sendFrom(con, rd, p, most, budget)
	}
	l, creditBefore := con.workQueue.limiter, con.credit.availableCount
	if l.maxInFlight > 0 && rd.waitForHandover() { // jobs from an earlier leader may be running uncounted
		return stopEmpty
	}
	allowed := l.reserve(most, d.monotonicNow)
	if allowed == 0 {
		return stopLimited
	}
	why := d.sendFrom(con, rd, p, allowed, budget)
	l.release(allowed, creditBefore-con.credit.availableCount)
	return why
}

// activeLimit names the limit that holds back the queue's jobs, if one does. It needs a pause.
func (p *workQueue) activeLimit(now time.Duration) string {
	l := p.limiter
	if l == nil || !p.hasReadyReader() {
		return ""
	}
	_, limit := l.allowance(1, now)
	if limit == "" && now < l.lastLimitedAt+limitReportPeriod {
		return l.lastLimit
	}
	return limit
}
