package kafka

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/internal/waits/sendwait"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

const (
	// followerCheckInterval is how often a Fetch that waits on a follower checks that the follower may still serve
	// consumers.
	followerCheckInterval = 250 * time.Millisecond
	// catchUpWait is how long a follower waits for its log to reach a consumer's offset. It is longer than the
	// heartbeat interval, which is how far a follower without consumers may lag behind the leader.
	catchUpWait = 300 * time.Millisecond
)

// followerFetch holds the state and logic that a Fetch needs on a node that does not lead.
//
// A follower cannot be sure that an offset is out of range or a topic unknown, and those errors make a consumer give up
// its position. So the follower redirects the consumer to the leader instead.
type followerFetch struct {
	// isRackAware is set if the node does not lead, and both the node and the consumer have a rack. sameRack is set if,
	// in addition, the racks are equal. serving is set if, in addition, the node is in a state to serve consumers.
	isRackAware, sameRack, serving bool
}

// begin is called at the start of every Fetch. If this node serves the Fetch as a follower, begin sets c.View.Engine to
// the follower's engine.
func (f *followerFetch) begin(c *conn, req *kmsg.FetchRequest) {
	racks := c.s.racks
	f.isRackAware = !c.View.Writable && racks.isRackAwareFetch(req)
	f.sameRack = f.isRackAware && req.Rack == racks.rack
	f.serving = f.sameRack && racks.servesConsumers(&c.View)
	if f.serving {
		c.View.Engine = c.View.Follower
		racks.noteConsumer()
	}
}

// resolveTopic authorizes a read and finds the topic. Unlike topicOnLeader, it also succeeds on a serving follower.
func (f *followerFetch) resolveTopic(c *conn, name string) (*port.Topic, int16) {
	switch {
	case !f.serving:
		return c.topicOnLeader(name, access.Read)
	case !c.May(access.Need{Action: access.Read, Topic: name}):
		return nil, api.ErrTopicAuthorizationFailed
	}
	return c.Topic(name)
}

// limitWait returns how long the Fetch may wait before it must call limitWait again. The parameter left is the Fetch's
// remaining time. limitWait returns 0 once the follower no longer serves consumers, so that the Fetch ends and the
// consumer's next one is redirected to the leader.
func (f *followerFetch) limitWait(c *conn, left time.Duration) time.Duration {
	if !f.serving {
		return left
	}
	if now := c.Broker.View(); !c.s.racks.servesConsumers(&now) || now.Follower != c.View.Engine ||
		now.Epoch != c.View.Epoch {
		return 0
	}
	c.s.racks.noteConsumer()
	c.s.watchdog.extendDeadline(&c.watchdogDeadline, followerCheckInterval)
	return min(left, followerCheckInterval)
}

// finish is called at the end of a Fetch. On a follower, it redirects the consumer to the leader for the partitions
// that could not be read.
func (f *followerFetch) finish(c *conn) {
	if !f.isRackAware {
		return
	}
	if f.serving {
		f.awaitCatchUp(c)
		c.s.counters.followerBytes.Add(uint64(c.fetcher.batchBytes))
		c.s.watchdog.extendDeadline(&c.watchdogDeadline, transferTimeout) // a slow consumer is no sign of a hung disk
	}
	for _, p := range c.fetcher.plan.active {
		switch p.result.ErrorCode {
		case 0, api.ErrTopicAuthorizationFailed, api.ErrFencedLeaderEpoch: // the leader would say the same
		default:
			f.redirectToLeader(c, p.result)
		}
	}
}

// awaitCatchUp waits up to catchUpWait for the partitions in which the consumer is ahead of this follower. If a
// partition reaches the consumer's offset in time, awaitCatchUp clears its error, so the consumer fetches from this
// follower again.
func (f *followerFetch) awaitCatchUp(c *conn) {
	var ahead []*partitionFetch
	for i := range c.fetcher.partitionFetches {
		p := &c.fetcher.partitionFetches[i]
		if r := &p.read; p.result.ErrorCode != 0 && r.Code == 0 && p.firstSequence > r.Extent.End+1 {
			r.From, r.MaxBytes, r.Wait, r.Uncommitted = p.firstSequence-1, 1, catchUpWait, true
			ahead = append(ahead, p)
		}
	}
	c.readAllAndWait(ahead)
	if len(ahead) > 0 {
		c.fetcher.sendTimer.response.Blame(sendwait.FollowerLag)
	}
	for _, p := range ahead {
		p.read.Release()
		if p.read.Code == 0 && p.firstSequence <= p.read.Extent.End+1 {
			p.result.ErrorCode = 0
			p.setResultOffsets()
		}
	}
}

// redirectToLeader names the leader as the partition's preferred read replica. An error code alone would not work,
// because franz-go and older Java clients then ask the same follower again. NOT_LEADER_OR_FOLLOWER is added only if the
// consumer also needs new metadata.
func (f *followerFetch) redirectToLeader(c *conn, out *kmsg.FetchResponseTopicPartition) {
	out.ErrorCode, out.HighWatermark, out.LastStableOffset, out.LogStartOffset = 0, -1, -1, -1
	leader := int32(c.View.Leader)
	role, known := c.s.roleCache.currentRole(&c.View)
	if leader < 0 || !f.sameRack || !known {
		out.ErrorCode = api.ErrNotLeaderOrFollower
	}
	if leader < 0 {
		leader = c.s.racks.lastLeader.Load() // this node may be cut off from a leader that still works
	}
	if known && leader >= 0 && leader != c.s.racks.nodeID {
		out.PreferredReadReplica = role.brokerID(leader)
		c.s.counters.referredToLeader.Add(1)
	}
}
