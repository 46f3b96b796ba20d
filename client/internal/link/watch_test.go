package link

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// moveLimit is how long a session may take to reach a leader that serves, on a network without delays.
const moveLimit = minDrainTime + time.Millisecond

func TestWatch_SessionsFollowEachElection(t *testing.T) {
	faults := map[string]func(*fakeCluster, int){"silent": (*fakeCluster).silence, "killed": (*fakeCluster).kill}
	for _, row := range []struct {
		name            string
		addrs           []string
		hidesAdvertised bool
		limit           time.Duration
	}{
		{"three addresses", nodeAddrs, false, moveLimit},
		{"forwarded ports", forwardedAddrs, true, moveLimit},
		{"the leader's address", nodeAddrs[:1], false, moveLimit},
		{"a follower's address", nodeAddrs[1:2], false, moveLimit},
		{"a load balancer", []string{balancerAddr}, false, moveLimit + firstStagger},
		{"only a load balancer", []string{balancerAddr}, true, moveLimit + firstStagger},
	} {
		for fault, fail := range faults {
			t.Run(row.name+"/"+fault, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := newFakeCluster(t)
					c.hidesAdvertised = row.hidesAdvertised
					ln := c.connect(row.addrs, nil)
					s, _ := startIdleSession(t, ln)
					for epoch, leader := uint32(2), uint16(0); epoch < 8; epoch++ {
						time.Sleep(3 * time.Second)
						if at := c.watchedNodes(); len(at) != 1 || at[0] == int(leader) {
							t.Fatalf("node %d leads, and the client watches at %v", leader, at)
						}
						failed, winner := leader, (leader+1+uint16(epoch/5))%ClusterSize
						follower := ClusterSize - failed - winner
						fail(c, int(failed))
						time.Sleep(time.Second)
						c.announce(winner, epoch, 0, follower)
						time.Sleep(5 * time.Millisecond) // the winner serves a little later
						c.announce(winner, epoch, 0, winner, failed)
						time.AfterFunc(firstStagger/2, func() { c.balance(int(winner), int(follower)) })
						s.expectAt(t, winner, row.limit)
						time.Sleep(firstStagger)
						c.balance(0, 1, 2)
						c.restart(int(failed))
						leader = winner
					}
				})
			})
		}
	}
}

func TestWatch_ASlowWinnerIsAwaitedOnOneConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t)
		s, _ := startIdleSession(t, c.connect(nodeAddrs, c.nodes[1].feed))
		time.Sleep(time.Second)
		before := len(c.dialedAddrs())
		c.silence(0)
		c.announce(2, 2, 0, 1)
		time.Sleep(4 * time.Second)
		c.announce(2, 2, 0, 2)
		s.expectAt(t, 2, time.Millisecond)
		if dialed := c.dialedAddrs()[before:]; len(dialed) != 1 {
			t.Errorf("it has dialed %v", dialed)
		}
	})
}

func TestSearch_FewAddressesFindAWinnerThatMissedTheFirstAttempt(t *testing.T) {
	for _, addrs := range [][]string{nodeAddrs[:1], nodeAddrs[:2]} {
		synctest.Test(t, func(t *testing.T) {
			c := newFakeCluster(t)
			ln := c.connect(addrs, nil)
			s, _ := startIdleSession(t, ln)
			time.Sleep(time.Second)
			watched := uint16(c.watchedNodes()[0])
			winner := ClusterSize - watched
			c.silence(0)
			c.silence(int(winner))
			c.announce(winner, 2, 0, 1, 2)
			time.Sleep(2 * recentElectionAge)
			c.restart(int(winner))
			s.expectAt(t, winner, time.Minute)

			start := time.Now()
			startIdleSession(t, ln)
			if took := time.Since(start); took > moveLimit {
				t.Errorf("with %v, the next session has searched for %v", addrs, took)
			}
		})
	}
}

func TestWatch_ACallLeavesASilentLeader(t *testing.T) {
	for _, idle := range []time.Duration{0, 2 * IdleTimeout} { // with an open connection, and with a dial that hangs
		t.Run(fmt.Sprint(idle), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newFakeCluster(t)
				ln := c.connect(nodeAddrs, nil)
				time.Sleep(idle)
				c.silence(0)
				const lease = 200 * time.Millisecond
				time.AfterFunc(lease, func() { c.announce(2, 2, 0, 1, 2) })
				start := time.Now()
				_, err := ln.Call(context.Background(), LeaderCheckFrame)
				if took := time.Since(start); !errors.Is(err, protocol.CodeUnknownTopic) || took > lease+moveLimit {
					t.Fatalf("after %v: %v", took, err)
				}
				time.Sleep(2 * IdleTimeout)
				if at := c.watchedNodes(); len(at) > 0 {
					t.Errorf("an unused client still watches at %v", at)
				}
			})
		})
	}
}

func TestWatch_ACallThatMayHaveBeenServedIsNotRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t)
		ln := c.connect(nodeAddrs, nil)
		c.silence(0)
		time.AfterFunc(time.Second, func() { c.announce(2, 2, 0, 1, 2) })
		if _, err := ln.CallOnce(context.Background(), LeaderCheckFrame); !errors.Is(err, errLeaderReplaced) {
			t.Fatal(err)
		}
	})
}

func TestWatch_ALeaderThatHandsOverMayStillRespond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t)
		c.nodes[0].delay = time.Second
		ln := c.connect(nodeAddrs, nil)
		time.AfterFunc(500*time.Millisecond, func() { c.announce(2, 2, protocol.LeadershipFlagHandover, 1, 2) })
		if _, err := ln.CallOnce(context.Background(), LeaderCheckFrame); !errors.Is(err, protocol.CodeUnknownTopic) {
			t.Fatal(err)
		}
	})
}

func TestWatch_NobodyLeavesALeaderWithoutAnElection(t *testing.T) {
	for name, disturb := range map[string]func(*fakeCluster){
		"the leader is slow":       func(c *fakeCluster) { c.change(func() { c.nodes[0].delay = time.Second }) },
		"the leader is silent":     func(c *fakeCluster) { c.silence(0) },
		"the followers are silent": func(c *fakeCluster) { c.silence(1); c.silence(2) },
		"the leader wins again":    func(c *fakeCluster) { c.announce(0, 2, 0, 0, 1, 2) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newFakeCluster(t)
				c.balancerRequests = 1 // the session is redirected, so it knows the leader by another address
				ln := c.connect([]string{balancerAddr}, nil)
				s, conn := startIdleSession(t, ln)
				time.Sleep(time.Second)
				disturb(c)
				for range 60 {
					time.Sleep(time.Second)
					ln.ScanIfOverdue(conn)
				}
				if len(s.ended) > 0 {
					t.Fatal(<-s.ended)
				}
			})
		})
	}
}

func TestScan_LeavesAFollowerOnlyIfItIsStillSilent(t *testing.T) {
	for _, responds := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			c := newFakeCluster(t)
			c.nodes[0].delay = time.Second // the scan lasts so long
			ln := c.connect(nodeAddrs, nil)
			conn, err := ln.Open(context.Background(), nodeAddrs[1], time.Second)
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
			time.Sleep(2 * responseTimeout)
			ln.ScanIfOverdue(conn)
			if responds {
				_ = conn.CheckLeader() // a refusal is a response too
			}
			time.Sleep(2 * time.Second)
			if left := conn.abortErr.Load() != nil; left == responds {
				t.Errorf("the follower has responded: %v; the client has left it: %v", responds, left)
			}
		})
	}
}

func TestWatch_MovesWhenItsNodeVanishes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t)
		s, _ := startIdleSession(t, c.connect(nodeAddrs, nil))
		time.Sleep(time.Second)
		vanished := c.watchedNodes()[0]
		c.silence(vanished)
		time.Sleep(watchResponseGrace + 1500*time.Millisecond)
		c.restart(vanished)
		c.silence(0)
		c.announce(1, 2, 0, 1, 2)
		s.expectAt(t, 1, moveLimit)
	})
}

func TestWatch_IsSharedAndOpenedOnlyWhenUseful(t *testing.T) {
	for _, row := range []struct {
		name                  string
		isStandalone, isLocal bool
		sessions, watches     int
	}{
		{name: "one quick call"},
		{name: "three sessions", sessions: 3, watches: 1},
		{name: "standalone brokers", isStandalone: true, sessions: 1},
		{name: "within a node", isLocal: true, sessions: 1},
	} {
		t.Run(row.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newFakeCluster(t)
				c.isStandalone = row.isStandalone
				local := c.nodes[1].feed
				if !row.isLocal {
					local = nil
				}
				ln := c.connect(nodeAddrs, local)
				_, _ = ln.Call(context.Background(), LeaderCheckFrame)
				var s *idleSession
				for range row.sessions {
					s, _ = startIdleSession(t, ln)
				}
				time.Sleep(time.Hour)
				if dialed := c.dialedAddrs(); len(dialed) != 1+row.sessions+row.watches {
					t.Fatalf("it has dialed %v", dialed)
				}
				if s != nil && !row.isStandalone {
					c.silence(0)
					c.announce(2, 2, 0, 1, 2)
					s.expectAt(t, 2, moveLimit)
				}
			})
		})
	}
}

func TestWatch_OneForwardedPortLeadsNowhereElse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t)
		startIdleSession(t, c.connect(forwardedAddrs[:1], nil))
		time.Sleep(time.Hour)
		dialed := c.dialedAddrs()
		if len(dialed) > 25 || len(slices.Compact(dialed)) != 1 {
			t.Fatalf("it has dialed %v", c.dialedAddrs())
		}
	})
}

func TestWatch_ARestoredClusterMayStartAtALowerEpoch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newFakeCluster(t)
		c.announce(0, 9, 0, 0, 1, 2)
		s, _ := startIdleSession(t, c.connect(nodeAddrs, nil))
		time.Sleep(time.Minute)
		for node := range ClusterSize {
			c.kill(node)
		}
		time.Sleep(time.Second)
		c.announce(1, 3, 0, 0, 1, 2)
		for node := range ClusterSize {
			c.restart(node)
		}
		s.expectAt(t, 1, time.Minute)
		time.Sleep(time.Minute)
		c.silence(1)
		c.announce(2, 4, 0, 0, 2)
		s.expectAt(t, 2, moveLimit)
	})
}
