package kafka

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/internal/access"
	"github.com/mortarmq/mortarmq/net/kafka/internal/api"
)

const (
	// followerWaitSlice is how often a waiting Fetch checks that its follower still serves.
	followerWaitSlice = 250 * time.Millisecond
	// catchUpWait is how long a follower waits to reach a consumer's offset. It exceeds the heartbeat interval, by which
	// a follower without consumers may trail the leader.
	catchUpWait = 300 * time.Millisecond
)

// followerFetch is the part of a Fetch that differs on a node that does not lead.
//
// Such a node cannot know that an offset is out of range or a topic unknown, and a consumer that was told so would
// give up its position. It sends the consumer to the leader instead.
type followerFetch struct {
	// active is set if the node does not lead, and both it and the consumer have a rack. sameRack says that these are
	// equal, and serving that the node is also fit to read for the consumer.
	active, sameRack, serving bool
}

// begin starts every Fetch. If this node serves it as a follower, c.View.Engine becomes the follower's.
func (f *followerFetch) begin(c *conn, req *kmsg.FetchRequest) {
	racks := c.s.racks
	f.active = !c.View.Writable && racks.isRackAwareFetch(req)
	f.sameRack = f.active && req.Rack == racks.rack
	f.serving = f.sameRack && racks.servesConsumers(&c.View)
	if f.serving {
		c.View.Engine = c.View.Follower
		racks.noteConsumer()
	}
}

// resolveTopic authorizes a read and finds the topic. Unlike topicOnLeader, it also succeeds on a serving follower.
func (f *followerFetch) resolveTopic(c *conn, name string) (*coord.Topic, int16) {
	switch {
	case !f.serving:
		return c.topicOnLeader(name, access.Read)
	case !c.May(access.Need{Action: access.Read, Topic: name}):
		return nil, api.ErrTopicAuthorizationFailed
	}
	return c.Topic(name)
}

// limitWait returns how much of the time left the Fetch may wait before it calls limitWait again. That is 0 once the
// follower no longer serves, so that the consumer's next request is sent to the leader.
func (f *followerFetch) limitWait(c *conn, left time.Duration) time.Duration {
	if !f.serving {
		return left
	}
	if now := c.Broker.View(); !c.s.racks.servesConsumers(&now) || now.Follower != c.View.Engine ||
		now.Epoch != c.View.Epoch {
		return 0
	}
	c.s.racks.noteConsumer()
	c.s.watchdog.extend(&c.watchdogDeadline, followerWaitSlice)
	return min(left, followerWaitSlice)
}

// finish ends every Fetch. It sends the consumer to the leader for the partitions that this follower could not read.
func (f *followerFetch) finish(c *conn) {
	if !f.active {
		return
	}
	if f.serving {
		f.catchUp(c)
		c.s.counters.followerBytes.Add(uint64(c.fetcher.bytes))
		c.s.watchdog.extend(&c.watchdogDeadline, transferTimeout) // a slow consumer is no sign of a hung disk
	}
	for _, out := range c.fetcher.outcomes {
		switch out.ErrorCode {
		case 0, api.ErrTopicAuthorizationFailed, api.ErrFencedLeaderEpoch: // the leader would say the same
		default:
			f.redirectToLeader(c, out)
		}
	}
}

// catchUp waits briefly for the offsets that the follower has not reached. Where they arrive it withdraws the error,
// and the consumer asks again.
func (f *followerFetch) catchUp(c *conn) {
	var ahead []*fetchPart
	for i := range c.fetcher.parts {
		p := &c.fetcher.parts[i]
		if r := &p.read; p.out.ErrorCode != 0 && r.Code == 0 && p.firstSequence > r.Extent.End+1 {
			r.From, r.MaxBytes, r.Wait, r.Uncommitted = p.firstSequence-1, 1, catchUpWait, true
			ahead = append(ahead, p)
		}
	}
	c.readAll(ahead)
	for _, p := range ahead {
		p.read.Release()
		if p.read.Code == 0 && p.firstSequence <= p.read.Extent.End+1 {
			p.out.ErrorCode = 0
			p.reportExtent()
		}
	}
}

// redirectToLeader names the leader as the replica to read from. An error would not do: after one, franz-go and older
// Java clients ask the same follower again. The error is added only if the consumer needs new metadata as well.
func (f *followerFetch) redirectToLeader(c *conn, out *kmsg.FetchResponseTopicPartition) {
	out.ErrorCode, out.HighWatermark, out.LastStableOffset, out.LogStartOffset = 0, -1, -1, -1
	leader := int32(c.View.Leader)
	role, known := c.s.role.currentRole(&c.View)
	if leader < 0 || !f.sameRack || !known {
		out.ErrorCode = api.ErrNotLeaderOrFollower
	}
	if leader < 0 {
		leader = c.s.racks.lastLeader.Load() // it may be this node that is cut off
	}
	if known && leader >= 0 && leader != c.s.racks.self {
		out.PreferredReadReplica = role.brokerID(leader)
		c.s.counters.sentToLeader.Add(1)
	}
}
