package cluster

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/engine/shard"
	"github.com/mortarmq/mortarmq/protocol"
)

// Three nodes whose disks have different sizes.

// newSmallReserveTrio starts nodes with a small space reserve and little history, so that a follower which waits for
// disk space soon needs a bulk catch-up.
func newSmallReserveTrio(t *testing.T, tune ...func(*NodeOptions)) (*trio, map[replica.NodeID]*enginetest.Faults) {
	t.Helper()
	f := map[replica.NodeID]*enginetest.Faults{1: {}, 2: {}, 3: {}}
	return newTrio(t, func(o *NodeOptions) {
		o.Lease = steadyLease
		o.Engine.OpenDevice, o.Engine.SpaceReserve, o.HistoryBytes = f[o.Self].DeviceOpener(t), enginetest.SmallReserve, 64<<10
		for _, also := range tune {
			also(o)
		}
	}), f
}

// storedRoundBytes returns how many bytes of rounds a node's log has stored.
func (c *trio) storedRoundBytes(id replica.NodeID) uint64 {
	if e := c.nodes[id].Engine(); e != nil {
		return e.Control().Shards[0].Stats().RoundBytes
	}
	return 0
}

// space returns what a node has last found out about its disk.
func (c *trio) space(id replica.NodeID) replica.Space {
	found := make(chan replica.Space, 1)
	c.nodes[id].runOnLoop(func() { found <- c.nodes[id].diskMonitor.localSpace })
	return <-found
}

// awaitFullDisks waits until a node says that these disks are full.
func (c *trio) awaitFullDisks(id replica.NodeID, full ...replica.NodeID) {
	c.t.Helper()
	c.eventually(fmt.Sprintf("node %d says that these disks are full: %v", id, full), func() bool {
		st := c.nodes[id].Status()
		return slices.Equal(st.FullDisks.List(), full)
	})
}

// awaitAllDisksFull waits until the leader knows that every node has a full disk. It wakes the idle stores, which do not
// measure a disk that had ample space.
func (c *trio) awaitAllDisksFull(leader replica.NodeID) {
	c.t.Helper()
	c.eventually("all disks are full", func() bool {
		for _, n := range c.nodes {
			for _, s := range n.shards() {
				shard.Hooks(s).RequestSweep()
			}
		}
		st := c.nodes[leader].Status()
		return len(st.FullDisks.List()) == len(c.nodes)
	})
}

func TestNode_FollowerKeepsItsSpaceReserve(t *testing.T) {
	t.Parallel()
	c, f := newSmallReserveTrio(t)
	topic := c.declare("orders", 1).TopicID
	leader := c.leader()
	small, other := followers(leader)
	f[small].NearlyFull(true)
	c.awaitFullDisks(small, small)
	c.awaitFullDisks(leader, small)
	const many, bytes = 1500, 16 << 10
	c.commitAll(topic, 1, many, bytes) // six times what it leaves free
	if taken := c.storedRoundBytes(small); taken > many*bytes/2 {
		t.Errorf("the node with a full disk has taken %d bytes, more than there was room for", taken)
	}
	if st := c.nodes[small].Status(); !st.Behind || st.Standing != replica.Voter {
		t.Errorf("it says of itself %+v", st)
	}
	c.eventually("a group acknowledges everything meanwhile", func() bool { return c.tryAckAll("g", topic, many) })

	// It starts, and goes on waiting.
	c.stop(small)
	c.start(small)
	c.awaitFullDisks(small, small)
	c.eventually("it hears that it is far behind", func() bool {
		behind := make(chan bool, 1)
		c.nodes[small].runOnLoop(func() { behind <- c.nodes[small].logStates.getOrCreate(0).catchup != nil })
		return <-behind
	})
	time.Sleep(300 * time.Millisecond) // for what it may do about that
	if c.hasCatchupFile(small) {
		t.Error("it gives up what it has for what it has no room for")
	}

	f[small].NearlyFull(false)
	c.eventually("it catches up when there is room", func() bool { return !c.nodes[small].Status().Behind })
	c.awaitFullDisks(small)
	c.stop(other)
	c.commitAll(topic, many+1, many+100, 100)
}

func TestNode_FullFollowerTakesRoundsThatTheQuorumNeeds(t *testing.T) {
	t.Parallel()
	c, f := newSmallReserveTrio(t)
	topic := c.declare("orders", 1).TopicID
	leader := c.leader()
	small, other := followers(leader)
	f[small].NearlyFull(true)
	c.awaitFullDisks(leader, small)
	c.commitAll(topic, 1, 20, 1000) // by the others
	c.stop(other)
	c.eventually("a group acknowledges everything", func() bool { return c.tryAckAll("g", topic, 20) })
}

// The rounds that a full follower lacks include topic deletions, which would free its disk.
func TestNode_DeletingATopicMakesRoomOnAFollowerThatIsBehind(t *testing.T) {
	t.Parallel()
	c, f := newSmallReserveTrio(t)
	topic, other := c.declare("orders", 1).TopicID, c.declare("payments", 1).TopicID
	small, _ := followers(c.leader())
	c.commitAll(topic, 1, 10, 1000)
	f[small].NearlyFull(true)
	c.awaitFullDisks(small, small)
	const many, bytes = 1000, 16 << 10
	c.commitAll(topic, 11, many, bytes)
	c.commitAll(other, 1, 10, 1000)
	tries := func() {
		n := c.nodes[small] // the callback may run after the cleanup has emptied the map
		n.runOnLoop(func() {
			if catching := n.logStates.getOrCreate(0).catchup; catching != nil {
				catching.nextLowSpaceTrialAt, catching.requestRetryAt = 0, 1 // not only once a minute
			}
		})
	}
	c.eventually("it finds out that it lacks more than it has room for", func() bool {
		tried := make(chan bool, 1)
		c.nodes[small].runOnLoop(func() {
			catching := c.nodes[small].logStates.getOrCreate(0).catchup
			tried <- catching != nil && catching.trialReceivedBytes > peerwire.FlowWindow/2
		})
		return <-tried
	})
	if c.hasCatchupFile(small) || !c.nodes[small].Status().Behind {
		t.Error("it gives up what it has for what it has no room for")
	}
	c.eventually("the topic is deleted", func() bool {
		del := protocol.Declare{Topic: []byte("orders"), Flags: protocol.DeclareFlagDelete}
		_, err := newNodePeer(t, c.nodes[c.leader()]).ask(protocol.OpDeclare, del.AppendFrame(nil))
		return err == nil
	})
	var next time.Time
	c.eventually("it has everything else", func() bool {
		if e := c.nodes[small].Engine(); e != nil && time.Now().After(next) {
			f[small].Free.Store(enginetest.SmallReserve/2 + e.Control().Shards[0].JournalBytesInUse()) // a slow majority may have had it take some of it
			tries()
			next = time.Now().Add(5 * time.Second)
		}
		return !c.nodes[small].Status().Behind && !c.hasCatchupFile(small)
	})
	c.eventually("the topic's files are removed there", func() bool {
		left, err := filepath.Glob(filepath.Join(c.dirs[small], "topics", fmt.Sprintf("*%d*", topic)))
		return err == nil && len(left) == 0
	})
}

func TestNode_PublishesNeedAMajorityWithRoom(t *testing.T) {
	t.Parallel()
	c, f := newSmallReserveTrio(t)
	topic := c.declare("orders", 1).TopicID
	c.commitAll(topic, 1, 100, 100)
	leader := c.leader()
	a, b := followers(leader)
	refusal, stored := "", uint64(100)
	c.eventually("publishes are refused that only the leader has room for", func() bool {
		leader = c.leader()
		a, b = followers(leader)
		f[leader].NearlyFull(false)
		f[a].NearlyFull(true)
		f[b].NearlyFull(true)
		_, err := newNodePeer(t, c.nodes[leader]).publish(protocol.Pub{TopicID: topic, ProducerID: 1, ProducerSeq: stored - 99, Value: []byte("refused")})
		if err != nil {
			refusal = err.Error()
		} else {
			stored++ // before the nodes have looked at their disks
		}
		return enginetest.ErrorCode(err) == protocol.CodeStorageHighWatermark
	})
	if names := fmt.Sprintf("of these nodes: %d, %d;", min(a, b), max(a, b)); !strings.Contains(refusal, names) {
		t.Errorf("%q doesn't say %q", refusal, names)
	}
	c.eventually("a group acknowledges everything meanwhile", func() bool { return c.tryAckAll("g", topic, int(stored)) })
	f[a].NearlyFull(false)
	c.commit(protocol.Pub{TopicID: topic, ProducerID: 1, ProducerSeq: stored - 99, Value: []byte("taken")}) // by itself
	c.eventually("the group goes on", func() bool { return c.tryAckAll("g", topic, int(stored)+1) })
}

func TestNode_ALeaderWithAFullDiskHandsOverToOneWithRoom(t *testing.T) {
	t.Parallel()
	said := &enginetest.LogLines{}
	c, f := newSmallReserveTrio(t, func(o *NodeOptions) { o.Engine.Logger = slog.New(slog.NewTextHandler(said, nil)) })
	topic := c.declare("orders", 1).TopicID
	c.commitAll(topic, 1, 100, 100)

	// A busy machine may have another node elected at any time. Then that one's disk is full next.
	handedOver := func(from, to replica.NodeID) bool {
		return said.Has("cluster: "+replica.EventHandsOver.String(), "node="+c.nodes[from].nameOf(from), "peer="+c.nodes[from].nameOf(to))
	}
	c.eventually("a leader with a full disk hands over", func() bool {
		small := c.leader()
		most, least := followers(small)
		f[small].Free.Store(1 << 30)
		f[least].Free.Store(1 << 30)
		f[most].Free.Store(2 << 30)
		c.eventually("the nodes have looked at their disks", func() bool {
			return c.space(least).Room < 1<<30 && c.space(most).Room > 1<<30 && !c.space(small).Full
		})
		f[small].NearlyFull(true)
		c.leader(small)
		if handedOver(small, least) {
			t.Errorf("node %d hands over to %d, node %d has the most room", small, least, most)
		}
		return t.Failed() || handedOver(small, most)
	})
	c.commitAll(topic, 101, 200, 100)

	// When all are full nobody hands over any more, and consumers go on.
	for id := range f {
		f[id].NearlyFull(true)
	}
	c.eventually("a publish is refused", func() bool {
		_, err := newNodePeer(t, c.nodes[c.leader()]).publish(protocol.Pub{TopicID: topic, Value: []byte("refused")})
		return enginetest.ErrorCode(err) == protocol.CodeStorageHighWatermark
	})
	before := c.nodes[c.leader()].Status().Epoch
	c.eventually("a group acknowledges everything while all disks are full", func() bool { return c.tryAckAll("g", topic, 200) })
	time.Sleep(4 * time.Second)
	if after := c.nodes[c.leader()].Status().Epoch; after > before+1 {
		t.Errorf("leaders with full disks hand over to each other: epoch %d, then %d", before, after)
	}
}

// A full follower cannot store the rounds that precede the retention trim which would free its disk.
func TestNode_RetentionMakesRoomOnAFollowerThatIsFull(t *testing.T) {
	t.Parallel()
	c, f := newSmallReserveTrio(t, func(o *NodeOptions) {
		o.Engine.RetentionEvery, o.Engine.SegmentMaxBytes = 200*time.Millisecond, 256<<10
	})
	topic := c.declare("clicks", 1).TopicID
	small, _ := followers(c.leader())
	stored := func() (bytes int64) {
		files, err := filepath.Glob(filepath.Join(c.dirs[small], "topics", fmt.Sprint(topic), "0", "*.mqs"))
		if err != nil {
			t.Fatal(err)
		}
		for _, path := range files {
			if info, err := os.Stat(path); err == nil { // else it has just gone
				bytes += info.Size()
			}
		}
		return bytes
	}
	const many, bytes = 200, 16 << 10
	c.commitAll(topic, 1, many, bytes)
	c.awaitInSync("before", small)
	c.eventually("it has most in files", func() bool { return stored() > many*bytes/2 })
	f[small].NearlyFull(true)
	other := c.declare("others", 1).TopicID
	c.eventually("whoever leads knows that it is full", func() bool {
		c.commit(protocol.Pub{TopicID: other, Value: []byte("a node without anything to write doesn't look at its disk")})
		leads := c.leader()
		st := c.nodes[leads].Status()
		return leads != small && slices.Equal(st.FullDisks.List(), []replica.NodeID{small})
	})
	c.commitAll(topic, many+1, 2*many, bytes)
	c.eventually("the topic is to keep little", func() bool {
		d := protocol.Declare{Topic: []byte("clicks"), Flags: protocol.DeclareFlagSettings | protocol.DeclareFlagUpdate, Settings: []byte(`{"retention_bytes":300000}`)}
		_, err := newNodePeer(t, c.nodes[c.leader()]).ask(protocol.OpDeclare, d.AppendFrame(nil))
		return err == nil
	})
	c.eventually("the follower has removed it, too, although it has no room for what comes before that in the log", func() bool {
		if e := c.nodes[small].Engine(); e != nil {
			shard.Hooks(e.Control().Shards[0]).RequestSweep() // or it takes two half minutes
		}
		time.Sleep(50 * time.Millisecond)
		return stored() < many*bytes/4
	})
	f[small].NearlyFull(false)
	c.eventually("it catches up when there is room", func() bool { return !c.nodes[small].Status().Behind })
	c.awaitInSync("afterwards", small)
}
