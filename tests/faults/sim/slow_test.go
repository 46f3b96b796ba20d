package sim

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/protocol"
)

// slowDiskBound is how long publishes may take longer once a disk has become slow.
const slowDiskBound = 10 * time.Second

// The disk of any one node becomes 40 times slower. The other two are a majority, so that it doesn't matter whose it is: if it is the
// leader's, another one leads soon.
func TestSlowDisk_PublishesSoonTakeAsLongAsBefore(t *testing.T) {
	for _, which := range []string{"leader", "follower"} {
		t.Run(which, func(t *testing.T) {
			s := formed(t)
			w := s.w
			before := s.p99(2 * time.Second)
			slow := w.leader()
			if which == "follower" {
				slow = w.hosts[slow.id%3]
			}
			slow.slow = 40 // of a round's time on the others most is the network
			meanwhile := s.p99(slowDiskBound)
			then := s.p99(5 * time.Second)
			t.Logf("p99 %v before, %v in the first %v, %v then", before, meanwhile, slowDiskBound, then)
			if w.failed != "" || then > 2*before {
				t.Errorf("p99 was %v, and is %v with one slow disk; %s", before, then, w.failed)
			}
		})
	}
}

// A follower comes back after minutes of load, and gets what it lacks while publishes go on.
func TestCatchup_PublishesTakeHardlyLongerMeanwhile(t *testing.T) {
	s := formed(t)
	w := s.w
	before := s.p99(2 * time.Second)
	away := w.hosts[w.leader().id%3]
	away.kill()
	s.p99(20 * time.Second)
	away.start()
	meanwhile := s.p99(5 * time.Second)
	t.Logf("p99 %v before, %v while the follower catches up", before, meanwhile)
	if w.failed != "" || meanwhile > 3*before {
		t.Errorf("p99 was %v, and is %v while a follower catches up; %s", before, meanwhile, w.failed)
	}
	if w.seen[bulkCatchup] == 0 {
		t.Error("the follower got everything from the leader's memory: the test shows nothing")
	}
}

// formed returns a cluster that has a topic, and nothing else going on.
func formed(t *testing.T) *scenario {
	t.Helper()
	return formedFrom(t, 1)
}

// formedFrom is formed with the options that a seed selects, such as world.writesOnce.
func formedFrom(t *testing.T, seed uint64) *scenario {
	t.Helper()
	w := &world{seed: seed, logs: 1, rng: rand.New(rand.NewPCG(1, 1)), seen: map[string]int{}}
	s := started(t, w)
	if !s.declare() {
		t.Fatal(w.failed)
	}
	return s
}

// started starts three nodes in an empty world.
func started(t *testing.T, w *world) *scenario {
	t.Helper()
	for id := replica.NodeID(1); id <= 3; id++ {
		w.hosts = append(w.hosts, newHost(w, id, nil))
	}
	w.net = newNetwork(w)
	t.Cleanup(func() {
		for _, h := range w.hosts {
			h.stop()
			h.discard()
		}
	})
	s := &scenario{w: w, r: newRecord(w)}
	for _, h := range w.hosts {
		s.guard(h)
		h.start()
	}
	return s
}

// leader returns the node that serves, nil if none does. One that stands still only believes that it does.
func (w *world) leader() *host {
	for _, h := range w.hosts {
		if h.node != nil && !h.paused && h.node.Status().Serving {
			return h
		}
	}
	return nil
}

// p99 publishes every millisecond for a time, and returns what 99 of 100 publishes took at most. What is refused is not sent again, and
// counts as one that took longer than any other, as does what is never answered.
func (s *scenario) p99(d time.Duration) time.Duration {
	w := s.w
	var took []time.Duration
	var c *session
	published := 0
	for end := w.now + d; w.now < end && w.failed == ""; w.run(w.now+time.Millisecond, nil) {
		if h := w.leader(); h != nil && (c == nil || c.host != h) {
			c.close()
			c = w.dial(h)
		}
		sent := w.now
		published++
		c.publish(protocol.Pub{TopicID: s.topic, Value: make([]byte, 1000)}, func(_ protocol.PubResult, err error) {
			if err == nil {
				took = append(took, w.now-sent)
			}
		})
	}
	w.run(w.now+time.Second, nil)
	c.close()
	slices.Sort(took)
	if at := published * 99 / 100; at < len(took) {
		return took[at]
	}
	return math.MaxInt64
}
