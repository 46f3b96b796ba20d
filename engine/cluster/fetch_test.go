package cluster

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/ring"
)

// refuseToLead stops a node from campaigning. It still votes and serves its peers.
func (n *Node) refuseToLead() {
	done := make(chan struct{})
	n.runOnLoop(func() {
		n.stateMachine.Resign(n.now())
		close(done)
	})
	<-done
}

// A node that lacks more than its peer has in memory is still elected if no other can be. Before it leads it catches up
// in bulk and fetches the later rounds, including uncommitted ones. With several logs each may be ahead on a different
// node, so otherwise nobody could lead.
func TestNode_AnElectedNodeOfSeveralLogsCatchesUpInBulkBeforeItLeads(t *testing.T) {
	t.Parallel()
	c := newTrio(t, func(o *NodeOptions) { o.HistoryBytes, o.Engine.Shards = 32<<10, 3 })
	first := c.leader()
	topic := c.declare("orders", 3)
	away := first%3 + 1
	for i := range uint64(30) {
		c.commit(protocol.Pub{TopicID: topic.TopicID, Partition: uint16(i % 3), ProducerID: 9, ProducerSeq: i/3 + 1, Value: make([]byte, 1000)})
	}
	c.stop(away)
	const each = 300
	for seq := uint64(11); seq <= each; seq += 10 {
		c.publishMany(topic.TopicID, seq, min(seq+10, each+1))
	}
	c.stop(c.leader())
	for _, n := range c.nodes {
		n.refuseToLead()
	}
	c.start(away)
	if leader := c.leader(); leader != away {
		t.Fatalf("node %d leads", leader)
	}
	for p := range uint16(3) {
		old := c.commit(protocol.Pub{TopicID: topic.TopicID, Partition: p, ProducerID: 9, ProducerSeq: each, Value: make([]byte, 1000)})
		if old.Sequence != each || old.Flags&protocol.ResultFlagDeduplicated == 0 {
			t.Errorf("a publish from while it was away: %+v", old)
		}
		if next := c.commit(protocol.Pub{TopicID: topic.TopicID, Partition: p, ProducerID: 9, ProducerSeq: each + 1, Value: []byte("next")}); next.Sequence != each+1 {
			t.Errorf("the next publish: %+v", next)
		}
	}
}

// The rounds that an elected node lacks may exceed the lane's capacity. The rest follows as soon as it is writable.
func TestNode_FetchResumesWhenTheLaneIsWritable(t *testing.T) {
	t.Parallel()
	c := newTrio(t, nil)
	first := c.leader()
	topic := c.declare("orders", 3)
	away := first%3 + 1
	c.commit(protocol.Pub{TopicID: topic.TopicID, ProducerID: 8, ProducerSeq: 1, Value: []byte("first")})
	c.stop(away)
	for n := range uint64(30) {
		c.commit(protocol.Pub{TopicID: topic.TopicID, ProducerID: 9, ProducerSeq: n + 1, Value: make([]byte, 1000)})
	}
	c.stop(c.leader())
	for _, n := range c.nodes {
		n.refuseToLead()
	}
	var refused peerwire.Transfer
	sent, wentOn := 0, 0
	c.m.fill(func(f peerwire.BulkFrame) bool {
		if _, ok := f.(*peerwire.Fetched); !ok {
			return false
		}
		if sent++; sent%3 == 0 {
			refused = f.Of()
			return true
		}
		if refused == f.Of() {
			wentOn++
		}
		return false
	})
	c.start(away)
	if leader := c.leader(); leader != away {
		t.Fatalf("node %d leads", leader)
	}
	c.m.fill(nil)
	if wentOn == 0 {
		t.Errorf("%d rounds were sent, and none behind one that there was no room for before it was asked for again", sent)
	}
	if next := c.commit(protocol.Pub{TopicID: topic.TopicID, ProducerID: 9, ProducerSeq: 31, Value: []byte("next")}); next.Sequence != 32 {
		t.Errorf("the next publish: %+v", next)
	}
}

// With one log, the node that is ahead can lead, and must: a catch-up would discard rounds that may be needed.
func TestNode_ElectedNodeTooFarBehindLetsItsPeerLead(t *testing.T) {
	t.Parallel()
	c := newTrio(t, func(o *NodeOptions) { o.HistoryBytes = 32 << 10 })
	first := c.leader()
	topic := c.declare("orders", 3)
	away := first%3 + 1
	c.stop(away)
	const each = 300
	for seq := uint64(1); seq <= each; seq += 10 {
		c.publishMany(topic.TopicID, seq, min(seq+10, each+1))
	}
	c.stop(c.leader())
	c.start(away)
	if leader := c.leader(); leader == away {
		t.Fatal("the node that was away leads")
	}
	for p := range uint16(3) {
		if next := c.commit(protocol.Pub{TopicID: topic.TopicID, Partition: p, ProducerID: 9, ProducerSeq: each + 1, Value: []byte("next")}); next.Sequence != each+1 {
			t.Errorf("the next publish: %+v", next)
		}
	}
}

// laggingTrio is a stopped cluster of several logs in which node 1 has missed most messages.
type laggingTrio struct {
	*trio
	logs  *enginetest.LogLines
	topic uint16
}

const laggingMessages = 40 // per partition

func newLaggingTrio(t *testing.T) laggingTrio {
	t.Helper()
	said := &enginetest.LogLines{}
	c := newTrio(t, func(o *NodeOptions) {
		o.HistoryBytes, o.Engine.Shards = 32<<10, 2
		o.Engine.Logger = slog.New(slog.NewTextHandler(said, nil))
	})
	topic := c.declare("orders", 3).TopicID
	c.awaitInSync("before", 1)
	c.stop(1)
	for seq := uint64(1); seq <= laggingMessages; seq += 10 {
		c.publishMany(topic, seq, seq+10)
	}
	c.stop(2)
	c.stop(3)
	return laggingTrio{c, said, topic}
}

// recovers starts the intact node 2, and checks that all nodes end up with every message.
func (c laggingTrio) recovers() {
	c.t.Helper()
	c.start(2)
	for p := range uint16(3) {
		pub := protocol.Pub{TopicID: c.topic, Partition: p, ProducerID: 9, ProducerSeq: laggingMessages + 1}
		if next := c.commit(pub); next.Sequence != laggingMessages+1 {
			c.t.Errorf("the next publish to partition %d: %+v", p, next)
		}
	}
	for id := range c.nodes {
		c.awaitInSync("afterwards", id)
	}
}

// A node without metadata votes, but cannot complete a catch-up. The node that it elects must keep its own data and
// give up the election.
func TestNode_AnElectedNodeDiscardsNothingForAPeerWithoutMetadata(t *testing.T) {
	t.Parallel()
	c := newLaggingTrio(t)
	files, err := filepath.Glob(filepath.Join(c.dirs[3], "metadata", "mmml-*.log"))
	if err != nil || len(files) == 0 {
		t.Fatalf("no metadata log: %v", err)
	}
	flip(4096+70)(t, files[0])
	c.start(1)
	c.start(3)
	c.eventually("the election is given up", func() bool {
		return c.logs.Has("replica.fetch_error", "cannot send a snapshot")
	})
	if c.hasCatchupFile(1) {
		t.Error("rounds were discarded for a transfer that cannot finish")
	}
	c.recovers()
}

// A peer may also end a transfer after the elected node has discarded rounds for it.
func TestNode_AnElectedNodeGivesUpWhenItsPeerEndsTheCatchUp(t *testing.T) {
	t.Parallel()
	c := newLaggingTrio(t)
	var unfinished atomic.Pointer[peerwire.Transfer]
	c.m.lose(func(f peerwire.BulkFrame) bool {
		if _, last := f.(*peerwire.CatchupDone); !last || f.Of().Log != 0 {
			return false
		}
		unfinished.Store(new(f.Of()))
		return true
	})
	c.start(3)
	c.nodes[3].refuseToLead()
	c.start(1)
	c.eventually("rounds are discarded", func() bool { return c.hasCatchupFile(1) && unfinished.Load() != nil })
	c.eventually("the election is given up", func() bool {
		c.nodes[1].Bulk(3, &peerwire.CatchupCancel{Transfer: *unfinished.Load(), Reason: "no ledger"}, nil)
		return c.logs.Has("replica.fetch_error", "no ledger")
	})
	c.m.lose(nil)
	c.recovers()
}

// The leader is lost while each follower catches up in a different log. Together they hold every message.
func TestNode_TwoVotersWithDifferentUnfinishedLogsElectALeader(t *testing.T) {
	t.Parallel()
	for name, restart := range map[string]bool{"still running": false, "after a restart": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const messages = 100
			lease := trioLease
			c := newTrio(t, func(o *NodeOptions) { o.HistoryBytes, o.Engine.Shards, o.Lease = 32<<10, 2, lease })
			topic := c.declare("orders", 2).TopicID
			pub := func(partition int, seq uint64) protocol.PubResult {
				return c.commit(protocol.Pub{
					TopicID: topic, Partition: uint16(partition), ProducerID: 9, ProducerSeq: seq,
					Value: make([]byte, 1000),
				})
			}
			lost := c.leader()
			followers := []replica.NodeID{lost%3 + 1, (lost+1)%3 + 1}
			for _, id := range followers {
				c.awaitInSync("before", id)
				c.nodes[id].refuseToLead()
			}
			lease = time.Second // shortens the wait for the last resort
			c.m.lose(func(f peerwire.BulkFrame) bool {
				_, last := f.(*peerwire.CatchupDone)
				return last
			})
			for partition, id := range followers {
				c.stop(id)
				for seq := range uint64(messages) {
					pub(partition, seq+1)
				}
				c.start(id)
				c.eventually("rounds are discarded", func() bool {
					n, unfinished := c.nodes[id], make(chan bool)
					n.runOnLoop(func() { unfinished <- n.logStates.any((*logState).hasUnfinishedCatchup) })
					return <-unfinished
				})
			}
			c.stop(lost)
			bystander := followers[1]
			if restart {
				for _, id := range followers {
					c.stop(id)
					c.start(id)
				}
				bystander = followers[0]
			}
			c.nodes[bystander].refuseToLead()
			c.m.lose(nil)
			c.dirs[lost] = t.TempDir()
			c.start(lost)

			for partition := range followers {
				old := pub(partition, messages)
				if old.Sequence != messages || old.Flags&protocol.ResultFlagDeduplicated == 0 {
					t.Errorf("the last acknowledged publish to partition %d, resent: %+v", partition, old)
				}
				if next := pub(partition, messages+1); next.Sequence != messages+1 {
					t.Errorf("the next publish to partition %d: %+v", partition, next)
				}
			}
			for id := range c.nodes {
				c.awaitInSync("afterwards", id)
			}
		})
	}
}

// publishMany publishes the producer sequences in [from, behind) to three partitions, and waits for them.
func (c *trio) publishMany(topic uint16, from, behind uint64) {
	c.t.Helper()
	p := newNodePeer(c.t, c.nodes[c.leader()])
	var reqs []uint64
	var pubs []protocol.Pub
	for seq := from; seq < behind; seq++ {
		for part := range uint16(3) {
			pubs = append(pubs, protocol.Pub{TopicID: topic, Partition: part, ProducerID: 9, ProducerSeq: seq, Value: make([]byte, 1000)})
			reqs = append(reqs, p.Client.NextRequest())
			p.in.Publish(p.Client, reqs[len(reqs)-1], &pubs[len(pubs)-1])
		}
	}
	enginetest.Flush(p.in)
	for i, r := range reqs {
		if _, err := p.Result(r); err != nil {
			c.commit(pubs[i]) // an election on a busy machine: in order, and recognised if it was stored
		}
	}
}

// Two nodes may ask each other with the same number: what one of them cancels is what it was asked for, not what it
// asks for.
func TestNode_CancelDoesNotEndAnOutgoingTransferWithTheSameID(t *testing.T) {
	const peer = replica.NodeID(2)
	transfer := peerwire.Transfer{Log: 0, ID: 7}
	n := &Node{logStates: logStates{{catchup: &catchupReceiver{transfer: transfer, request: replica.StartCatchup{Leader: peer}}}}}
	n.catchupSource.senders = []*catchupSender{{source: &n.catchupSource, catchupTarget: catchupTarget{peer: peer}, transfer: transfer}}
	n.dispatchCatchupFrame(&nodeEvent{from: peer, frame: &peerwire.CatchupCancel{Transfer: transfer, Reason: "it leads no more"}})
	if len(n.catchupSource.senders) != 1 || n.catchupSource.senders[0].ended {
		t.Error("what this node sends was ended by the one that it asks")
	}
}

// A follower that has no space or descriptor to persist its catch-up waits for one, and then continues.
func TestNode_CatchUpWaitsUntilItCanBePersisted(t *testing.T) {
	t.Parallel()
	for _, lack := range []error{unix.ENOSPC, unix.EMFILE} {
		t.Run(lack.Error(), func(t *testing.T) {
			t.Parallel()
			said := &enginetest.LogLines{}
			f := map[replica.NodeID]*enginetest.Faults{1: {}, 2: {}, 3: {}}
			c := newTrio(t, func(o *NodeOptions) {
				o.HistoryBytes = 64 << 10
				o.Engine.OpenDevice = f[o.Self].DeviceOpener(t)
				o.Engine.Logger = slog.New(slog.NewTextHandler(said, nil))
			})
			topic := c.declare("orders", 1).TopicID
			away, other := followers(c.leader())
			c.stop(away)
			const messages = 1000
			c.commitAll(topic, 1, messages, 1000)
			f[away].Set(func(op *ring.Op) error {
				if op.Kind == ring.Open && op.Flags&ring.Create != 0 && strings.Contains(op.Path, "catchup") {
					return lack
				}
				return nil
			})
			c.start(away)
			c.eventually("the catch-up can't be noted", func() bool { return said.Has("cannot save catch-up progress") })
			if st := c.nodes[away].Status(); st.Failed {
				t.Errorf("the node has given up: %+v", st)
			}
			f[away].Set(nil)
			c.awaitInSync("with space", away)
			c.stop(other)
			c.commitAll(topic, messages+1, messages+20, 100)
		})
	}
}

// A lagging follower discards nothing before data arrives. If the leader cannot send or is gone, the log stays valid,
// and the next leader may have the missing rounds in memory.
func TestNode_CatchUpDiscardsNothingBeforeDataArrives(t *testing.T) {
	t.Parallel()
	c := newTrio(t, func(o *NodeOptions) { o.HistoryBytes = 64 << 10 })
	var nothing atomic.Bool
	var asked atomic.Int32
	c.m.lose(func(f peerwire.BulkFrame) bool {
		switch f.(type) {
		case *peerwire.Catchup:
			asked.Add(1)
		case *peerwire.Records, *peerwire.Skip, *peerwire.Snapshot, *peerwire.CatchupDone:
			return nothing.Load()
		}
		return false
	})
	topic := c.declare("orders", 1).TopicID
	away, _ := followers(c.leader())
	c.stop(away)
	const messages = 1000
	c.commitAll(topic, 1, messages, 1000)
	nothing.Store(true)
	c.start(away)
	c.eventually("the follower asks for what it lacks", func() bool { return asked.Load() > 0 })
	noted := func() bool { return c.hasCatchupFile(away) }
	first := asked.Load()
	c.stop(c.leader(away)) // whoever leads next is asked again
	c.start(stopped(c))
	c.eventually("the follower asks the next leader", func() bool { return asked.Load() > first })
	if noted() {
		t.Error("rounds were given up for nothing")
	}
	nothing.Store(false)
	c.awaitInSync("once something comes", away)
	c.eventually("the catch-up is over", func() bool { return !noted() })
}

// A follower cannot read the floor of its interrupted catch-up. It has discarded rounds that others count on, so it
// must not help to elect a node that lacks them.
func TestNode_ADamagedCatchUpMakesANodeSuspect(t *testing.T) {
	t.Parallel()
	c := newTrio(t, func(o *NodeOptions) { o.HistoryBytes = 64 << 10 })
	var endless atomic.Bool
	c.m.lose(func(f peerwire.BulkFrame) bool {
		_, last := f.(*peerwire.CatchupDone)
		return last && endless.Load()
	})
	topic := c.declare("orders", 1).TopicID
	away, _ := followers(c.leader())
	c.stop(away)
	const messages = 1000
	c.commitAll(topic, 1, messages, 1000)
	endless.Store(true)
	c.start(away)
	c.eventually("rounds are given up", func() bool { return c.hasCatchupFile(away) })
	c.stop(away)
	path := filepath.Join(c.dirs[away], "journal", "0", "catchup.mmcup")
	for _, slot := range []int{0, 4096} {
		damage(t, path, func([]byte) int { return slot + 50 })
	}
	c.m.isolate(away, true)
	for range 2 {
		c.start(away)
		if s := c.nodes[away].Status().Standing; s != replica.Suspect {
			t.Errorf("the node counts as a %v", s)
		}
		c.stop(away)
	}
	c.m.isolate(away, false)
	endless.Store(false)
	c.start(away)
	c.awaitInSync("afterwards", away)
	c.eventually("the catch-up is over", func() bool { return !c.hasCatchupFile(away) })
}

// hasCatchupFile reports whether a node has persisted that its log discards rounds.
func (c *trio) hasCatchupFile(id replica.NodeID) bool {
	_, err := os.Stat(filepath.Join(c.dirs[id], "journal", "0", "catchup.mmcup"))
	return err == nil
}

// stopped returns the node that does not run.
func stopped(c *trio) replica.NodeID {
	for id := replica.NodeID(1); id <= 3; id++ {
		if c.nodes[id] == nil {
			return id
		}
	}
	c.t.Fatal("all nodes run")
	return 0
}
