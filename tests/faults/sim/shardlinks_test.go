package sim

import (
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
)

// followersOf returns the other two nodes.
func (w *world) followersOf(leader *host) (a, b *host) {
	return w.hosts[int(leader.id)%3], w.hosts[int(leader.id+1)%3]
}

func TestShardLinks_EachShardNeedsOnlyOneFollower(t *testing.T) {
	for name, fault := range map[string]func(shardLink){
		"reset":  func(l shardLink) { l.reset(time.Hour) },
		"silent": func(l shardLink) { l.silence(time.Hour) },
		"slow":   func(l shardLink) { l.slowDown(time.Second, time.Hour) },
	} {
		t.Run(name, func(t *testing.T) {
			s := formedWithLogs(t, 3)
			w, leader := s.w, s.serving()
			w.run(w.now+time.Second, nil)
			a, b := w.followersOf(leader)
			fault(w.net.shardLink(leader, a, 0))
			fault(w.net.shardLink(leader, b, 1))
			if slowest := s.slowestOf(t, 400, 100*time.Millisecond); slowest > canaryDeadline || s.serving() != leader {
				t.Errorf("the slowest publish took %v: %s", slowest, w.report())
			}

			w.net.heal()
			w.run(w.now+5*time.Second, nil)
			a.kill()
			if slowest := s.slowestOf(t, partitions, 0); slowest > canaryDeadline {
				t.Errorf("node %d has not caught up: a publish took %v", b.id, slowest)
			}
		})
	}
}

func TestShardLinks_ALeaderWithoutAShardsLinksIsReplaced(t *testing.T) {
	for log := range 2 {
		s := formedWithLogs(t, 2)
		w, leader := s.w, s.serving()
		w.run(w.now+time.Second, nil)
		a, b := w.followersOf(leader)
		w.net.shardLink(leader, a, log).silence(time.Hour)
		w.net.shardLink(leader, b, log).silence(time.Hour)
		c := w.dial(leader)
		for p := range uint16(partitions) {
			c.publish(protocol.Pub{TopicID: s.topic, Partition: p, Value: make([]byte, 100)}, func(protocol.PubResult, error) {})
		}
		w.run(w.now+15*time.Second, nil)
		if now := s.serving(); now == nil || now == leader {
			t.Fatalf("no other node serves after log %d was cut off: %s", log, w.report())
		}
		s.slowestOf(t, 300, 200*time.Millisecond)
	}
}

// A slow connection from a follower holds up its acknowledgements, so the leader counts it as lagging. It must be able to
// commit again as soon as they get through, whether the queue drains or ends with its connection.
func TestShardLinks_AFollowerRecoversFromDelayedAcknowledgements(t *testing.T) {
	for name, end := range map[string]func(*world, shardLink){
		"the queue drains":      func(w *world, l shardLink) { w.run(l.conn().last, nil) },
		"the connection resets": func(_ *world, l shardLink) { l.reset(time.Millisecond) },
		"the network heals":     func(w *world, _ shardLink) { w.net.heal() },
	} {
		t.Run(name, func(t *testing.T) {
			s := formedWithLogs(t, 2)
			w, leader := s.w, s.serving()
			w.run(w.now+time.Second, nil)
			a, b := w.followersOf(leader)
			l := w.net.shardLink(a, leader, 0)
			l.slowDown(200*time.Millisecond, 3*time.Second)
			s.slowestOf(t, 600, 5*time.Millisecond)
			if queued := l.conn().last - w.now; queued < 20*time.Second {
				t.Fatalf("the acknowledgements are delayed by only %v", queued)
			}

			end(w, l)
			w.run(w.now+5*time.Second, nil)
			b.kill()
			if slowest := s.slowestOf(t, partitions, 0); slowest > canaryDeadline || s.serving() != leader {
				t.Errorf("node %d has not caught up: a publish took %v", a.id, slowest)
			}
		})
	}
}
