package delivery

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
)

const (
	// rateBurstPeriod limits bursts. A queue may save up the tokens that it earns in this period, or one token if that
	// is more.
	rateBurstPeriod = 100 * time.Millisecond
	// minRateWait is the shortest wait for a token. It keeps a high rate limit from waking the loop for every delivery.
	minRateWait = time.Millisecond
	// limitReportPeriod is how long statistics keep reporting a limit as active after it last held back a job.
	limitReportPeriod = time.Second
)

// The names of the limits, as in the group's settings.
const (
	inFlightLimitName = "max_in_flight"
	rateLimitName     = "max_rate_per_minute"
)

// tokenBucket limits a rate. It starts empty, so that a restart or a new leader grants no extra deliveries.
type tokenBucket struct {
	perMinute int64 // 0 means no limit
	// scaledTokens is the number of tokens times unitsPerToken. In this unit the bucket gains exactly perMinute every
	// nanosecond, so no rounding is needed.
	scaledTokens int64
	refilledAt   time.Duration
}

// unitsPerToken is the value of one token in tokenBucket.scaledTokens.
const unitsPerToken = int64(time.Minute)

// refill adds the tokens earned up to the monotonic time now, and returns how many whole tokens the bucket has. The
// parameter now may be earlier than refilledAt, because each loop reads the clock itself.
func (b *tokenBucket) refill(now time.Duration) int64 {
	elapsed := min(max(now-b.refilledAt, 0), time.Minute)
	capacity := max(b.perMinute*int64(rateBurstPeriod), unitsPerToken)
	b.scaledTokens, b.refilledAt = min(b.scaledTokens+b.perMinute*int64(elapsed), capacity), max(b.refilledAt, now)
	return b.scaledTokens / unitsPerToken
}

// nextTokenAt returns the monotonic time at which an empty bucket will have its next token.
func (b *tokenBucket) nextTokenAt() time.Duration {
	return b.refilledAt + max(time.Duration((unitsPerToken-b.scaledTokens+b.perMinute-1)/b.perMinute), minRateWait)
}

// queueLimiter enforces a work queue's limits on its jobs in flight and on its delivery rate. All loops share it.
//
// A member that is stopped by a limit joins the queue's wait list. Loop.wakeNextMember wakes no member while the limit
// applies. wakeNextMember is called again when a lease ends, when a reservation ends, and when the bucket has a token.
type queueLimiter struct {
	// leaseCount is the number of the queue's jobs in flight. The cursors update it, so it includes resumed leases and
	// leases that no member holds.
	leaseCount atomic.Int64

	// mu comes last in the lock order. The limits themselves change only during a pause.
	mu          sync.Mutex
	maxInFlight int64 // 0 means no limit
	bucket      tokenBucket
	// reservedDeliveryCount counts the deliveries that loops have been granted by reserve, until they call
	// endReservation.
	reservedDeliveryCount int64
	// tokenTimerAt is the deadline of the latest timer that waits for a token.
	tokenTimerAt time.Duration
	// lastLimitName is the name of the limit that last held back a job, and lastLimitedAt is when it did.
	lastLimitName string
	lastLimitedAt time.Duration
}

// configureLimits applies a work queue's settings. The loops must be paused.
func (g *groupDelivery) configureLimits(s *metadata.GroupSettings, now time.Duration) {
	q := g.workQueue
	if s.Limited() {
		if q.limiter == nil {
			q.limiter = new(queueLimiter)
		}
		l := q.limiter
		l.bucket.refill(now) // add the tokens earned at the old rate before the rate changes
		l.maxInFlight, l.bucket.perMinute, l.lastLimitName = int64(s.MaxInFlight), int64(s.MaxRatePerMinute), ""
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

// allowedDeliveries returns how many of the wanted deliveries may start. If none may, it also returns the name of the
// limit that prevents them. The caller must hold l.mu.
func (l *queueLimiter) allowedDeliveries(wanted int64, now time.Duration) (allowed int64, limit string) {
	allowed = wanted
	// Refill in every case, because allowsOrSetsTimer relies on a current refilledAt.
	tokens := l.bucket.refill(now)
	if l.maxInFlight > 0 {
		allowed = min(allowed, l.maxInFlight-l.leaseCount.Load()-l.reservedDeliveryCount)
		if allowed <= 0 {
			return 0, inFlightLimitName
		}
	}
	if l.bucket.perMinute > 0 {
		allowed = min(allowed, tokens-l.reservedDeliveryCount)
		if allowed <= 0 {
			return 0, rateLimitName
		}
	}
	return allowed, ""
}

// reserve reserves as many of the wanted deliveries as the limits allow, and returns their number. The caller must call
// endReservation afterwards.
func (l *queueLimiter) reserve(wanted uint32, now time.Duration) uint32 {
	l.mu.Lock()
	defer l.mu.Unlock()
	allowed, limit := l.allowedDeliveries(int64(wanted), now)
	if allowed == 0 {
		l.lastLimitName, l.lastLimitedAt = limit, now
	}
	l.reservedDeliveryCount += allowed
	return uint32(allowed)
}

// endReservation ends a reservation, and takes a token for each delivery that was made.
func (l *queueLimiter) endReservation(reserved, used uint32) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.reservedDeliveryCount -= int64(reserved)
	if l.bucket.perMinute > 0 {
		l.bucket.scaledTokens -= int64(used) * unitsPerToken
	}
}

// refundToken gives back the token of a job that its member has released without starting it. The next refill drops
// what exceeds the bucket's capacity, so refunds allow no larger burst.
func (l *queueLimiter) refundToken() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.bucket.perMinute > 0 {
		l.bucket.scaledTokens += unitsPerToken
	}
}

// allowsOrSetsTimer reports whether a delivery may start. If the rate limit forbids it, a timer is set on loop d that
// wakes a member of q when the next token is available.
func (l *queueLimiter) allowsOrSetsTimer(d *Loop, q *workQueue) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	allowed, limit := l.allowedDeliveries(1, d.monotonicNow)
	if limit == rateLimitName {
		// Set a timer unless an early enough one is pending. refilledAt is the latest time that any loop has seen, so a
		// timer with a later deadline has not fired yet.
		if at := l.bucket.nextTokenAt(); l.tokenTimerAt <= l.bucket.refilledAt || at < l.tokenTimerAt {
			l.tokenTimerAt = at
			d.workQueueTimers.Add(at, q)
		}
	}
	return allowed > 0
}

// sendWithinLimits calls Loop.sendFromPartition, within the limits of the consumer's work queue if it has any. It
// returns stopQueueLimit if those limits allow no delivery.
func sendWithinLimits(con *consumer, rd *groupReader, p *waitingPull, most uint32, budget *int) stopReason {
	d := rd.loop
	if con.workQueue == nil || con.workQueue.limiter == nil {
		return d.sendFromPartition(con, rd, p, most, budget)
	}
	l, creditBefore := con.workQueue.limiter, con.credit.availableMessages
	// Deliver nothing around a change of leader. Jobs that an earlier leader delivered may still be running, and they
	// do not count toward the limit until their members resume their leases.
	if l.maxInFlight > 0 && rd.waitIfHandoverActive() {
		return stopNothingToSend
	}
	allowed := l.reserve(most, d.monotonicNow)
	if allowed == 0 {
		return stopQueueLimit
	}
	why := d.sendFromPartition(con, rd, p, allowed, budget)
	l.endReservation(allowed, creditBefore-con.credit.availableMessages)
	return why
}

// activeLimitName returns the name of the limit that is holding back the queue's jobs, or "" if none is. The loops must
// be paused.
func (p *workQueue) activeLimitName(now time.Duration) string {
	l := p.limiter
	if l == nil || !p.hasReadyReader() {
		return ""
	}
	_, limit := l.allowedDeliveries(1, now)
	if limit == "" && now < l.lastLimitedAt+limitReportPeriod {
		return l.lastLimitName
	}
	return limit
}
