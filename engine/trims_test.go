package engine

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/replica"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/shard"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

const (
	trimmedKeys  = 500
	compactLater = `{"compact":true,"compact_min_lag_ms":3600000}`
	compactNow   = `{"compact":true,"compact_min_lag_ms":0,"compact_max_lag_ms":1}`
)

// trimmedTopic is the topic "t" on one engine. Its only partition is in the last of at most two shards.
type trimmedTopic struct {
	t *testing.T
	e *Engine
}

func (x trimmedTopic) configure(settings string) {
	p := newPeer(x.t, x.e)
	p.declare("t", 1)
	await.Until(x.t, "the settings are accepted", func() error {
		_, err := p.c.answer(x.t, p.post(settingsFrame("t", settings)))
		return err
	})
}

func (x trimmedTopic) publish(from, to int) {
	p := newPeer(x.t, x.e)
	for key := from; key < to; key++ {
		req := p.send(protocol.Pub{TopicID: 1, Key: fmt.Append(nil, key), Value: make([]byte, 500)})
		if key%50 != 0 && key < to-1 { // small rounds keep the segments small
			continue
		}
		flush(p.in)
		if _, err := p.result(req); err != nil {
			x.t.Fatal(err)
		}
	}
}

type awaitedRead chan struct{}

func (c awaitedRead) ReadDone(*Read) { close(c) }

func (x trimmedTopic) read(from uint64) *Read {
	done, in := make(awaitedRead), x.e.NewIngress()
	r := &Read{Topic: &coord.Topic{ID: 1}, From: from, MaxBytes: 1 << 20, Sink: done}
	in.Read(r)
	flush(in)
	<-done
	return r
}

func (x trimmedTopic) awaitCompacted(last uint64) {
	await.True(x.t, "the topic is compacted", func() bool { return x.read(1<<40).Extent.Dense == last+1 })
}

func (x trimmedTopic) wantKeys(want int) {
	x.t.Helper()
	keys := map[string]bool{}
	for from, last := uint64(1), uint64(1); from <= last; {
		r := x.read(from)
		if r.Code != 0 {
			x.t.Fatalf("reading at %d: %v", from, r.Code)
		}
		var rec wal.Record
		for it := wal.Records(r.Records); it.Next(&rec); {
			keys[string(rec.Key)] = true
		}
		from, last = r.Result.Next, r.Result.Last
		r.Release()
	}
	if len(keys) != want {
		x.t.Fatalf("read %d of %d keys", len(keys), want)
	}
}

// segmentBytes starts a sweep, and returns the size of the segments in the partition's shard.
func (x trimmedTopic) segmentBytes() int64 {
	i := len(x.e.shards) - 1
	shard.Hooks(x.e.shards[i]).RequestSweep()
	return stored(x.t, Options{DataDir: x.e.shardDir(i)})
}

// relieve does what the leader has a full follower do every few seconds.
func (x trimmedTopic) relieve(leader trimmedTopic) {
	list := make(chan []coord.Beginning, 1)
	leader.e.coord.Beginnings(func(l []coord.Beginning) { list <- l })
	x.e.coord.Relieve(<-list)
}

// startLagging returns a cluster in which prepare has run, with a follower that then receives nothing more.
func startLagging(t *testing.T, prepare func(trimmedTopic)) (
	c *trio, id replica.NodeID, leader, follower trimmedTopic,
) {
	c = newTrio(t, func(o *NodeOptions) {
		o.Lease, o.Engine.RetentionEvery, o.Engine.SegmentMaxBytes = steadyLease, 30*time.Millisecond, 64<<10
	})
	first := c.leader()
	leader, id = trimmedTopic{t, c.nodes[first].Engine()}, first%3+1
	c.waitStanding(id, replica.Voter)
	c.waitStanding(id%3+1, replica.Voter)
	prepare(leader)
	newPeer(t, leader.e).declare("marker", 1)
	follower = trimmedTopic{t, c.nodes[id].Engine()}
	c.eventually("the follower has stored everything", func() bool {
		s, err := follower.e.Stats(t.Context(), coord.Query{Topics: true, Topic: "marker"})
		return err == nil && len(s.Coord.Topics) == 1 && follower.segmentBytes() > trimmedKeys*500
	})
	c.m.isolate(id, true)
	return c, id, leader, follower
}

func TestTrims_ARelievedFollowerKeepsWhatItHasNoParcelsFor(t *testing.T) {
	t.Parallel()
	c, id, leader, follower := startLagging(t, func(x trimmedTopic) {
		x.configure(compactLater)
		x.publish(0, 2*trimmedKeys)
	})
	leader.configure(compactNow)
	leader.awaitCompacted(2 * trimmedKeys)
	newPeer(t, leader.e).purgeBefore(trimmedKeys + 1)
	follower.relieve(leader)
	c.eventually("the purge frees the follower", func() bool { return follower.segmentBytes() < trimmedKeys*750 })
	for node := range c.dirs {
		c.stop(node)
	}
	c.tune = func(o *NodeOptions) { o.Nodes, o.Rank = o.Nodes[id-1:id], 0 }
	c.start(id)
	alone := trimmedTopic{t, c.nodes[c.leader()].Engine()}
	newPeer(t, alone.e).purgeBefore(trimmedKeys + 1)
	alone.wantKeys(trimmedKeys)
}

func TestTrims_APurgeFreesTheParcelsOfARelievedFollower(t *testing.T) {
	t.Parallel()
	c, _, leader, follower := startLagging(t, func(x trimmedTopic) {
		x.configure(compactNow)
		x.publish(0, trimmedKeys)
		x.awaitCompacted(trimmedKeys)
	})
	newPeer(t, leader.e).purgeBefore(protocol.PurgeAll)
	c.eventually("the follower has no segments", func() bool {
		follower.relieve(leader)
		return follower.segmentBytes() == 0
	})
}

func TestTrims_ARelievedFollowerKeepsADelayedMessage(t *testing.T) {
	t.Parallel()
	const retention = `{"retention_bytes":1}`
	delay := func(x trimmedTopic) {
		p := newPeer(t, x.e)
		req := p.send(delayedPub(1, "later", monthMs))
		flush(p.in)
		if _, err := p.result(req); err != nil {
			t.Fatal(err)
		}
		x.publish(0, trimmedKeys)
	}
	c, _, leader, follower := startLagging(t, func(x trimmedTopic) {
		x.configure(retention)
		delay(x)
		await.True(t, "the first one is copied", func() bool {
			return x.segmentBytes() > 0 && timerStored(t, x.e, "t") == 1
		})
		x.configure(`{}`)
		x.publish(0, 2*trimmedKeys)
		delay(x)
	})
	c.eventually("all is written", func() bool { return follower.segmentBytes() > 3*trimmedKeys*500 })
	leader.configure(retention)
	c.eventually("the second one is copied", func() bool {
		return leader.segmentBytes() < trimmedKeys*400 && timerStored(t, leader.e, "t") == 2
	})
	follower.relieve(leader)
	c.eventually("what lies between them is removed", func() bool { return follower.segmentBytes() < trimmedKeys*800 })
	done := make(chan struct{})
	const second = 3*trimmedKeys + 2
	r := &wal.ReadRequest{Stream: partitionStream(1, 0), From: second, MaxBytes: 1}
	r.Done = func(*wal.ReadRequest) { close(done) }
	follower.e.shardOf(1, 0).Read(r)
	if <-done; r.Chunk == nil || r.Chunk.First != second {
		t.Fatalf("the follower has lost message %d: it begins at %d, error %v", second, r.Oldest, r.Err)
	}
	r.Chunk.Release()
}

// loseNewestWrites publishes keys, and then more, and compacts them. It takes shard 1 back to the time in between.
func loseNewestWrites(t *testing.T, keys, more int) Options {
	o := testOptions(t.TempDir())
	o.Shards, o.RetentionEvery = 2, 30*time.Millisecond
	x := trimmedTopic{t, mustOpen(t, o)}
	x.configure(compactLater)
	if keys > 0 {
		x.publish(0, keys)
	}
	mustClose(t, x.e)
	dir, saved := x.e.shardDir(1), filepath.Join(t.TempDir(), "shard")
	if err := os.CopyFS(saved, os.DirFS(dir)); err != nil {
		t.Fatal(err)
	}
	x.e = mustOpen(t, o)
	if more > 0 {
		x.publish(keys, keys+more)
	}
	x.configure(compactNow)
	x.awaitCompacted(uint64(keys + more))
	x.configure(`{"compact":false}`)
	mustClose(t, x.e)
	for _, err := range []error{os.RemoveAll(dir), os.Rename(saved, dir)} {
		if err != nil {
			t.Fatal(err)
		}
	}
	removeStamps(t, o.DataDir) // an operator accepts the old copy
	return o
}

func TestTrims_SegmentsAreServedAgainIfTheirParcelsAreLost(t *testing.T) {
	t.Parallel()
	for losses, more := range []int{0, 100} {
		o := loseNewestWrites(t, trimmedKeys, more)
		x := trimmedTopic{t, mustOpen(t, o)}
		x.wantKeys(trimmedKeys)
		if len(x.e.Losses()) != losses {
			t.Errorf("%d messages are missing, and the report is %v", more, x.e.Losses())
		}
		x.publish(1000, 1010)
		for _, settings := range []string{`{"compact":false}`, compactNow} {
			x.configure(settings)
			if settings == compactNow {
				x.awaitCompacted(trimmedKeys + 10)
			}
			mustClose(t, x.e)
			x.e = mustOpen(t, o)
			x.wantKeys(trimmedKeys + 10)
		}
		mustClose(t, x.e)
	}
}

func TestTrims_ALostRangeIsReportedUntilItIsPurged(t *testing.T) {
	t.Parallel()
	o := loseNewestWrites(t, 0, trimmedKeys)
	x := trimmedTopic{t, mustOpen(t, o)}
	defer func() { mustClose(t, x.e) }()
	for life := range 2 {
		x.publish(life, life+1)
		want := coord.Loss{Topic: "t", Before: trimmedKeys + 1}
		code, losses := x.read(1).Code, x.e.Losses()
		if code != protocol.CodeInternal || len(losses) != 1 || losses[0] != want {
			t.Fatalf("start %d: a read gives %v, and the report is %v", life, code, losses)
		}
		mustClose(t, x.e)
		x.e = mustOpen(t, o)
	}
	newPeer(t, x.e).purgeBefore(trimmedKeys + 1)
	x.wantKeys(2)
	if len(x.e.Losses()) > 0 {
		t.Errorf("after the purge: %v", x.e.Losses())
	}
}

func TestTrims_ALossDeletesNothingUntilItIsPurged(t *testing.T) {
	t.Parallel()
	o := loseNewestWrites(t, 0, trimmedKeys)
	kept := filepath.Join(o.DataDir, "shard-1", "topics", "1", fmt.Sprintf("kept-0-%020d-10-1.mqs", 1))
	for _, err := range []error{os.MkdirAll(filepath.Dir(kept), 0o700), os.WriteFile(kept, nil, 0o600)} {
		if err != nil {
			t.Fatal(err)
		}
	}
	for life := range 2 {
		x := trimmedTopic{t, mustOpen(t, o)}
		x.publish(life, life+1)
		mustClose(t, x.e)
		if _, err := os.Stat(kept); err != nil {
			t.Fatalf("start %d: %v", life, err)
		}
	}
	e := mustOpen(t, o)
	defer mustClose(t, e)
	newPeer(t, e).purgeBefore(trimmedKeys + 1)
	await.True(t, "the purge removes the kept file", func() bool {
		_, err := os.Stat(kept)
		return os.IsNotExist(err)
	})
}
