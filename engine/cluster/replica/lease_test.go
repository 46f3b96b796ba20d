package replica

import (
	"testing"
	"time"
)

// leaseRig returns node 1 of three, started at time 0 with the given lease and record of an earlier one.
func leaseRig(t *testing.T, lease, previous time.Duration) *nodeRig {
	t.Helper()
	s := startNodeRig(t, 1, three, formed(4))
	cfg := s.n.cfg
	cfg.Heartbeat, cfg.Lease, cfg.PreviousLease = 0, lease, previous
	n, err := New(cfg, formed(4), 0)
	if err != nil {
		t.Fatal(err)
	}
	s.n = n
	s.drain()
	return s
}

// firstVoteAt returns when the node first grants node 3 a pre-vote.
func (s *nodeRig) firstVoteAt() time.Duration {
	for ; s.now < time.Minute; s.now += 10 * time.Millisecond {
		s.clear()
		s.recv(3, Message{Kind: KindPreVote, Epoch: 5, Session: 1})
		if s.only(KindPreVoteAck).Message.Granted {
			break
		}
	}
	return s.now
}

func TestLease_AFollowerKeepsItsPromisesAcrossARestart(t *testing.T) {
	const short, long, none, noHeartbeat = 200 * time.Millisecond, 5 * time.Second, 0, -1
	for name, c := range map[string]struct {
		own, previous, leaders time.Duration
		heartbeatAt, want      time.Duration
	}{
		"unrecorded leases last up to the default": {short, none, none, noHeartbeat, DefaultLease},
		"a recorded lease":                         {short, long, none, noHeartbeat, long},
		"an older release records no long lease":   {long, none, none, noHeartbeat, long},
		"the leader may rely on the earlier lease": {short, long, long, time.Second, long},
		"the leader's own lease is shorter":        {short, long, 2 * time.Second, time.Second, 2 * time.Second},
		"later it waits for its own lease":         {short, long, long, 2 * long, 2*long + short},
		"also if that is the longer one":           {long, none, short, long, 2 * long},
	} {
		s := leaseRig(t, c.own, c.previous)
		if c.heartbeatAt != noHeartbeat {
			s.now = c.heartbeatAt
			s.recv(2, Message{Kind: KindHeartbeat, Epoch: 4, Lease: c.leaders})
		}
		if got := s.firstVoteAt(); got != c.want || !s.n.InheritedLeaseEnded(got) {
			t.Errorf("%s: it votes at %v, want %v", name, got, c.want)
		}
	}
}

func TestLease_ALeaderCountsTheShorterOfTwoLeases(t *testing.T) {
	for stated, want := range map[time.Duration]time.Duration{
		200 * time.Millisecond: 180 * time.Millisecond, time.Hour: 900 * time.Millisecond,
		-time.Second: 0,
	} {
		s := newNodeRig(t, formed(4))
		s.lead()
		s.recv(2, Message{Kind: KindHeartbeatAck, Epoch: 5, Sent: s.now, Lease: stated})
		if got := max(s.n.LeaseEnd()-s.now, 0); got != want {
			t.Errorf("a renewal that states %v counts for %v, want %v", stated, got, want)
		}
	}
}

func TestLease_ALeaderForgetsTheRenewalsOfAnEmptiedDisk(t *testing.T) {
	s := newNodeRig(t, formed(4))
	s.lead()
	renewal := Message{Kind: KindHeartbeatAck, Epoch: 5, Sent: s.now}
	s.recv(2, renewal)
	s.advanceTime(DefaultHeartbeat)
	s.recv(2, Message{
		Kind: KindInstallAck, Epoch: 5, Session: s.sent(KindInstall)[0].Message.Session, Instance: 9, Standing: Learner,
		Ends: make([]End, 2),
	})
	s.recv(2, renewal) // a late duplicate
	if s.n.Serving(s.now) {
		t.Error("it relies on a promise that the follower has lost")
	}
}

func TestLease_ALeaderRenewsOftenEnoughForTheShortestLease(t *testing.T) {
	w := calmWorld(t, 1)
	leader := w.server()
	epoch := leader.disk.state.Promised
	a, b := w.others(leader)
	for _, h := range []*host{a, b} {
		h.crash()
		h.lease = 60 * time.Millisecond // shorter than the leader's heartbeat interval
		h.start()
		w.runFor(t, 2*DefaultLease)
	}
	if w.server() != leader || leader.disk.state.Promised != epoch {
		t.Errorf("the followers gave up on their leader: epoch %d became %d", epoch, leader.disk.state.Promised)
	}
}
