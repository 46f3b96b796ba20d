package kafka

import (
	"slices"
	"time"
)

const (
	// If a consumer returns from a follower without having got records, the leader serves it for minReferralPause
	// before referring it again. The pause doubles with each such failure, up to maxReferralPause.
	minReferralPause = time.Second
	maxReferralPause = 30 * time.Second
	// maxReferrals bounds the partitions that a connection remembers.
	maxReferrals = 1 << 16
)

// followerReferrals tracks, for one connection to the leader, the partitions for which the consumer was referred to a
// follower in its rack.
//
// The leader cannot see every reason why a referral fails: the client may be unable to reach the follower, or one
// partition may be unreadable there. So the leader remembers each referral, and serves the consumer itself if it comes
// back at the same offset.
type followerReferrals struct{ byPartition map[partitionKey]referral }

// referral records the latest attempt to send one partition's consumer to a follower.
type referral struct {
	// sequence is the consumer's position when it was referred to a follower, or 0 while it is with the leader.
	sequence uint64
	// backoff is how long the leader serves the consumer after a failed referral. It ends at backoffUntil.
	backoff      time.Duration
	backoffUntil time.Time
}

// admitReferral reports whether a consumer that fetches at the sequence from may be referred to a follower now. If the
// consumer has returned from a follower without progress, admitReferral starts a longer backoff.
func (r *followerReferrals) admitReferral(key partitionKey, from uint64, now time.Time) bool {
	last := r.byPartition[key]
	if last.sequence != from {
		return !now.Before(last.backoffUntil)
	}
	pause := min(max(2*last.backoff, minReferralPause), maxReferralPause)
	r.byPartition[key] = referral{backoff: pause, backoffUntil: now.Add(pause)}
	return false
}

// record notes that the consumer was referred to a follower when it was at the sequence from.
func (r *followerReferrals) record(key partitionKey, from uint64) {
	last, known := r.byPartition[key]
	if r.byPartition == nil || (!known && len(r.byPartition) >= maxReferrals) {
		r.byPartition = map[partitionKey]referral{}
	}
	if last.sequence != 0 { // the consumer made progress after the previous referral
		last.backoff = 0
	}
	r.byPartition[key] = referral{sequence: from, backoff: last.backoff}
}

// referralTargets returns the followers to which this node may send a consumer of a rack.
func referralTargets(c *conn, rack string, now time.Time) []int32 {
	if rack == "" || !c.View.Writable {
		return nil
	}
	return c.s.racks.followersIn(rack, now)
}

// referToFollowers names a follower in the consumer's rack as the preferred read replica, for each partition of the
// Fetch that a follower can serve. Those partitions are not read here, and the response is sent without waiting.
func (r *followerReferrals) referToFollowers(c *conn, rack string) {
	f, now := &c.fetcher, time.Now()
	followers := referralTargets(c, rack, now)
	if len(followers) == 0 {
		return
	}
	var due []*partitionFetch
	for i := range f.partitionFetches {
		p := &f.partitionFetches[i]
		if !p.read.Topic.Settings.Compacted() && r.admitReferral(p.key(), p.firstSequence, now) {
			due = append(due, p)
		}
	}
	c.readLogOffsets(due)
	for _, p := range due {
		read := &p.read
		read.From = p.firstSequence
		if read.Code != 0 || p.firstSequence < max(read.Result.Oldest, read.Extent.Dense) ||
			p.firstSequence > read.Extent.End+1 {
			continue // a follower would redirect the consumer back to the leader
		}
		r.record(p.key(), p.firstSequence)
		p.setResultOffsets()
		p.result.PreferredReadReplica, f.respondNow = c.BrokerID(followers[int(read.Partition)%len(followers)]), true
		c.s.counters.referredToFollower.Add(1)
	}
	f.partitionFetches = slices.DeleteFunc(f.partitionFetches, func(p partitionFetch) bool {
		return p.result.PreferredReadReplica >= 0
	})
}
