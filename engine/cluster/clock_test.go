package cluster

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/protocol"
)

func trioWithClocks(t *testing.T) (*trio, map[replica.NodeID]*enginetest.WrongClock) {
	hosts := map[replica.NodeID]*enginetest.WrongClock{1: {}, 2: {}, 3: {}}
	return newTrio(t, func(o *NodeOptions) {
		o.Engine.Clock, o.Engine.RetentionEvery = hosts[o.Self], 20*time.Millisecond
	}), hosts
}

func (c *trio) fill(topic, settings string) {
	c.t.Helper()
	c.commitAll(c.declare(topic, 1).TopicID, 1, 10, 100)
	c.eventually("retention is set", func() bool {
		_, err := newNodePeer(c.t, c.nodes[c.leader()]).ask(protocol.OpDeclare, enginetest.SettingsFrame(topic, settings))
		return err == nil
	})
}

func TestNode_ALeaderWithAWrongClockKeepsTrueTime(t *testing.T) {
	t.Parallel()
	for _, shift := range []time.Duration{30 * 24 * time.Hour, -9 * time.Hour} {
		t.Run(shift.String(), func(t *testing.T) {
			t.Parallel()
			c, hosts := trioWithClocks(t)
			c.fill("before", enginetest.KeepsSixHours)
			wrong, other := followers(c.leader())
			c.waitStanding(other, replica.Voter)
			c.stop(wrong)
			hosts[wrong].Set(shift)
			c.start(wrong)
			c.eventually("the skew is reported", func() bool {
				st := c.nodes[wrong].ClockStatus()
				return (st.Skew-shift).Abs() < time.Minute && c.nodes[wrong].Status().Unfit == reasonWrongClock
			})

			c.takeOver(wrong) // the others never campaign again
			c.fill("after", enginetest.KeepsSixHours)
			c.fill("short", enginetest.KeepsOneSecond)
			c.eventually("retention has run on every node", func() bool {
				return enginetest.OldestRetained(t, c.nodes[wrong].Engine(), "short") > 10
			})
			for _, topic := range []string{"before", "after"} {
				if first := enginetest.OldestRetained(t, c.nodes[wrong].Engine(), topic); first != 1 {
					t.Errorf("topic %s begins at %d", topic, first)
				}
			}
			if off := time.Since(c.nodes[wrong].WallClock().Now()).Abs(); off > time.Minute {
				t.Errorf("the leader's time is off by %v", off)
			}
		})
	}
}

func TestNode_ALeaderWhoseClockStepsHandsOver(t *testing.T) {
	t.Parallel()
	c, hosts := trioWithClocks(t)
	c.fill("orders", enginetest.KeepsSixHours)
	leader := c.leader()
	hosts[leader].Set(2 * time.Minute)
	c.leader(leader)
	hosts[leader].Set(0)
	c.eventually("the node is fit again", func() bool { return c.nodes[leader].Status().Unfit == 0 })
}

func TestNode_RemovalByAgePausesWhileTheOnlyTwoNodesDisagree(t *testing.T) {
	t.Parallel()
	c, hosts := trioWithClocks(t)
	c.fill("orders", enginetest.KeepsSixHours)
	leader := c.leader()
	wrong, away := followers(leader)
	c.waitStanding(wrong, replica.Voter)
	c.stop(away)
	hosts[wrong].Set(30 * time.Second)
	c.eventually("both nodes pause", func() bool {
		return c.nodes[leader].ClockStatus().Paused && c.nodes[wrong].ClockStatus().Paused
	})
	c.fill("short", enginetest.KeepsOneSecond)
	oldest := func() uint64 { return enginetest.OldestRetained(t, c.nodes[c.leader()].Engine(), "short") }
	time.Sleep(1500 * time.Millisecond)
	if first := oldest(); first > 1 {
		t.Errorf("the topic begins at %d", first)
	}
	c.start(away)
	c.eventually("removal resumes", func() bool { return oldest() > 10 })
}

// distantPeers delays the clock reports that a node sends.
type distantPeers struct {
	meshPeers
	delay time.Duration
}

func (p distantPeers) Clock(to replica.NodeID, c peerwire.Clock) {
	c.Sent -= p.delay
	p.meshPeers.Clock(to, c)
}

func TestNode_ReportsARoundTripThatIsTooLongForTheLease(t *testing.T) {
	t.Parallel()
	c := newTrio(t, func(o *NodeOptions) { o.Peers = distantPeers{o.Peers.(meshPeers), 500 * time.Millisecond} })
	c.eventually("the round trip is reported", func() bool {
		st := c.nodes[1].ClockStatus()
		return len(st.Peers) == 2 && st.Peers[0].RoundTrip > st.MaxRoundTrip && st.Peers[1].RoundTrip > st.MaxRoundTrip
	})
}
