package cluster

import (
	"context"
	"fmt"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/engine/shard"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/internal/testkit/testsize"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/ring"
)

// Three nodes in one process, with disks that fill up and hang.

// newFaultyTrio is newTrio with disks that can fail, by node.
func newFaultyTrio(t *testing.T) (*trio, map[replica.NodeID]*enginetest.Faults) {
	t.Helper()
	f := map[replica.NodeID]*enginetest.Faults{1: {}, 2: {}, 3: {}}
	return newTrio(t, func(o *NodeOptions) { o.Engine.OpenDevice = f[o.Self].DeviceOpener(t) }), f
}

// newLowSpaceTrio is newFaultyTrio with disks that have free space for messages, but not enough for a leader with a
// full one to hand over.
func newLowSpaceTrio(t *testing.T) (*trio, map[replica.NodeID]*enginetest.Faults) {
	t.Helper()
	f := map[replica.NodeID]*enginetest.Faults{1: {}, 2: {}, 3: {}}
	for id := range f {
		f[id].NormalFree = engine.DefaultSpaceReserveBytes * 3 / 2
		f[id].Free.Store(f[id].NormalFree)
	}
	return newTrio(t, func(o *NodeOptions) { o.Engine.OpenDevice = f[o.Self].DeviceOpener(t) }), f
}

// followers are the nodes that are not leader.
func followers(leader replica.NodeID) (a, b replica.NodeID) {
	return leader%3 + 1, (leader+1)%3 + 1
}

// numbered is the n-th message of a producer, from 1: sent again it is recognised.
func numbered(topic uint16, n, bytes int) protocol.Pub {
	value := make([]byte, bytes)
	copy(value, fmt.Sprint(n))
	return protocol.Pub{TopicID: topic, ProducerID: 9, ProducerSeq: uint64(n), Value: value}
}

// commitAll has the messages from n to last of a producer committed, at the sequences that are their numbers.
func (c *trio) commitAll(topic uint16, n, last, bytes int) {
	c.t.Helper()
	const window = 64
	for ; n <= last; n += window {
		p := newNodePeer(c.t, c.nodes[c.leader()])
		end := min(n+window-1, last)
		var reqs []uint64
		for i := n; i <= end; i++ {
			m := numbered(topic, i, bytes)
			reqs = append(reqs, p.Client.NextRequest())
			p.in.Publish(p.Client, reqs[i-n], &m)
		}
		enginetest.Flush(p.in)
		for i, req := range reqs {
			res, err := p.Result(req)
			if err != nil {
				res = c.commit(numbered(topic, n+i, bytes)) // an election on a busy machine
			}
			if res.Sequence != uint64(n+i) {
				c.t.Fatalf("message %d is at %d", n+i, res.Sequence)
			}
		}
	}
}

// memberIdleTimeout is how long a member waits without a delivery before it gives up. It sends no heartbeats, so the
// broker expires it after 10 s. That happens if members from an attempt under an earlier leader hold the partitions
// that long.
const memberIdleTimeout = 12 * time.Second

// tryAckAll makes an attempt at having a group acknowledge all messages of partition 0 up to last; false where the
// leadership ended meanwhile. Each acknowledgement waits for disks that other tests use, too, so there are a hundred or
// so, however many messages.
func (c *trio) tryAckAll(group string, topic uint16, last int) bool {
	c.t.Helper()
	every := uint64(max(1, last/100))
	n := c.nodes[c.leader()]
	p := newNodePeer(c.t, n)
	defer n.ClientClosed(p.Client)
	sub := protocol.Sub{Group: []byte(group), TopicID: topic, Partition: protocol.AnyPartition, CreditCount: 65535, CreditBytes: 64 << 20, Flags: protocol.SubFlagStream}
	if _, err := p.ask(protocol.OpSub, sub.AppendFrame(nil)); err != nil {
		return false
	}
	silent := time.AfterFunc(memberIdleTimeout, p.Client.GiveUp)
	defer silent.Stop()
	for parsed := 0; ; {
		op, payload, n, ok := p.Client.NextPushed(parsed)
		silent.Reset(memberIdleTimeout)
		if !ok {
			return false
		}
		parsed += n
		switch op {
		case protocol.OpMsg:
			var m protocol.Msg
			if err := m.Decode(payload); err != nil {
				c.t.Fatal(err)
			}
			if m.Sequence%every != 0 && m.Sequence < uint64(last) {
				continue
			}
			ack := protocol.Ack{SubscriptionID: m.SubscriptionID, TopicID: m.TopicID, Partition: m.Partition, Sequence: m.Sequence,
				DeliveryID: m.DeliveryID, OwnershipEpoch: m.OwnershipEpoch, Flags: protocol.AckFlagCumulative}
			if _, err := p.ask(protocol.OpAck, ack.AppendFrame(nil)); err != nil {
				return false
			}
			if m.Sequence >= uint64(last) {
				return true
			}
		case protocol.OpNotice:
			_, confirm := enginetest.Confirmation(c.t, payload)
			if _, err := p.ask(protocol.OpControlAck, confirm); err != nil {
				return false
			}
		case protocol.OpErr: // of a partition that can't be read: its leader steps down if another node has it
			var m protocol.ErrFrame
			if err := m.Decode(payload); err != nil || m.Code != protocol.CodeInternal {
				c.t.Fatalf("%v was pushed: %v", m, err)
			}
		default:
			c.t.Fatalf("%v was pushed", op)
		}
	}
}

// ask sends a request and waits for its response.
func (p *nodePeer) ask(op protocol.Op, frame []byte) ([]byte, error) {
	p.T.Helper()
	req := p.Client.NextRequest()
	p.in.Request(p.Client, req, op, enginetest.PayloadOf(frame))
	enginetest.Flush(p.in)
	return p.Client.Answer(p.T, req)
}

// fillLeaderDisk makes the disk of whoever leads full, and waits until a publish there gets 0x4004. It returns the
// leader.
func (c *trio) fillLeaderDisk(f map[replica.NodeID]*enginetest.Faults, topic uint16) (leader replica.NodeID) {
	c.t.Helper()
	c.eventually("a publish is refused with 0x4004", func() bool {
		leader = c.leader()
		for id := range f {
			if id != leader {
				f[id].Fill(false)
			}
		}
		f[leader].Fill(true)
		_, err := newNodePeer(c.t, c.nodes[leader]).publish(protocol.Pub{TopicID: topic, Value: []byte("refused")})
		return enginetest.ErrorCode(err) == protocol.CodeStorageHighWatermark
	})
	return leader
}

func TestNode_ALeaderWithAFullDiskRefusesPublishesAndNothingElse(t *testing.T) {
	t.Parallel()
	c, f := newLowSpaceTrio(t)
	topic := c.declare("orders", 1)
	other := c.declare("others", 1) // takes what is published until the disk counts as full
	c.commitAll(topic.TopicID, 1, 100, 100)
	c.fillLeaderDisk(f, other.TopicID)
	c.eventually("a group acknowledges everything while the disk is full", func() bool { return c.tryAckAll("g", topic.TopicID, 100) })
	for id := range f {
		f[id].Fill(false)
	}
	c.commitAll(topic.TopicID, 101, 200, 100) // by itself
	c.eventually("the group goes on", func() bool { return c.tryAckAll("g", topic.TopicID, 200) })
}

func TestNode_AFollowerWithAFullDiskLeavesTheQuorumToTheOthers(t *testing.T) {
	t.Parallel()
	c, f := newFaultyTrio(t)
	topic := c.declare("orders", 1)
	full, other := followers(c.leader())
	f[full].Fill(true)
	// More than its journal holds, which can't grow or be emptied.
	const many, bytes = 1200, 16 << 10
	c.commitAll(topic.TopicID, 1, many, bytes)
	f[full].Fill(false)
	c.waitStanding(full, replica.Voter)
	// Now it is half of the majority, so it has to have everything.
	c.stop(other)
	c.commitAll(topic.TopicID, many+1, many+100, 100)
}

func TestNode_DurabilityLocalWaitsForTheLeadersDiskOnly(t *testing.T) {
	t.Parallel()
	c := newTrio(t, func(o *NodeOptions) { o.QuorumTimeout, o.Lease = time.Hour, time.Hour })
	topic := c.declare("orders", 1)
	leader := c.leader()
	p := newNodePeer(t, c.nodes[leader])
	a, b := followers(leader)
	c.stop(a)
	c.stop(b)
	quorum := p.Client.NextRequest()
	p.in.Publish(p.Client, quorum, &protocol.Pub{TopicID: topic.TopicID, Value: []byte("first"), Flags: uint16(protocol.DurabilityQuorum)})
	res, err := p.publish(protocol.Pub{TopicID: topic.TopicID, Value: []byte("second"), Flags: uint16(protocol.DurabilityLocal)})
	if err != nil || res.Durability != protocol.DurabilityLocal || res.Sequence != 2 || res.CommitSeq >= 2 {
		t.Errorf("%+v, %v", res, err)
	}
	for _, flags := range []uint8{0, protocol.ResultFlagDeduplicated} { // as after a connection that broke
		res, err := p.publish(protocol.Pub{TopicID: topic.TopicID, ProducerID: 7, ProducerSeq: 1, Value: []byte("third"), Flags: uint16(protocol.DurabilityLocal)})
		if err != nil || res.Sequence != 3 || res.Flags != flags {
			t.Errorf("the third one: %+v, %v; want flags %d", res, err, flags)
		}
	}
	c.start(a)
	if res, err := p.Result(quorum); err != nil || res.Sequence != 1 || res.CommitSeq < 1 {
		t.Errorf("the one before, which waits for a majority: %+v, %v", res, err)
	}
}

func TestNode_ANewNodeWithAFullDiskJoinsWhenThereIsRoom(t *testing.T) {
	t.Parallel()
	f := map[replica.NodeID]*enginetest.Faults{1: {}, 2: {}, 3: {}}
	const full = 1
	c := newTrio(t, func(o *NodeOptions) {
		o.Engine.OpenDevice = f[o.Self].DeviceOpener(t)
		if o.Self == 2 {
			f[full].Fill(true) // it runs, but there is no cluster yet to make a journal for
		}
	})
	topic := c.declare("orders", 1)
	c.commitAll(topic.TopicID, 1, 10, 100)
	c.eventually("it waits for room", func() bool {
		st := c.nodes[full].Status()
		return st.Cluster != (replica.ClusterID{}) && st.Reopening && !st.Failed
	})
	if epoch := c.nodes[full].Status().Epoch; epoch > 1 {
		t.Errorf("it has promised epoch %d, so a restart would report its journal as lost", epoch)
	}
	f[full].Fill(false)
	c.waitStanding(full, replica.Voter)
	c.stop(2)
	c.commitAll(topic.TopicID, 11, 20, 100)
}

func TestNode_StartsWithAFullDiskAndServesReading(t *testing.T) {
	t.Parallel()
	c, f := newLowSpaceTrio(t)
	topic := c.declare("orders", 1)
	c.commitAll(topic.TopicID, 1, 100, 100)
	full, _ := followers(c.leader())
	c.awaitInSync("before the disk is full", full) // it could not store missing data later
	c.stop(full)
	f[full].Fill(true)
	c.start(full)
	c.waitStanding(full, replica.Voter)
	c.takeOver(full)
	c.eventually("a publish is refused with 0x4004", func() bool {
		if !c.nodes[full].Status().Serving {
			return false
		}
		_, err := newNodePeer(t, c.nodes[full]).publish(protocol.Pub{TopicID: topic.TopicID, Value: []byte("refused")})
		return enginetest.ErrorCode(err) == protocol.CodeStorageHighWatermark
	})
	c.eventually("a group acknowledges everything", func() bool { return c.tryAckAll("g", topic.TopicID, 100) })
	f[full].Fill(false)
	c.commit(protocol.Pub{TopicID: topic.TopicID, Value: []byte("taken")})
}

// takeOver makes node id lead: the others resign, and are not elected again before a restart.
func (c *trio) takeOver(id replica.NodeID) {
	c.t.Helper()
	a, b := followers(id)
	for _, other := range []replica.NodeID{a, b} {
		n := c.nodes[other]
		n.runOnLoop(func() { n.stateMachine.Resign(n.now()) })
	}
	c.eventually(fmt.Sprintf("node %d leads", id), func() bool { return c.nodes[id].Status().Serving })
}

// A write that doesn't end keeps the leader's shard, for as long as it likes: another node leads meanwhile. What the
// old leader was sent is stored once, or not at all.
func TestNode_ALeaderWhoseDiskHangsIsReplaced(t *testing.T) {
	t.Parallel()
	c, f := newFaultyTrio(t)
	topic := c.declare("orders", 1)
	c.commitAll(topic.TopicID, 1, 50, 100)
	first := c.leader()
	var stuck atomic.Bool
	c.nodes[first].OnRequestsStuck(func() { stuck.Store(true) })
	free := f[first].Hang()
	t.Cleanup(free)
	late := make(chan error, 1)
	old := newNodePeer(t, c.nodes[first])
	go func() { // the publisher's thread may be the one that writes
		m := numbered(topic.TopicID, 51, 100)
		_, err := old.publish(m)
		late <- err
	}()
	second := c.leader(first)
	c.eventually("the next leader stores the message that the old one was sent", func() bool {
		res, err := newNodePeer(t, c.nodes[second]).publish(numbered(topic.TopicID, 51, 100))
		if err == nil && res.Sequence != 51 {
			t.Fatalf("it is at %d", res.Sequence)
		}
		if err != nil {
			second = c.leader(first)
		}
		return err == nil
	})
	c.eventually("the listeners hear that requests are stuck", stuck.Load)
	free()
	if err := <-late; err != nil && enginetest.ErrorCode(err) != protocol.CodeStaleLeaderEpoch && enginetest.ErrorCode(err) != protocol.CodeReadOnlyDegraded {
		t.Errorf("the old leader has answered %v", err)
	}
	c.waitStanding(first, replica.Voter)
	c.commitAll(topic.TopicID, 52, 80, 100)
	c.eventually("nothing is there twice", func() bool { return c.tryAckAll("g", topic.TopicID, 80) })
}

// A follower that comes and goes costs no acknowledged write, and no election.
func TestNode_AFlappingFollowerCostsLatencyOnly(t *testing.T) {
	t.Parallel()
	c := newTrio(t, func(o *NodeOptions) { o.Lease = steadyLease })
	topic := c.declare("orders", 1)
	flapping, _ := followers(c.leader())
	before := c.nodes[c.leader()].Status().Epoch
	const flaps, messages = 6, 20
	for i := range flaps {
		c.m.isolate(flapping, true)
		c.commitAll(topic.TopicID, 2*i*messages+1, (2*i+1)*messages, 100)
		time.Sleep(500 * time.Millisecond)
		c.m.isolate(flapping, false)
		c.commitAll(topic.TopicID, (2*i+1)*messages+1, (2*i+2)*messages, 100)
		time.Sleep(500 * time.Millisecond)
	}
	c.waitStanding(flapping, replica.Voter)
	if after := c.nodes[c.leader()].Status().Epoch; after != before {
		t.Errorf("from epoch %d to %d in %d times that a follower was cut off", before, after, flaps)
	}
	c.eventually("everything is acknowledged", func() bool { return c.tryAckAll("g", topic.TopicID, 2*flaps*messages) })
}

// A write to the journal fails once and would succeed the next time: that node is out until a restart, the others go
// on.
func TestNode_AFailedWriteTakesTheNodeOutUntilARestart(t *testing.T) {
	t.Parallel()
	for _, role := range []string{"the leader", "a follower"} {
		t.Run(role, func(t *testing.T) {
			t.Parallel()
			c, f := newFaultyTrio(t)
			topic := c.declare("orders", 1)
			c.commitAll(topic.TopicID, 1, 50, 100)
			hurt := c.leader()
			if role == "a follower" {
				hurt, _ = followers(hurt)
			}
			var failed atomic.Int32
			f[hurt].Set(func(op *ring.Op) error {
				if enginetest.IsSmallRound(op) && failed.Add(1) == 1 {
					return unix.EIO
				}
				return nil
			})
			c.eventually("the write has failed", func() bool {
				c.commit(numbered(topic.TopicID, 51, 100))
				_, _ = newNodePeer(t, c.nodes[c.leader()]).publish(protocol.Pub{TopicID: topic.TopicID, Value: []byte("one more")})
				return failed.Load() > 0
			})
			before := failed.Load()
			c.leader(hurt)
			for n := 52; n <= 80; n++ {
				c.commit(numbered(topic.TopicID, n, 100))
			}
			c.eventually("the node says that its disk has failed", func() bool {
				e := c.nodes[hurt].Engine() // none if the write failed while it was opened, after a change of the leader
				return c.nodes[hurt].Status().Failed && (e == nil || e.Err() != nil)
			})
			if again := failed.Load(); again > before+1 {
				t.Errorf("%d rounds were written to a journal that has failed", again-before)
			}
			f[hurt].Set(nil)
			c.kill(hurt)
			c.start(hurt)
			c.awaitInSync("restarted", hurt)
			_, other := followers(hurt)
			c.stop(other)
			c.commit(numbered(topic.TopicID, 81, 100))
		})
	}
}

// kill ends a node whose disk has failed, which it says as it closes.
func (c *trio) kill(id replica.NodeID) {
	c.t.Helper()
	n := c.nodes[id]
	c.m.set(id, nil)
	delete(c.nodes, id)
	ctx, cancel := context.WithTimeout(context.Background(), await.Limit)
	defer cancel()
	if err := n.Close(ctx); err == nil || ctx.Err() != nil {
		c.t.Errorf("closing node %d, whose disk has failed: %v", id, err)
	}
}

// A leader evicts the rounds that it keeps for followers when it needs the memory.
func TestNode_RoundsKeptForOthersLeaveRoomForNewOnes(t *testing.T) {
	t.Parallel()
	if testsize.Short(t) {
		t.Skip("writes 800 MB")
	}
	c := newTrio(t, func(o *NodeOptions) {
		o.Engine.MemoryBytes, o.HistoryBytes = engine.MinMemoryBytes, 4*engine.MinMemoryBytes
	})
	topic := c.declare("orders", 1).TopicID
	c.commitAll(topic, 1, 1+engine.MinMemoryBytes/1_000_000, 1_000_000)
	c.awaitInSync("afterwards", 2)
	c.awaitInSync("afterwards", 3)
}

// A leader whose disk fails, and that others have left far behind, counts messages that were never committed. It
// catches up when it is restarted: before, it would leave out what took their places.
func TestNode_AFailedLeaderCatchesUpWhenItIsRestarted(t *testing.T) {
	t.Parallel()
	f := map[replica.NodeID]*enginetest.Faults{1: {}, 2: {}, 3: {}}
	c := newTrio(t, func(o *NodeOptions) { o.Engine.OpenDevice, o.HistoryBytes = f[o.Self].DeviceOpener(t), 64<<10 })
	topic := c.declare("orders", 1).TopicID
	c.commitAll(topic, 1, 50, 100)
	hurt := c.leader()
	p := newNodePeer(t, c.nodes[hurt])
	c.m.isolate(hurt, true)
	for range 10 {
		if _, err := p.publish(protocol.Pub{TopicID: topic, Value: []byte("never committed")}); err == nil {
			t.Fatal("an isolated leader has acknowledged a message")
		}
	}
	f[hurt].Set(func(op *ring.Op) error {
		if op.Kind == ring.Sync {
			return unix.EIO
		}
		return nil
	})
	c.eventually("a flush has failed", func() bool {
		shard.Hooks(c.nodes[hurt].Engine().Control().Shards[0]).RequestSweep()
		return c.nodes[hurt].Status().Failed
	})
	f[hurt].Set(nil)
	c.leader(hurt)
	c.commitAll(topic, 51, 300, 1000)
	c.m.isolate(hurt, false)
	c.eventually("the node hears that it is far behind", func() bool {
		catching := make(chan bool, 1)
		c.nodes[hurt].runOnLoop(func() { catching <- c.nodes[hurt].stateMachine.Catching(0) })
		return <-catching
	})
	time.Sleep(200 * time.Millisecond) // for what it may do about that
	c.kill(hurt)
	c.start(hurt)
	if damaged, err := filepath.Glob(filepath.Join(c.dirs[hurt], "topics", "*", "*", "quarantine-*")); err != nil || len(damaged) > 0 {
		t.Errorf("messages are missing: %v %v", damaged, err)
	}
	c.awaitInSync("restarted", hurt)
}
