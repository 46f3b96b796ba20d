package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/ring"
	"github.com/mortarmq/mortarmq/wal"
)

// flip flips a bit of the byte at an offset, from the end if it is negative, of each of the files.
func flip(at int) func(t *testing.T, path string) {
	return func(t *testing.T, path string) {
		damage(t, path, func(b []byte) int {
			if at < 0 {
				return len(b) + at
			}
			return min(at, len(b)-1)
		})
	}
}

func truncate(t *testing.T, path string) {
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Truncate(path, info.Size()/2); err != nil {
		t.Fatal(err)
	}
}

// A follower that finds its files damaged or gone at the start gets everything from the leader again: it forgets no
// topic and no message, and can lead.
func TestNode_DamagedFilesAreRebuiltFromPeers(t *testing.T) {
	t.Parallel()
	const version = 4 // where the version is, after the magic
	partition := filepath.Join("topics", "*", "*")
	for name, cases := range map[string][]struct {
		what  string
		files string // a pattern in the data directory
		harm  func(t *testing.T, path string)
	}{
		"files of partitions": {
			{"no checkpoint", filepath.Join(partition, "checkpoint.mqc"), remove},
			{"a checkpoint's version", filepath.Join(partition, "checkpoint.mqc"), flip(version)},
			{"a checkpoint's content", filepath.Join(partition, "checkpoint.mqc"), flip(-1)},
			{"a segment's version", filepath.Join(partition, "*.mqs"), flip(version)},
			{"a record", filepath.Join(partition, "*.mqs"), flip(4096 + 70)},
			{"no segment", filepath.Join(partition, "*.mqs"), remove},
			{"half a segment", filepath.Join(partition, "*.mqs"), truncate},
			{"no partition", partition, remove},
		},
		"the checkpoint table and the journal": {
			{"no table", filepath.Join("journal", "0", "partitions.mmck"), remove},
			{"the table's version", filepath.Join("journal", "0", "partitions.mmck"), flip(version)},
			{"a journal file's version", filepath.Join("journal", "0", "*.mmj"), flip(version)},
			{"no journal", filepath.Join("journal", "0", "*.mmj"), remove},
			{"the mark", filepath.Join("journal", "0", "mark"), flip(version)},
			{"no mark", filepath.Join("journal", "0", "mark"), remove},
			{"producer windows", filepath.Join("journal", "0", "dedup.mmdd"), flip(-1)},
		},
		"metadata and ledger": {
			{"the metadata log's version", filepath.Join("metadata", "mmml-*.log"), flip(version)},
			{"a mutation", filepath.Join("metadata", "mmml-*.log"), flip(4096 + 70)},
			{"a snapshot", filepath.Join("metadata", "mmms-*.bin"), flip(-1)},
			{"no metadata", "metadata", remove},
			{"the ledger's version", filepath.Join("ledger", "0", "delivery*.mql"), flip(version)},
			{"a ledger record", filepath.Join("ledger", "0", "delivery*.mql"), flip(4096 + 70)},
			{"cursors", filepath.Join("ledger", "0", "cursor.mqc"), flip(-1)},
			{"no ledger", filepath.Join("ledger", "0", "*"), remove},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newTrio(t, func(o *NodeOptions) { o.Engine.MetadataSnapshotRecords = 8 })
			topic := c.declare("orders", 2)
			for i := range 8 {
				c.declare(fmt.Sprint("another-", i), 1)
			}
			messages := 50
			c.commitAll(topic.TopicID, 1, messages, 1000)
			c.eventually("the group has begun", func() bool { return c.tryAckAll("g", topic.TopicID, messages) })
			hurt, _ := followers(c.leader())
			for i, d := range cases {
				c.waitStanding(hurt, replica.Voter)
				c.declare(fmt.Sprint("more-", i), 1) // a log that was rebuilt may be entirely in a snapshot
				c.commitAll(topic.TopicID, messages+1, messages+10, 100)
				messages += 10
				c.eventually("the group goes on", func() bool { return c.tryAckAll("g", topic.TopicID, messages) }) // likewise
				c.awaitInSync("before "+d.what, hurt)
				c.stop(hurt)
				files, err := filepath.Glob(filepath.Join(c.dirs[hurt], d.files))
				if err != nil || len(files) == 0 {
					t.Fatalf("%s: no %s: %v", d.what, d.files, err)
				}
				for _, path := range files {
					d.harm(t, path)
				}
				c.commitAll(topic.TopicID, messages+1, messages+10, 100)
				messages += 10
				c.start(hurt)
				c.awaitInSync(d.what, hurt)
			}
			c.takeOver(hurt)
			c.commitAll(topic.TopicID, 1, messages, 1000) // recognised, as it was sent before
			c.eventually("a new group gets everything", func() bool { return c.tryAckAll("h", topic.TopicID, messages) })
		})
	}
}

// A follower that is stopped after a repair has reset a partition knows after its restart that the partition is
// incomplete.
func TestNode_InterruptedRepairResumesAfterARestart(t *testing.T) {
	t.Parallel()
	c := newTrio(t, nil)
	topic := c.declare("orders", 1)
	const messages = 50
	c.commitAll(topic.TopicID, 1, messages, 1000)
	hurt, _ := followers(c.leader())
	c.awaitInSync("before", hurt)
	c.stop(hurt)
	segments := filepath.Join(c.dirs[hurt], "topics", "*", "*", "*.mqs")
	files, err := filepath.Glob(segments)
	if err != nil || len(files) == 0 {
		t.Fatalf("no segments: %v", err)
	}
	truncate(t, files[0])
	c.m.lose(func(f peerwire.BulkFrame) bool {
		_, ok := f.(*peerwire.Records)
		return ok
	})
	c.start(hurt)
	c.eventually("the damaged partition restarts", func() bool {
		files, err := filepath.Glob(segments)
		return err == nil && len(files) == 0
	})
	c.stop(hurt)
	c.m.lose(nil)
	c.start(hurt)
	c.awaitInSync("made again", hurt)
	c.takeOver(hurt)
	c.eventually("a new group gets everything", func() bool { return c.tryAckAll("h", topic.TopicID, messages) })
}

// A file that the next version of the broker has written is no damaged one: the start is refused, and nothing is
// changed.
func TestNode_AFileOfTheNextVersionIsLeftAlone(t *testing.T) {
	t.Parallel()
	c := newTrio(t, nil)
	topic := c.declare("orders", 1)
	c.commitAll(topic.TopicID, 1, 50, 100)
	newer, _ := followers(c.leader())
	c.awaitInSync("before", newer)
	c.stop(newer)
	for _, pattern := range []string{"topics/*/*/checkpoint.mqc", "journal/0/partitions.mmck", "metadata/mmml-*.log"} {
		files, err := filepath.Glob(filepath.Join(c.dirs[newer], filepath.FromSlash(pattern)))
		if err != nil || len(files) == 0 {
			t.Fatalf("no %s: %v", pattern, err)
		}
		was, err := os.ReadFile(files[0])
		if err != nil {
			t.Fatal(err)
		}
		next := slices.Clone(was)
		next[4]++
		next[8]++ // as it is with this version, the checksum would show that a byte is damaged
		if err := os.WriteFile(files[0], next, 0o600); err != nil {
			t.Fatal(err)
		}
		if n, err := c.open(newer); err == nil {
			c.nodes[newer] = n
			t.Fatalf("a node starts with %s of another version", pattern)
		} else if v := (*wal.VersionError)(nil); !errors.As(err, &v) || v.Path != files[0] || v.Version != was[4]+1 {
			t.Errorf("%s: %v", pattern, err)
		}
		if now, err := os.ReadFile(files[0]); err != nil || !bytes.Equal(now, next) {
			t.Errorf("%s was changed (%v)", pattern, err)
		}
		if err := os.WriteFile(files[0], was, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	c.start(newer)
	c.awaitInSync("afterwards", newer)
}

// Metadata from before the newest topics, as of an old backup, is not believed: no topic is forgotten.
func TestNode_MetadataOlderThanTheDataIsRebuilt(t *testing.T) {
	t.Parallel()
	c := newTrio(t, nil)
	c.declare("first", 1)
	hurt, _ := followers(c.leader())
	c.waitStanding(hurt, replica.Voter)
	c.awaitInSync("before", hurt)
	c.stop(hurt)
	old := t.TempDir()
	metadata := filepath.Join(c.dirs[hurt], "metadata")
	if err := os.CopyFS(old, os.DirFS(metadata)); err != nil {
		t.Fatal(err)
	}
	c.start(hurt)
	topic := c.declare("second", 1)
	c.commitAll(topic.TopicID, 1, 100, 100)
	c.awaitInSync("with more topics", hurt)
	c.stop(hurt)
	remove(t, metadata)
	if err := os.CopyFS(metadata, os.DirFS(old)); err != nil {
		t.Fatal(err)
	}
	c.start(hurt)
	c.awaitInSync("with old metadata", hurt)
	c.takeOver(hurt)
	c.commitAll(topic.TopicID, 101, 200, 100)
	c.eventually("a group gets everything", func() bool { return c.tryAckAll("g", topic.TopicID, 200) })
}

// awaitInSync waits until a node is a voter and has the same topics and partition ends as the leader.
func (c *trio) awaitInSync(what string, id replica.NodeID) {
	c.t.Helper()
	c.waitStanding(id, replica.Voter)
	ends := func(id replica.NodeID) (list []string) {
		e := c.nodes[id].Engine()
		if e == nil {
			return nil
		}
		s, err := e.Stats(context.Background(), coord.Everything)
		if err != nil {
			return nil
		}
		for _, t := range s.Coord.Topics {
			line := t.Name + t.State
			for _, p := range t.Parts {
				line += fmt.Sprint(" ", p.LastSeq)
			}
			list = append(list, line)
		}
		slices.Sort(list)
		return append(list, fmt.Sprint(len(s.Coord.Groups), " groups, ", len(s.Quarantined), " quarantined"))
	}
	c.eventually(fmt.Sprintf("%s: node %d knows what the leader knows", what, id), func() bool {
		want := ends(c.leader())
		return len(want) > 1 && slices.Equal(ends(id), want)
	})
	c.waitStanding(id, replica.Voter) // it may have been rebuilt meanwhile
}

// coldTrio is a trio whose nodes keep little in memory, with messages that are in segments on all nodes.
func coldTrio(t *testing.T, messages int) (*trio, map[replica.NodeID]*enginetest.Faults, uint16) {
	t.Helper()
	f := map[replica.NodeID]*enginetest.Faults{1: {}, 2: {}, 3: {}}
	c := newTrio(t, func(o *NodeOptions) {
		o.Lease, o.Engine.TailBytes, o.Engine.OpenDevice = steadyLease, 1<<20, f[o.Self].DeviceOpener(t)
	})
	topic := c.declare("orders", 1).TopicID
	c.commitAll(topic, 1, messages, 1000)
	for id := range c.nodes {
		c.awaitInSync("before", id)
	}
	c.eventually("everything is in segments", func() bool {
		for _, n := range c.nodes {
			for _, s := range n.Engine().Control().Shards {
				if s.Stats().PendingBytes > 0 {
					return false
				}
			}
		}
		return true
	})
	return c, f, topic
}

// corruptRecord flips a bit of a record's value in a node's first segment of a topic.
func (c *trio) corruptRecord(id replica.NodeID, topic uint16) {
	c.t.Helper()
	files, err := filepath.Glob(filepath.Join(c.dirs[id], "topics", fmt.Sprint(topic), "0", "*.mqs"))
	if err != nil || len(files) == 0 {
		c.t.Fatalf("node %d has no segment of topic %d: %v", id, topic, err)
	}
	c.flippedBits++
	damage(c.t, files[0], func([]byte) int { return 4096 + 20_000 + c.flippedBits })
}

// A record in the leader's segment becomes corrupt or unreadable while it serves. Readers get the right record from the
// next leader, and the damaged node is non-voting until it has the partition again.
func TestNode_ARecordThatRotsIsServedByAnotherNodeAndRepaired(t *testing.T) {
	t.Parallel()
	const messages = 3000
	for _, harm := range []string{"a bit flips", "a sector can't be read"} {
		t.Run(harm, func(t *testing.T) {
			t.Parallel()
			c, f, topic := coldTrio(t, messages)
			hurt := c.leader()
			if harm == "a bit flips" {
				c.corruptRecord(hurt, topic)
			} else {
				f[hurt].Set(func(op *ring.Op) error {
					const at = 4096 + 20_000
					if op.Kind != ring.Read || op.Off > at || op.Off+int64(len(op.Buf)) <= at {
						return nil
					}
					if file, err := os.Readlink(fmt.Sprintf("/proc/self/fd/%d", op.FD)); err != nil || filepath.Ext(file) != ".mqs" {
						return err
					}
					return unix.EIO
				})
			}
			attempt := 0
			c.eventually("a group gets everything", func() bool {
				attempt++ // with a group of its own: the next leader waits for the members of the one before
				return c.tryAckAll(fmt.Sprint("g", attempt), topic, messages)
			})
			f[hurt].Set(nil) // the partition's new files are elsewhere on the disk
			c.eventually("the damaged node counts again", func() bool {
				reports, err := filepath.Glob(filepath.Join(c.dirs[hurt], "topics", fmt.Sprint(topic), "0", "quarantine-*"))
				return err == nil && len(reports) == 0 && c.nodes[hurt].Status().Standing == replica.Voter
			})
			c.awaitInSync("afterwards", hurt)
			c.takeOver(hurt)
			c.eventually("a new group gets everything from it", func() bool { return c.tryAckAll("h", topic, messages) })
		})
	}
}

// The same record is corrupt on all nodes. Its partition returns an error, nothing of it is skipped, no sequence is
// reused, and everything else is served. Once the topic is deleted, all nodes are voters again.
func TestNode_ARecordThatRotsEverywhereIsAnError(t *testing.T) {
	t.Parallel()
	const messages = 3000
	c, _, topic := coldTrio(t, messages)
	other := c.declare("others", 1).TopicID
	c.commitAll(other, 1, 10, 100)
	for id := range c.nodes {
		for range 3 { // a single bit would be flipped back
			c.corruptRecord(id, topic)
		}
	}
	read := make(chan struct{})
	go func() { // which finds it, on one node after the other
		defer close(read)
		c.tryAckAll("g", topic, messages)
		c.tryAckAll("h", topic, messages)
	}()
	c.eventually("publishes to the damaged partition are refused with 0x000A", func() bool {
		res, err := newNodePeer(t, c.nodes[c.leader()]).publish(protocol.Pub{TopicID: topic, Value: []byte("x")})
		if err == nil && res.Sequence <= messages {
			t.Fatalf("sequence %d was given out again", res.Sequence)
		}
		return enginetest.ErrorCode(err) == protocol.CodeInternal
	})
	c.commitAll(other, 11, 100, 100)
	c.eventually("a group gets everything else", func() bool { return c.tryAckAll("k", other, 100) })
	c.eventually("the topic is deleted", func() bool {
		d := protocol.Declare{Topic: []byte("orders"), Flags: protocol.DeclareFlagDelete}
		_, err := newNodePeer(t, c.nodes[c.leader()]).ask(protocol.OpDeclare, d.AppendFrame(nil))
		return err == nil
	})
	<-read
	for id := range c.nodes {
		c.awaitInSync("without the topic", id)
	}
}

// A record becomes corrupt on a follower, where no client reads it. The scrub finds it, and the partition is rebuilt.
func TestNode_RotOnAFollowerIsFoundAndRepairedBeforeAnybodyReadsThere(t *testing.T) {
	t.Parallel()
	const messages = 3000
	said := &enginetest.LogLines{}
	c := newTrio(t, func(o *NodeOptions) {
		o.Engine.TailBytes = 1 << 20
		o.Engine.ScrubAfter, o.Engine.ScrubEvery = time.Second, time.Second
		o.Engine.Logger = slog.New(slog.NewTextHandler(said, nil))
	})
	topic := c.declare("orders", 1).TopicID
	c.commitAll(topic, 1, messages, 1000)
	hurt, _ := followers(c.leader())
	scrubbed := func() uint64 {
		e := c.nodes[hurt].Engine()
		if e == nil {
			return 0
		}
		s, err := e.Stats(context.Background(), coord.Everything)
		if err != nil {
			return 0
		}
		return s.Shards[0].Scrub.Bytes
	}
	c.eventually("a scrub has read the segments", func() bool { return scrubbed() > 0 })
	c.corruptRecord(hurt, topic)
	c.eventually("the damage is found", func() bool { return said.Has("scrub found a corrupt segment", "topic 1 partition 0") })
	c.eventually("it is repaired", func() bool { return said.Has("caught up in bulk", fmt.Sprint("node=", hurt)) })
	c.awaitInSync("afterwards", hurt)
	c.takeOver(hurt)
	c.eventually("a group gets everything from it", func() bool { return c.tryAckAll("g", topic, messages) })
}

// One node has a damaged record, another one lags, and the third is gone. What the second lacks is whole on the first,
// so it gets that and takes over, and nobody waits for the third.
func TestNode_ADamagedNodeBringsTheOneThatLagsUpToDate(t *testing.T) {
	t.Parallel()
	c := newTrio(t, nil)
	topic, healthy := c.declare("orders", 1).TopicID, c.declare("others", 1).TopicID
	c.commitAll(topic, 1, 50, 1000)
	hurt := c.leader()
	lags, gone := followers(hurt)
	c.awaitInSync("before", lags)
	c.stop(lags)
	c.commitAll(topic, 51, 100, 1000)
	c.awaitInSync("without the one that lags", gone)
	c.stop(gone)
	c.stop(hurt)
	c.corruptRecord(hurt, topic)
	c.start(hurt)
	c.start(lags)
	c.commitAll(healthy, 1, 10, 100)
	c.eventually("the one that lagged leads", func() bool {
		_, err := newNodePeer(t, c.nodes[hurt]).publish(numbered(topic, 101, 1000))
		if enginetest.ErrorCode(err) == protocol.CodeInternal {
			t.Fatalf("a producer gives up for what comes back: %v", err)
		}
		return c.nodes[lags].Status().Serving
	})
	c.commitAll(topic, 101, 110, 1000)
	c.eventually("a group gets everything", func() bool { return c.tryAckAll("g", topic, 110) })
	c.start(gone)
	for id := range c.nodes {
		c.awaitInSync("all are back", id)
	}
}

// Two nodes have damage at different places of one partition, and one of them lags; the third is gone. The lagging node
// discards no files for a transfer that cannot complete: each record is intact on one of the two.
func TestNode_DamagedFilesAreKeptWhereNobodyCanReplaceThem(t *testing.T) {
	t.Parallel()
	c := newTrio(t, nil)
	healthy, topic := c.declare("others", 1).TopicID, c.declare("orders", 1).TopicID
	c.commitAll(topic, 1, 100, 1000)
	hurt := c.leader()
	lags, gone := followers(hurt)
	c.awaitInSync("before", lags)
	segment := func(id replica.NodeID) string {
		return filepath.Join(c.dirs[id], "topics", fmt.Sprint(topic), "0", "00000000000000000001.mqs")
	}
	c.stop(lags)
	truncate(t, segment(lags))
	c.commitAll(healthy, 1, 100, 1000) // which would be sent first
	c.commitAll(topic, 101, 110, 1000)
	c.awaitInSync("without the one that lags", gone)
	c.stop(gone)
	c.stop(hurt)
	b, err := os.ReadFile(segment(hurt))
	if err != nil {
		t.Fatal(err)
	}
	clear(b[4096+20_000 : 4096+23_000])
	if err := os.WriteFile(segment(hurt), b, 0o600); err != nil {
		t.Fatal(err)
	}
	before, err := os.ReadFile(segment(lags))
	if err != nil {
		t.Fatal(err)
	}
	c.start(hurt)
	c.start(lags)
	c.eventually("the damaged node has looked at what the other one lacks", func() bool {
		spoiled := make(chan bool, 1)
		c.nodes[hurt].runOnLoop(func() { spoiled <- len(c.nodes[hurt].catchupSource.corruptReadRetryAt) > 0 })
		return <-spoiled
	})
	time.Sleep(time.Second)
	if now, err := os.ReadFile(segment(lags)); err != nil || !bytes.Equal(now, before) {
		t.Fatalf("the other one has given up its files: %v", err)
	}
	c.start(gone)
	for id := range c.nodes {
		c.awaitInSync("all are back", id)
	}
	c.eventually("a group gets everything", func() bool { return c.tryAckAll("g", topic, 110) })
}

// A leader whose directory is emptied while it runs, and that must reopen its engine, leaves nothing there that its
// next start would refuse.
func TestNode_ALeaderWhoseDirectoryWasEmptiedStartsAgain(t *testing.T) {
	t.Parallel()
	c := newTrio(t, nil)
	topic := c.declare("orders", 1).TopicID
	c.commitAll(topic, 1, 50, 1000)
	hurt := c.leader()
	c.eventually("everything is in files", func() bool { return c.nodes[hurt].Engine().Control().Shards[0].Stats().PendingBytes == 0 })
	files, err := filepath.Glob(filepath.Join(c.dirs[hurt], "*"))
	if err != nil || len(files) == 0 {
		t.Fatalf("no files: %v", err)
	}
	for _, path := range files {
		remove(t, path)
	}
	c.m.isolate(hurt, true)
	c.leader(hurt)
	c.m.isolate(hurt, false)
	n := c.nodes[hurt]
	c.eventually("the deposed leader takes no part", func() bool { return n.Status().Failed })
	c.m.set(hurt, nil)
	delete(c.nodes, hurt)
	if err := n.Close(context.Background()); err == nil || !strings.Contains(err.Error(), c.dirs[hurt]) { // or a write there has failed first
		t.Errorf("the error doesn't name the directory: %v", err)
	}
	c.start(hurt)
	c.awaitInSync("restarted", hurt)
	c.takeOver(hurt)
	c.eventually("a group gets everything from it", func() bool { return c.tryAckAll("g", topic, 50) })
}

// A follower with damaged files stays a voter as long as nothing can be committed without it.
func TestNode_DamagedFollowerStaysAVoterWhileNeeded(t *testing.T) {
	t.Parallel()
	c := newTrio(t, nil)
	topic := c.declare("orders", 1).TopicID
	c.commitAll(topic, 1, 50, 1000)
	hurt, third := followers(c.leader())
	c.awaitInSync("before", hurt)
	c.stop(hurt)
	files, err := filepath.Glob(filepath.Join(c.dirs[hurt], "topics", "*", "*", "*.mqs"))
	if err != nil || len(files) == 0 {
		t.Fatalf("no segments: %v", err)
	}
	truncate(t, files[0])
	c.stop(third)
	c.m.lose(func(f peerwire.BulkFrame) bool { // so that it would take long to get them again
		_, ok := f.(*peerwire.Records)
		return ok
	})
	c.start(hurt)
	for i := 50; i < 100; i += 10 {
		c.commitAll(topic, i+1, i+10, 1000)
		time.Sleep(2 * replica.DefaultHeartbeat)
	}
	if s := c.nodes[hurt].Status().Standing; s != replica.Voter {
		t.Errorf("the damaged node counts as a %v, although the third one is away", s)
	}
	c.m.lose(nil)
	c.start(third)
	c.awaitInSync("made again", hurt)
	c.takeOver(hurt)
	c.eventually("a new group gets everything", func() bool { return c.tryAckAll("h", topic, 100) })
}

// A node that has lost acknowledged data stays non-voting until it has everything again, over any number of restarts.
func TestNode_ADamagedNodeStaysSuspectOverRestarts(t *testing.T) {
	t.Parallel()
	for name, lost := range map[string][]string{
		"the journal":                         {"journal"},
		"everything but what it has promised": {"journal", "ledger", "metadata", "topics"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newTrio(t, nil)
			topic := c.declare("orders", 1)
			c.commitAll(topic.TopicID, 1, 50, 1000)
			hurt, _ := followers(c.leader())
			c.awaitInSync("before", hurt) // a node that joins late is a learner at first
			c.stop(hurt)
			for _, dir := range lost {
				remove(t, filepath.Join(c.dirs[hurt], dir))
			}
			c.m.isolate(hurt, true)
			for range 3 {
				c.start(hurt)
				if s := c.nodes[hurt].Status().Standing; s != replica.Suspect {
					t.Errorf("the damaged node counts as a %v", s)
				}
				c.stop(hurt)
			}
			c.m.isolate(hurt, false)
			c.start(hurt)
			c.awaitInSync("reachable", hurt)
		})
	}
}

func remove(t *testing.T, path string) { enginetest.RemoveAll(t, path) }
