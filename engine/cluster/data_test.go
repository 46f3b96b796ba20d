package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal"
)

// wantOpenError checks that a node fails to open with an error that contains reason.
func (c *trio) wantOpenError(id replica.NodeID, reason string) {
	c.t.Helper()
	n, err := c.open(id)
	if err == nil {
		_ = n.Close(context.Background())
		c.t.Fatalf("node %d was opened, although: %s", id, reason)
	}
	if !strings.Contains(err.Error(), reason) {
		c.t.Errorf("node %d is refused with %v, want: %s", id, err, reason)
	}
}

// Adding or removing the peers setting of a used data directory is refused with an error, and the directory is
// unchanged.
func TestNode_StandaloneAndClusterDataAreNotInterchangeable(t *testing.T) {
	t.Parallel()
	c := newTrio(t, nil)
	topic := c.declare("orders", 1).TopicID
	c.commitAll(topic, 1, 10, 100)
	c.stop(2)
	if e, err := engine.Open(enginetest.SmallOptions(c.dirs[2])); err == nil {
		_ = e.Close(context.Background())
		t.Error("a node of a cluster was opened as one on its own")
	} else if !strings.Contains(err.Error(), "belongs to a cluster node") {
		t.Errorf("error %v", err)
	}
	swapped := &trio{t: t, m: newMesh(), dirs: map[replica.NodeID]string{1: c.dirs[2]}}
	defer swapped.m.close()
	swapped.wantOpenError(1, "belongs to another node")
	c.start(2)
	c.awaitInSync("afterwards", 2)

	own := &trio{t: t, m: newMesh()}
	defer own.m.close()
	dir := t.TempDir()
	own.dirs = map[replica.NodeID]string{1: dir}
	n, err := own.open(1) // of a cluster that never forms
	if err != nil {
		t.Fatal(err)
	}
	if err := n.Close(context.Background()); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		e, err := engine.Open(enginetest.SmallOptions(dir))
		if err != nil {
			t.Fatalf("a directory without data: %v", err)
		}
		if err := e.Close(context.Background()); err != nil {
			t.Fatal(err)
		}
		own.wantOpenError(1, "belongs to a standalone broker")
	}
}

// Data without the state file that names its cluster would be mistaken for an empty node's, and be replaced.
func TestNode_DataWithoutAStateFileIsRefused(t *testing.T) {
	t.Parallel()
	c := newTrio(t, nil)
	topic := c.declare("orders", 1).TopicID
	c.commitAll(topic, 1, 10, 100)
	c.stop(2)
	state := filepath.Join(c.dirs[2], wal.ReplicaStateName)
	was, err := os.ReadFile(state)
	if err != nil {
		t.Fatal(err)
	}
	enginetest.RemoveAll(t, state)
	for range 2 {
		c.wantOpenError(2, "replica.mmrs is missing")
	}
	if err := os.WriteFile(state, was, 0o600); err != nil {
		t.Fatal(err)
	}
	c.start(2)
	c.awaitInSync("afterwards", 2)
}

// The last node of a cluster whose peers are permanently gone serves its data as a single-node cluster.
func TestNode_LastSurvivorServesAlone(t *testing.T) {
	t.Parallel()
	c := newTrio(t, nil)
	topic := c.declare("orders", 1).TopicID
	c.commitAll(topic, 1, 300, 100)
	c.awaitInSync("before", 3)
	for id := range c.dirs {
		c.stop(id)
	}
	c.tune = func(o *NodeOptions) { o.Nodes, o.Rank = o.Nodes[2:3], 0 }
	c.start(3)
	if got := c.leader(); got != 3 {
		t.Fatalf("node %d leads", got)
	}
	c.eventually("a group gets everything", func() bool { return c.tryAckAll("g", topic, 300) })
	if res := c.commit(protocol.Pub{TopicID: topic, ProducerID: 9, ProducerSeq: 301, Value: []byte("more")}); res.Sequence != 301 {
		t.Errorf("it goes on at %d", res.Sequence)
	}
	c.stop(3)
	c.start(3)
	c.eventually("a group gets everything after a restart", func() bool { return c.tryAckAll("h", topic, 301) })
	c.stop(3)

	// The other two turn up all the same: they are a cluster without it.
	c.tune = nil
	c.wantOpenError(3, "became a single-node cluster")
	c.start(1)
	c.start(2)
	if res := c.commit(protocol.Pub{TopicID: topic, ProducerID: 9, ProducerSeq: 301, Value: []byte("other")}); res.Sequence != 301 {
		t.Errorf("the others go on at %d", res.Sequence)
	}
	if err := os.RemoveAll(c.dirs[3]); err != nil {
		t.Fatal(err)
	}
	c.start(3)
	c.awaitInSync("with an empty directory", 3)
}

// Two nodes whose directories were emptied never count again. The third one names them.
func TestNode_TwoNodesThatHaveLostTheirDataAreNamed(t *testing.T) {
	t.Parallel()
	said := &enginetest.LogLines{}
	c := newTrio(t, func(o *NodeOptions) {
		o.Engine.Logger = slog.New(slog.NewTextHandler(said, &slog.HandlerOptions{Level: slog.LevelError}))
	})
	c.declare("orders", 1)
	for id := range replica.NodeID(3) {
		c.stop(id + 1)
	}
	for id := range replica.NodeID(2) {
		if err := os.RemoveAll(c.dirs[id+1]); err != nil {
			t.Fatal(err)
		}
	}
	for id := range replica.NodeID(3) {
		c.start(id + 1)
	}
	c.eventually("they are named", func() bool { return said.Has("have lost data", "node=3", `nodes="[1 2]"`) })
}

// Only the last node of a cluster may name itself alone: a new one would form a cluster that can't grow.
func TestNode_NewSingleNodeClusterIsRefused(t *testing.T) {
	t.Parallel()
	c := &trio{t: t, m: newMesh(), dirs: map[replica.NodeID]string{1: t.TempDir()}}
	defer c.m.close()
	c.tune = func(o *NodeOptions) { o.Nodes = o.Nodes[:1] }
	c.wantOpenError(1, "peers lists only this node")
}

// A single-node cluster has no peer to repair its damage from. It serves the intact data, and sets nothing aside.
func TestNode_LastSurvivorServesWhatIsNotDamaged(t *testing.T) {
	t.Parallel()
	const messages = 3000
	c, _, topic := coldTrio(t, messages)
	other := c.declare("others", 1).TopicID
	c.commitAll(other, 1, 10, 100)
	c.eventually("a group has everything", func() bool { return c.tryAckAll("g", other, 10) })
	c.awaitInSync("before the others are gone", 3)
	for id := range c.dirs {
		c.stop(id)
	}
	survivor := c.dirs[3]
	first := func(pattern string) func(t *testing.T, dir string) string {
		return func(t *testing.T, dir string) string {
			t.Helper()
			files, err := filepath.Glob(filepath.Join(dir, pattern))
			if err != nil || len(files) == 0 {
				t.Fatalf("there is no %s: %v", pattern, err)
			}
			return files[0]
		}
	}
	rot := func(path string) func(*testing.T, string) {
		return func(t *testing.T, dir string) {
			t.Helper()
			damage(t, first(path)(t, dir), func([]byte) int { return 4096 + 20_000 })
		}
	}
	flip := func(path string) func(*testing.T, string) {
		return func(t *testing.T, dir string) {
			t.Helper()
			damage(t, first(path)(t, dir), func(b []byte) int { return len(b) / 3 })
		}
	}
	gone := func(path string) func(*testing.T, string) {
		return func(t *testing.T, dir string) {
			t.Helper()
			enginetest.RemoveAll(t, first(path)(t, dir))
		}
	}
	segments := fmt.Sprintf("topics/%d/0/*.mqs", topic)
	for name, test := range map[string]struct {
		harm func(t *testing.T, dir string)
		// lost: the partition isn't served as a whole.
		lost bool
	}{
		"a record":               {rot(segments), true},
		"a segment is gone":      {gone(segments), true},
		"the windows":            {flip("journal/0/dedup.mmdd"), false},
		"the windows are gone":   {gone("journal/0/dedup.mmdd"), false},
		"the cursors":            {flip("ledger/0/cursor.mqc"), false},
		"the table is gone":      {gone("journal/0/partitions.mmck"), false},
		"the journal is gone":    {gone("journal"), false},
		"the journal's end once": {persistSuspectFlag, false},
		"the journal, moved away": {func(t *testing.T, dir string) {
			truncate(t, first("journal/0/*.mmj")(t, dir))
			alone := &trio{t: t, m: newMesh(), dirs: map[replica.NodeID]string{3: dir}}
			defer alone.m.close()
			alone.tune = func(o *NodeOptions) { o.Nodes, o.Rank = o.Nodes[2:3], 0 }
			alone.wantOpenError(3, "no peers to resync from")
			gone("journal")(t, dir)
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			if err := os.CopyFS(dir, os.DirFS(survivor)); err != nil {
				t.Fatal(err)
			}
			test.harm(t, dir)
			alone := &trio{t: t, m: newMesh(), dirs: map[replica.NodeID]string{3: dir}, nodes: map[replica.NodeID]*Node{}}
			t.Cleanup(func() {
				alone.stop(3)
				alone.m.close()
			})
			alone.tune = func(o *NodeOptions) { o.Nodes, o.Rank = o.Nodes[2:3], 0 }
			for round := range 2 {
				alone.start(3)
				alone.leader()
				last := 10 + round
				alone.eventually("a group gets everything of the other topic", func() bool {
					return alone.tryAckAll(fmt.Sprint("h", round), other, last)
				})
				if test.lost {
					alone.awaitDamageError(fmt.Sprint("h", round), topic)
				} else {
					alone.eventually("a group gets everything of the topic", func() bool {
						return alone.tryAckAll(fmt.Sprint("h", round), topic, messages)
					})
				}
				if res := alone.commit(protocol.Pub{TopicID: other, Value: []byte("more")}); int(res.Sequence) != last+1 {
					t.Errorf("the other topic goes on at %d", res.Sequence)
				}
				alone.stop(3)
			}
			if moved, err := filepath.Glob(filepath.Join(dir, "quarantine-*")); err != nil || len(moved) > 0 {
				t.Errorf("data was set aside: %v %v", moved, err)
			}
		})
	}
}

// The last surviving node reuses the sequences of lost messages, as a standalone broker does. A group that had
// acknowledged them gets the new messages.
func TestNode_LastSurvivorRewindsCursorsToThePartitionEnd(t *testing.T) {
	t.Parallel()
	c := newTrio(t, nil)
	topic := c.declare("orders", 1).TopicID
	c.commitAll(topic, 1, 5, 100)
	c.eventually("a group has everything", func() bool { return c.tryAckAll("g", topic, 5) })
	c.awaitInSync("before the others are gone", 3)
	for id := range c.dirs {
		c.stop(id)
	}
	enginetest.RemoveAll(t, filepath.Join(c.dirs[3], "journal"))
	enginetest.RemoveAll(t, filepath.Join(c.dirs[3], fmt.Sprint("topics/", topic)))
	c.tune = func(o *NodeOptions) { o.Nodes, o.Rank = o.Nodes[2:3], 0 }
	c.start(3)
	for seq := range uint64(2) {
		if res := c.commit(protocol.Pub{TopicID: topic, Value: []byte("more")}); res.Sequence != seq+1 {
			t.Fatalf("it goes on at %d", res.Sequence)
		}
	}
	n := c.nodes[3]
	p, err := c.pullerOf(n, "g", topic)
	if err != nil {
		t.Fatal(err)
	}
	defer n.ClientClosed(p.Client)
	var got []protocol.Msg
	c.eventually("the group gets both", func() bool {
		msgs, err := p.pull(10)
		if err != nil {
			t.Fatal(err)
		}
		got = append(got, msgs...)
		return len(got) == 2
	})
}

// awaitDamageError waits until a group is notified that a partition can't be read.
func (c *trio) awaitDamageError(group string, topic uint16) {
	c.t.Helper()
	n := c.nodes[c.leader()]
	p, err := c.pullerOf(n, group, topic)
	if err != nil {
		c.t.Fatal(err)
	}
	defer n.ClientClosed(p.Client)
	c.eventually("the partition is said to be damaged", func() bool {
		_, err := p.pull(1000)
		code, _ := protocol.CodeOf(err)
		return code == protocol.CodeInternal
	})
}

// persistSuspectFlag marks a stopped node as suspect, as after damage to the end of its journal.
func persistSuspectFlag(t *testing.T, dir string) {
	t.Helper()
	runtime.LockOSThread() // as a ring wants it
	defer runtime.UnlockOSThread()
	o := enginetest.SmallOptions(dir)
	d, err := engine.NodeDir{Options: &o, Log: o.Logger}.OpenDevice()
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = d.Close() }()
	f, err := wal.OpenReplicaFile(deviceWaiter(d), ring.NewPool(stateFilePoolBytes), dir, 3)
	if err != nil {
		t.Fatal(err)
	}
	s := f.State()
	s.Suspect = true
	if err := errors.Join(f.SaveWait(deviceWaiter(d), s), f.Close(deviceWaiter(d))); err != nil {
		t.Fatal(err)
	}
}

// A node that is alone without its metadata knows no topics, and says so.
func TestNode_LastSurvivorWithoutMetadataIsNotHealthy(t *testing.T) {
	t.Parallel()
	c := newTrio(t, nil)
	topic := c.declare("orders", 1).TopicID
	c.commitAll(topic, 1, 50, 100)
	c.awaitInSync("before the others are gone", 3) // it may have yet to hear of the topic
	for id := range c.dirs {
		c.stop(id)
	}
	enginetest.RemoveAll(t, filepath.Join(c.dirs[3], "metadata"))
	c.tune = func(o *NodeOptions) { o.Nodes, o.Rank = o.Nodes[2:3], 0 }
	for range 2 {
		c.start(3)
		c.eventually("the metadata is said to be quarantined", func() bool {
			e := c.nodes[3].Engine()
			if e == nil {
				return false
			}
			ok, state := e.Healthy()
			return !ok && strings.HasPrefix(state, "metadata is quarantined")
		})
		c.stop(3)
	}
}
