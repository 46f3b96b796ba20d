package sim

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/internal/logevent"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal/simdisk"
)

// formedWithLogs is formed with several journals on each node.
func formedWithLogs(t *testing.T, logs int) *scenario {
	t.Helper()
	s := started(t, &world{seed: 1, logs: logs, rng: rand.New(rand.NewPCG(1, 1)), seen: map[string]int{}})
	if !s.declare() {
		t.Fatal(s.w.failed)
	}
	return s
}

// slowestOf publishes n messages to the partitions in turn, each after the previous one's OK and a pause. It returns
// the longest time that one took.
func (s *scenario) slowestOf(t *testing.T, n int, pause time.Duration) (slowest time.Duration) {
	t.Helper()
	w := s.w
	c := w.dial(w.leader())
	defer c.close()
	for i := range n {
		sent, ok := w.now, false
		m := protocol.Pub{TopicID: s.topic, Partition: uint16(i % partitions), Value: make([]byte, 100)}
		c.publish(m, func(_ protocol.PubResult, err error) { ok = err == nil })
		w.run(sent+5*time.Second, func() bool { return ok })
		if !ok {
			t.Fatalf("publish %d was not acknowledged: %s", i, w.report())
		}
		slowest = max(slowest, w.now-sent)
		w.run(w.now+pause, nil)
	}
	return slowest
}

func (s *scenario) awaitSuccessor(t *testing.T, old *host, deadline time.Duration) {
	t.Helper()
	w := s.w
	old.node.OnRequestsStuck(func() { t.Error("requests count as stuck although no thread is blocked") })
	replaced := func() bool { return w.leader() != nil && w.leader() != old }
	w.run(deadline, replaced)
	if !replaced() || !old.said[logevent.SlowLeaderTransfers] {
		t.Fatalf("the slow leader has not handed over: %s", w.report())
	}
	t.Logf("another node leads %v before the deadline", deadline-w.now)
	w.run(w.now+time.Second, nil)
}

func TestSickDisk_TheFollowersCommitAndOneTakesOver(t *testing.T) {
	for _, logs := range []int{1, 3} {
		for _, delay := range []time.Duration{80 * time.Millisecond, 300 * time.Millisecond} {
			t.Run(fmt.Sprintf("%d logs, %v", logs, delay), func(t *testing.T) {
				s := formedWithLogs(t, logs)
				healthy := s.slowestOf(t, 50, 0)
				old, deadline := s.w.leader(), s.w.now+slowDiskBound
				old.flushDelay = delay
				s.slowestOf(t, 1, 2*delay)
				if took := s.slowestOf(t, 2*partitions, delay/2); took > 20*time.Millisecond+2*healthy {
					t.Errorf("a publish took %v after the first slow write", took)
				}
				s.w.run(s.w.now+delay, nil)
				// More than wal.MaxRoundsInFlight, but few enough for the simulator's small journals.
				if took := s.slowestOf(t, 80, 0); took > 2*healthy {
					t.Errorf("a publish took %v, and at most %v with healthy disks", took, healthy)
				}
				if old.blockingFlushes > 0 {
					t.Errorf("%d slow writes blocked a thread", old.blockingFlushes)
				}
				s.awaitSuccessor(t, old, deadline)
			})
		}
	}
}

func TestSickDisk_AnOKDoesNotWaitForASlightlySlowerLeader(t *testing.T) {
	s := formed(t)
	leader := s.w.leader()
	leader.flushDelay = 5 * time.Millisecond
	for range 5 {
		if took := s.slowestOf(t, 1, 0); took >= leader.flushDelay {
			t.Errorf("a publish was acknowledged after %v", took)
		}
	}
}

func TestSickDisk_OnePublishIsEnoughEvenAfterATransfer(t *testing.T) {
	s := formedWithLogs(t, 3)
	w := s.w
	w.run(w.now+time.Second, nil)
	old := w.hosts[w.leader().id%3]
	s.transferLeadership(old)
	w.run(w.now+2*time.Second, nil)
	if w.leader() != old {
		t.Fatalf("the transfer failed: %s", w.report())
	}
	old.flushDelay = 300 * time.Millisecond
	s.slowestOf(t, 1, 0)
	s.awaitSuccessor(t, old, w.now+slowDiskBound)
}

func TestSickDisk_TheLeaderStaysIfAMajorityIsSlow(t *testing.T) {
	const ms = time.Millisecond
	for _, delays := range [][3]time.Duration{ // the leader's first
		{80 * ms, 80 * ms, 80 * ms}, {300 * ms, 300 * ms, 300 * ms}, {300 * ms, 80 * ms, 80 * ms},
		{300 * ms, 300 * ms, 0}, {600 * ms, 600 * ms, 600 * ms},
	} {
		t.Run(fmt.Sprint(delays), func(t *testing.T) {
			s := formedWithLogs(t, 2)
			s.slowestOf(t, 120, 0) // the estimates say that all are fast
			leader, followers := s.roles()
			epoch := leader.node.Status().Epoch
			leader.flushDelay, followers[0].flushDelay, followers[1].flushDelay = delays[0], delays[1], delays[2]
			s.slowestOf(t, 100, 100*ms)
			s.w.run(s.w.now+slowDiskBound, nil)
			if st := leader.node.Status(); !st.Serving || st.Epoch != epoch || leader.said[logevent.DiskStalled] {
				t.Errorf("the leader of epoch %d is now %+v: %s", epoch, st, s.w.report())
			}
		})
	}
}

// Its rounds wait for longer than a flush may take, which must not count as a stalled flush.
func TestSickDisk_AVerySlowLeaderStaysWhileItsFollowersLag(t *testing.T) {
	const ms = time.Millisecond
	s := formedWithLogs(t, 2)
	s.slowestOf(t, 120, 0)
	leader, followers := s.roles()
	epoch := leader.node.Status().Epoch
	leader.flushDelay, followers[0].flushDelay, followers[1].flushDelay = 1500*ms, 400*ms, 400*ms
	s.slowestOf(t, 100, 100*ms)
	s.w.run(s.w.now+1500*ms, nil) // after 2 s, idle followers count as keeping up
	if st := leader.node.Status(); !st.Serving || st.Epoch != epoch || leader.said[logevent.DiskStalled] {
		t.Errorf("the leader of epoch %d is now %+v: %s", epoch, st, s.w.report())
	}
}

// Followers that flush within 250 ms keep up, although they are slow.
func TestSickDisk_AStalledLeaderHandsOverToSlowFollowersOnce(t *testing.T) {
	const ms = time.Millisecond
	s := formedWithLogs(t, 2)
	s.slowestOf(t, 120, 0)
	old, followers := s.roles()
	old.flushDelay, followers[0].flushDelay, followers[1].flushDelay = 1500*ms, 200*ms, 200*ms
	s.slowestOf(t, 1, slowDiskBound)
	successor := s.w.leader()
	if successor == nil || successor == old {
		t.Fatalf("the stalled leader has not handed over: %s", s.w.report())
	}
	epoch := successor.node.Status().Epoch
	s.slowestOf(t, 100, 100*ms)
	if st := successor.node.Status(); !st.Serving || st.Epoch != epoch {
		t.Errorf("the leader of epoch %d is now %+v: %s", epoch, st, s.w.report())
	}
}

func TestSickDisk_WithOneFollowerAnOKWaitsForTheLeadersFlush(t *testing.T) {
	s := formed(t)
	leader, followers := s.roles()
	leader.flushDelay = 80 * time.Millisecond
	s.slowestOf(t, 20, 10*time.Millisecond)
	followers[0].kill()
	for range 5 {
		if took := s.slowestOf(t, 1, 0); took < leader.flushDelay {
			t.Errorf("a publish was acknowledged after %v", took)
		}
	}
}

func TestSickDisk_ALeaderCrashesWithManyUnflushedRounds(t *testing.T) {
	sum := RunMany(ManyOptions{First: plotSickLeaderCrash, Stride: plotRuns, Count: 6, Run: Options{Logs: -1}})
	for _, f := range sum.Failures {
		t.Errorf("seed %d: %s\n%s", f.Seed, f.Failure, f.Trace)
	}
	if sum.In[crashWhileAhead] == 0 {
		t.Errorf("no run had a %s", crashWhileAhead)
	}
}

func TestSickDisk_APauseDuringAWriteIsNoStall(t *testing.T) {
	const ms, stallTimeout = time.Millisecond, 2 * time.Second
	for name, c := range map[string]struct {
		pause, hangsAfter     time.Duration // hangsAfter: how long the write outlasts the pause
		leads, unfit, stalled bool
	}{
		"a leader's pause":   {leads: true, pause: 600 * ms, hangsAfter: 100 * ms},
		"a leader's stall":   {leads: true, pause: 300 * ms, hangsAfter: 400 * ms, unfit: true},
		"a follower's pause": {pause: 5 * time.Second, hangsAfter: 100 * ms},
		"a follower's stall": {pause: 5 * time.Second, hangsAfter: stallTimeout - 100*ms, stalled: true},
	} {
		t.Run(name, func(t *testing.T) {
			const hangsBefore = 250 * ms
			s := formedWithLogs(t, 1)
			s.slowestOf(t, 50, 0)
			w := s.w
			h, followers := s.roles()
			if !c.leads {
				h = followers[0]
			}
			h.hangFor(hangsBefore+c.pause+c.hangsAfter, simdisk.Fault{Kind: ring.WriteSync, Count: 1})
			s.slowestOf(t, 1, hangsBefore)
			h.standStill()
			w.run(w.now+c.pause, nil)
			h.goOn()
			unfit := false
			w.run(w.now+2*stallTimeout, func() bool {
				unfit = unfit || h.node.Status().Unfit != 0
				return false
			})
			if stalled := h.said[logevent.DiskStalled]; unfit != c.unfit || stalled != c.stalled {
				t.Errorf("unfit is %v, and stalled is %v: %s", unfit, stalled, w.report())
			}
		})
	}
}
