package cluster

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/protocol"
)

// commitWatch counts, by follower, the probes that report the commit of the last round that was sent to it. It drops
// the rounds for the node in starved.
type commitWatch struct {
	port.Peers
	lastRound, notices *[4]atomic.Uint64
	starved            *atomic.Uint32
}

func (w commitWatch) Append(to replica.NodeID, a *peerwire.Append, payload []byte, owner peerwire.Releaser) bool {
	if uint32(to) == w.starved.Load() {
		return false
	}
	if len(payload) > 0 {
		w.lastRound[to].Store(uint64(a.Point.Index))
	} else if uint64(a.Commit) == w.lastRound[to].Load() {
		w.notices[to].Add(1)
	}
	return w.Peers.Append(to, a, payload, owner)
}

func TestNode_AFollowerServesWhileInSyncAndCanAskForCommits(t *testing.T) {
	t.Parallel()
	var lastRound, notices [4]atomic.Uint64
	var starved atomic.Uint32
	c := newTrio(t, func(o *NodeOptions) {
		o.Engine.Shards, o.Peers = 1, commitWatch{o.Peers, &lastRound, &notices, &starved}
	})
	pub := protocol.Pub{TopicID: c.declare("t", 1).TopicID, Value: []byte("x")}
	leader := c.leader()
	c.takeOver(leader) // so that an election on a busy machine keeps the roles
	follower, other := leader%3+1, (leader+1)%3+1
	inSync := func(id replica.NodeID) bool { return c.nodes[id].View().Follower != nil }
	c.eventually("the followers are in sync", func() bool { return inSync(follower) && inSync(other) })

	// A node that joins or is resent rounds gets probes too, so only a whole series shows the difference.
	const series = 10
	c.eventually("only the follower that asked is told of each commit", func() bool {
		c.nodes[leader].ExpediteCommits(follower, time.Hour)
		told, untold := notices[follower].Load(), notices[other].Load()
		for range series {
			c.commit(pub)
		}
		return notices[follower].Load() >= told+series/2 && notices[other].Load() == untold
	})
	c.eventually("the notices end with the time that was asked for", func() bool {
		c.nodes[leader].ExpediteCommits(follower, time.Nanosecond)
		told := notices[follower].Load()
		for range series {
			c.commit(pub)
		}
		return notices[follower].Load() == told
	})

	starved.Store(uint32(follower)) // it still gets heartbeats
	c.commit(pub)
	c.eventually("the follower that lags is out of sync", func() bool { return !inSync(follower) && inSync(other) })
	starved.Store(0)
	c.commit(pub)
	c.eventually("it is in sync again", func() bool { return inSync(follower) })

	c.stop(follower)
	c.tune = func(o *NodeOptions) { o.Engine.Shards, o.Engine.SpaceReserve = 1, 1<<60 }
	c.start(follower)
	c.eventually("a full follower is readable but not in sync", func() bool {
		st := c.nodes[follower].Status()
		return st.FullDisks.Has(follower) && c.nodes[follower].ReadStats().Readable && !inSync(follower)
	})
}

func TestCommitLag_IsTheAgeOfTheFollowersData(t *testing.T) {
	const beat = 100 * time.Millisecond
	// The leader commits one round per heartbeat, and the follower trails by some of them.
	for _, trailing := range []replica.Index{0, 1, 5, 30} {
		var lag commitLagTracker
		delay := time.Duration(trailing) * beat
		for i := replica.Index(100); i < 300; i++ {
			now := time.Duration(i) * beat
			lag.localCommit = i - trailing
			lag.onHeartbeat(now, i)
			if age := now - lag.completeAsOf; i > 200 && (age < delay || age > 2*delay+beat) {
				t.Fatalf("a delay of %v is measured as %v", delay, age)
			}
		}
	}
}
