package kafka

import (
	"slices"
	"time"
)

const (
	// A consumer that returns from a follower without records stays with the leader for minReferralPause. That doubles
	// each time, up to maxReferralPause.
	minReferralPause = time.Second
	maxReferralPause = 30 * time.Second
	// maxReferrals bounds the partitions that a connection remembers.
	maxReferrals = 1 << 16
)

// referrals sends the consumer of one connection from the leader to a follower in its rack.
//
// The leader cannot see every reason why a follower is of no use: the client may be unable to reach it, or one
// partition may be unreadable there. So it remembers each referral, and serves a consumer that comes straight back.
type referrals struct{ latest map[partitionKey]referral }

// referral is the history of one partition on one connection.
type referral struct {
	// from is the sequence at which the consumer was sent away, or 0 while it is with the leader.
	from uint64
	// pause is how long it had to stay after its last fruitless attempt, and notBefore is when that ends.
	pause     time.Duration
	notBefore time.Time
}

// due reports whether a consumer that asks for a sequence may be referred.
func (r *referrals) due(key partitionKey, from uint64, now time.Time) bool {
	last := r.latest[key]
	if last.from != from {
		return !now.Before(last.notBefore)
	}
	pause := min(max(2*last.pause, minReferralPause), maxReferralPause)
	r.latest[key] = referral{pause: pause, notBefore: now.Add(pause)}
	return false
}

// record notes that the consumer was referred.
func (r *referrals) record(key partitionKey, from uint64) {
	last, known := r.latest[key]
	if r.latest == nil || !known && len(r.latest) >= maxReferrals {
		r.latest = map[partitionKey]referral{}
	}
	if last.from != 0 { // the previous attempt got records
		last.pause = 0
	}
	r.latest[key] = referral{from: from, pause: last.pause}
}

// referralTargets returns the followers to which this node may send a consumer of a rack.
func referralTargets(c *conn, rack string, now time.Time) []int32 {
	if rack == "" || !c.View.Writable {
		return nil
	}
	return c.s.racks.followersIn(rack, now)
}

// refer names a follower in the consumer's rack for the partitions of a planned Fetch that one can serve, and takes
// them out of the plan. The response is then due at once.
func (r *referrals) refer(c *conn, rack string) {
	f, now := &c.fetcher, time.Now()
	followers := referralTargets(c, rack, now)
	if len(followers) == 0 {
		return
	}
	var due []*fetchPart
	for i := range f.parts {
		p := &f.parts[i]
		if !p.read.Topic.Settings.Compacted() && r.due(p.key(), p.first, now) {
			due = append(due, p)
		}
	}
	c.readExtents(due)
	for _, p := range due {
		read := &p.read
		read.From = p.first
		if read.Code != 0 || p.first < max(read.Result.Oldest, read.Extent.Dense) || p.first > read.Extent.End+1 {
			continue // a follower would send it back
		}
		r.record(p.key(), p.first)
		p.reportExtent()
		p.out.PreferredReadReplica, f.failed = c.BrokerID(followers[int(read.Partition)%len(followers)]), true
		c.s.counters.sentToFollower.Add(1)
	}
	f.parts = slices.DeleteFunc(f.parts, func(p fetchPart) bool { return p.out.PreferredReadReplica >= 0 })
}
