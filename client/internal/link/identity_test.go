package link

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// giveAway makes some addresses lead to another cluster.
func (c *fakeCluster) giveAway(other *fakeCluster, addrs ...string) {
	c.change(func() {
		c.leadsElsewhere = map[string]*fakeCluster{}
		for _, addr := range addrs {
			c.leadsElsewhere[addr] = other
		}
	})
}

func (c *fakeCluster) killAll() {
	for node := range ClusterSize {
		c.kill(node)
	}
}

func TestIdentity_AnElectionInAnotherClusterClosesNoSession(t *testing.T) {
	for range 16 { // the watch tries the addresses in random order
		synctest.Test(t, func(t *testing.T) {
			ours, other := newFakeCluster(t), newFakeClusterWithID(t, 2)
			ours.giveAway(other, nodeAddrs[2])
			ln := ours.connect(nodeAddrs, nil)
			s, _ := startIdleSession(t, ln)
			time.Sleep(time.Second)
			other.announce(2, 2, 0, 0, 1, 2)
			time.Sleep(time.Minute)
			if len(s.ended) > 0 {
				t.Fatal(<-s.ended)
			}
			if at := ours.watchedNodes(); ln.Nodes.ClusterID() != ours.id || !slices.Equal(at, []int{1}) {
				t.Fatalf("the client belongs to cluster %x, and watches its own at %v", ln.Nodes.ClusterID(), at)
			}
		})
	}
}

func TestIdentity_ASessionWaitsForItsOwnCluster(t *testing.T) {
	for name, row := range map[string]struct {
		addrs, stale []string
		down         []int
	}{
		"one of three addresses is stale, and the others are down": {nodeAddrs, nodeAddrs[2:], []int{0, 1}},
		"one of two addresses is stale, and the other is down":     {nodeAddrs[:2], nodeAddrs[1:2], []int{0, 1, 2}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ours, other := newFakeCluster(t), newFakeClusterWithID(t, 2)
				other.announce(uint16(slices.Index(nodeAddrs, row.stale[0])), 2, 0, 0, 1, 2)
				ours.giveAway(other, row.stale...)
				s, _ := startIdleSession(t, ours.connect(row.addrs, nil))
				for _, node := range row.down {
					ours.kill(node)
				}
				time.Sleep(time.Hour)
				if len(s.served) > 0 {
					t.Fatalf("the session has moved to %s", (<-s.served).Addr)
				}
				ours.restart(0)
				s.expectAt(t, 0, time.Minute)
			})
		})
	}
}

func TestIdentity_AfterAMoveTheNewClusterIsWatched(t *testing.T) {
	both := slices.Concat(nodeAddrs, forwardedAddrs)
	for name, row := range map[string]struct {
		addrs, moved []string
		leave        func(*fakeCluster, *Conn)
	}{
		"a restore in place": {nodeAddrs, nodeAddrs, func(c *fakeCluster, _ *Conn) { c.killAll() }},
		"a final backup": {both, forwardedAddrs, func(c *fakeCluster, session *Conn) {
			c.change(func() { c.isFenced = true })
			session.Close() // as the scan that follows a refusal does
		}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				old, restored := newFakeCluster(t), newFakeClusterWithID(t, 2)
				old.announce(0, 9, 0, 0, 1, 2)
				restored.announce(1, 3, 0, 0, 1, 2)
				s, conn := startIdleSession(t, old.connect(row.addrs, nil))
				time.Sleep(time.Minute)
				old.giveAway(restored, row.moved...)
				row.leave(old, conn)
				s.expectAt(t, 1, time.Minute)
				time.Sleep(time.Second)
				if was, is := old.watchedNodes(), restored.watchedNodes(); len(was) != 0 || len(is) != 1 {
					t.Fatalf("the client watches the old cluster at %v, and the new one at %v", was, is)
				}
				restored.silence(1)
				restored.announce(2, 4, 0, 0, 2)
				s.expectAt(t, 2, moveLimit)
			})
		})
	}
}
