package engine

import (
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/cluster/peerwire"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/shard"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

const (
	keepNewestSegment = `{"retention_bytes":1}`
	keepOneSecond     = `{"retention_ms":1000}`
)

// delay publishes jobs that are due in a month.
func (x trimmedTopic) delay(jobs int) {
	p := newPeer(x.t, x.e)
	for range jobs {
		req := p.send(delayedPub(1, "later", monthMs))
		flush(p.in)
		if _, err := p.result(req); err != nil {
			x.t.Fatal(err)
		}
	}
}

// firstSegmentExists reports whether a topic's first partition still has the segment with sequence 1.
func firstSegmentExists(t *testing.T, dir, topic string) bool {
	paths, err := filepath.Glob(filepath.Join(dir, "topics", topic, "*", "*00000001.mqs"))
	mustSucceed(t, err)
	return len(paths) > 0
}

// copyOnAFillingDisk stores delayed jobs and other messages in the topic "t", and applies settings that move some into
// parcels. The disk turns out to be full when those are written back. It returns once the store has had the chance to
// remove the segments.
func copyOnAFillingDisk(t *testing.T, jobs int, settings string) (trimmedTopic, Options) {
	o := testOptions(t.TempDir())
	o.Shards, o.RetentionEvery, o.SegmentMaxBytes = 1, 30*time.Millisecond, 64<<10
	x := trimmedTopic{t, mustOpen(t, o)}
	x.configure(`{}`)
	x.delay(jobs)
	x.publish(0, trimmedKeys)
	p := newPeer(t, x.e)
	_, err := p.publishN(p.declare("other", 1).TopicID, 0, 1)
	mustSucceed(t, err)
	mustClose(t, x.e)

	f, faulty := &faults{}, o
	faulty.OpenDevice = f.open(t)
	x.e = mustOpen(t, faulty)
	f.held.Store(true) // the store must not learn of the full disk before the parcels are committed
	defer f.held.Store(false)
	f.set(fullDisk)
	x.configure(settings)
	await.True(t, "the trim is committed", func() bool { return x.read(1<<40).Extent.Dense > trimmedKeys/2 })
	f.held.Store(false)
	// Files are removed in the order of their trims.
	p = newPeer(t, x.e)
	_, err = p.c.answer(t, p.post(settingsFrame("other", keepOneSecond)))
	mustSucceed(t, err)
	await.True(t, "plain retention frees the full disk", func() bool {
		shard.Hooks(x.e.shards[0]).RequestSweep()
		return !firstSegmentExists(t, o.DataDir, "2")
	})
	return x, o
}

func TestTrims_DelayedJobsOutliveAFullDiskAndALostJournal(t *testing.T) {
	t.Parallel()
	const jobs = 45
	for name, settings := range map[string]string{"some segments": keepNewestSegment, "all segments": keepOneSecond} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			x, o := copyOnAFillingDisk(t, jobs, settings)
			mustClose(t, x.e)
			removeAll(t, filepath.Join(o.DataDir, journalDirName))
			setTrueTime(t, &o, 31*24*time.Hour)
			x.e = mustOpen(t, o)
			defer mustClose(t, x.e)
			x.wantKeys(trimmedKeys + 1) // the jobs have no key
			r := newPeer(t, x.e).subscribe("g", 1)
			for left := jobs; left > 0; {
				m := r.next()
				if string(m.Value) == "later" {
					left--
				}
				mustSucceed(t, r.ack(&m))
			}
		})
	}
}

func TestTrims_CompactedKeysOutliveAFullDiskAndALostJournal(t *testing.T) {
	t.Parallel()
	x, o := copyOnAFillingDisk(t, 0, compactNow)
	mustClose(t, x.e)
	removeAll(t, filepath.Join(o.DataDir, journalDirName))
	x.e = mustOpen(t, o)
	defer mustClose(t, x.e)
	x.wantKeys(trimmedKeys)
}

func TestTrims_APurgeFreesSegmentsThatWaitForTheirParcels(t *testing.T) {
	t.Parallel()
	for jobs, settings := range []string{compactNow, keepOneSecond} {
		x, o := copyOnAFillingDisk(t, jobs, settings)
		newPeer(t, x.e).purgeBefore(uint64(jobs + trimmedKeys + 1))
		await.True(t, "the space is freed", func() bool { return stored(t, o) == 0 })
		mustClose(t, x.e)
	}
}

func TestEngine_OneDelayedJobDoesNotKeepADiskFull(t *testing.T) {
	t.Parallel()
	f, o := &faults{}, testOptions(t.TempDir())
	o.Shards, o.OpenDevice, o.RetentionEvery, o.SegmentMaxBytes = 1, f.open(t), 30*time.Millisecond, 64<<10
	x := trimmedTopic{t, mustOpen(t, o)}
	defer mustClose(t, x.e)
	x.configure(`{}`)
	x.delay(1)
	x.publish(0, trimmedKeys)
	f.free.Store(19 << 20)
	await.True(t, "the disk is full", func() bool {
		return x.segmentBytes() > trimmedKeys*500 && x.e.shards.MinFreeDiskBytes() < 0
	})
	x.configure(keepNewestSegment)
	await.True(t, "only the job and the newest segment are kept", func() bool {
		return x.segmentBytes() < trimmedKeys*250 && timerStored(t, x.e, "t") == 1
	})
}

func TestNode_OneDelayedJobDoesNotKeepAllDisksFull(t *testing.T) {
	t.Parallel()
	c, f := newSmallReserveTrio(t, func(o *NodeOptions) {
		o.Engine.RetentionEvery, o.Engine.SegmentMaxBytes = 30*time.Millisecond, 64<<10
	})
	leader := c.leader()
	x := trimmedTopic{t, c.nodes[leader].Engine()}
	x.configure(`{}`)
	x.delay(1)
	x.publish(0, trimmedKeys)
	for id, n := range c.nodes {
		node := trimmedTopic{t, n.Engine()}
		c.eventually("all is written", func() bool { return node.segmentBytes() > trimmedKeys*500 })
		c.nodes[leader].Speaks(id, peerwire.NewestVersion())
	}
	for _, disk := range f {
		disk.nearlyFull(true)
	}
	c.awaitAllDisksFull(leader)
	x.configure(keepNewestSegment)
	c.eventually("only the job and the newest segment are kept", func() bool {
		return x.segmentBytes() < trimmedKeys*250 && timerStored(t, x.e, "t") == 1
	})
}

func TestTrims_AFollowerThatContinuesAloneReportsTheJobsThatItRemovedEarly(t *testing.T) {
	t.Parallel()
	c, id, leader, follower := startLagging(t, func(x trimmedTopic) {
		x.configure(keepNewestSegment)
		x.delay(1)
		x.publish(0, trimmedKeys)
		await.True(t, "the job is moved", func() bool {
			return x.segmentBytes() > 0 && timerStored(t, x.e, "t") == 1 && x.read(1<<40).Extent.Dense > 1
		})
		x.configure(`{}`)
		x.publish(0, 2*trimmedKeys)
	})
	const timerTopic, purgedBefore = "2", 2 * trimmedKeys
	hasParcel := func() bool {
		return follower.segmentBytes() > 0 &&
			firstSegmentExists(t, follower.e.shardDir(follower.e.shardIndex(1, 0)), timerTopic)
	}
	c.eventually("the follower has the parcel", hasParcel)
	newPeer(t, leader.e).purgeBefore(purgedBefore)
	c.eventually("the follower removes the parcel", func() bool {
		follower.relieve(leader)
		return !hasParcel()
	})
	for node := range c.dirs {
		c.stop(node)
	}
	c.tune = func(o *NodeOptions) { o.Nodes, o.Rank = o.Nodes[id-1:id], 0 }
	c.start(id)
	alone := c.nodes[c.leader()].Engine()
	if got, want := alone.Losses(), []coord.Loss{{Topic: "t", Before: 2}}; !slices.Equal(got, want) {
		t.Fatalf("the report is %v, want %v", got, want)
	}
	newPeer(t, alone).subscribe("g", 1).next() // the later messages are served
	newPeer(t, alone).purgeBefore(purgedBefore)
	if got := alone.Losses(); len(got) > 0 {
		t.Errorf("after the purge: %v", got)
	}
}
