package engine

import (
	"sync"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

// Two producers that wait for their answers fall into turns, a round for each. With a commit delay they share theirs.
func TestEngine_WithACommitDelayThoseWhoAreAnsweredTogetherShareTheNextRound(t *testing.T) {
	t.Parallel()
	o := testOptions(t.TempDir())
	o.CommitDelay = maxCommitDelay
	e := mustOpen(t, o)
	defer mustClose(t, e)
	const cycles, each = 3 * joinEvery, lentRequests + 1 // more than an event loop sees to by itself
	topic := newPeer(t, e).declare("t", 1).TopicID
	before := e.shards[0].stats.Rounds.Load()
	var all sync.WaitGroup
	for range 2 {
		p := newPeer(t, e)
		all.Go(func() {
			for range cycles {
				reqs := make([]uint64, each)
				for i := range reqs {
					reqs[i] = p.send(protocol.Pub{TopicID: topic, Value: []byte("m")})
				}
				flush(p.in)
				for _, req := range reqs {
					if _, err := p.result(req); err != nil {
						t.Error(err)
					}
				}
			}
		})
	}
	all.Wait()
	if n := e.shards[0].stats.Rounds.Load() - before; n > cycles+joinEvery {
		t.Errorf("%d rounds for %d times two producers", n, cycles)
	}
}

func TestCommitDelay_HoldsRoundsThatAreSmallerThanUsual(t *testing.T) {
	t.Parallel()
	d, now := commitDelay{most: time.Millisecond}, time.Duration(0)
	// round returns how long one of so many records waits when no more come.
	round := func(records int) time.Duration {
		t.Helper()
		if !d.holds(now, records, true) {
			t.Fatal("a round doesn't wait for the one before")
		}
		now += time.Second
		d.committedAt, d.answered = now, records
		if d.holds(now, records, false) {
			if now = d.wake(now, wal.Never); d.holds(now, records, false) {
				t.Fatal("a round waits beyond its time")
			}
		}
		return now - d.committedAt
	}
	for _, records := range []int{1, 1, 1, 256, 250, 225} {
		if waits := round(records); waits != 0 {
			t.Errorf("a round of %d, which is usual, waits for %v", records, waits)
		}
	}
	if waits := round(128); waits != d.most {
		t.Errorf("a round that is half as large as usual waits for %v", waits)
	}
	if d.urgent = true; d.holds(now, 1, true) {
		t.Error("an urgent round waits")
	}
	waited := 0
	for round(1) != 0 {
		waited++
	}
	if waited == 0 || waited > 60 {
		t.Errorf("when only one producer is left, %d rounds wait", waited)
	}
	waited = 0
	for range 20_000 {
		if round(1) != 0 {
			waited++
		}
	}
	if waited == 0 || waited >= 20 {
		t.Errorf("%d of a lone producer's 20 000 rounds wait for others", waited)
	}
}

func TestNode_ACommitDelayDoesNotMakeLocalPublishesWaitForAQuorum(t *testing.T) {
	t.Parallel()
	c := newTrio(t, func(o *NodeOptions) { o.Engine.CommitDelay = time.Millisecond })
	c.leader()
	pub := protocol.Pub{TopicID: c.declare("t", 1).TopicID, Value: []byte("m")}
	c.commit(pub)
	pub.Flags = uint16(protocol.DurabilityLocal)
	var err error
	for range 5 { // on a busy machine the lease may run out between the two
		leader := c.leader()
		p := newNodePeer(t, c.nodes[leader])
		c.m.isolate(leader, true)
		if _, err = p.publish(pub); err == nil {
			_, err = p.publish(pub)
		}
		c.m.isolate(leader, false)
		if err == nil {
			return
		}
	}
	t.Errorf("behind a round that no follower gets: %v", err)
}

// A leader that hands over with a round that is held back would refuse publishes that it stores all the same.
func TestNode_ARoundThatIsDelayedIsNotSettled(t *testing.T) {
	t.Parallel()
	c := newTrio(t, func(o *NodeOptions) { o.Engine.CommitDelay = maxCommitDelay })
	c.leader()
	pub := protocol.Pub{TopicID: c.declare("t", 1).TopicID, Value: []byte("m")}
	c.commit(pub)
	n := c.nodes[c.leader()]
	e, p := n.Engine(), newNodePeer(t, n)
	send := func(count int) (last uint64) {
		for range count {
			last = p.c.request()
			p.in.Publish(p.c, last, &pub)
		}
		flush(p.in)
		return last
	}
	if _, err := p.result(send(100)); err != nil {
		t.Fatal(err)
	}
	req := send(1)
	// The shard's goroutine lets go of driving only between turns, and with nothing at the disk.
	for s, held := e.shards[0], true; held; time.Sleep(time.Millisecond) {
		s.driving.Lock()
		records, _ := s.journal.Gathered()
		held = records > 0 || s.queued.Load() > 0
		settled := e.settled()
		s.driving.Unlock()
		if held && settled {
			t.Fatal("settled while a publish waits for its round")
		}
	}
	if _, err := p.result(req); err != nil {
		t.Fatal(err)
	}
}
