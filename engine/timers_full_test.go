package engine_test

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/engine/shard"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

// copyOnAFillingDisk stores delayed jobs and other messages in the topic "t", and applies settings that move some into
// parcels. The disk turns out to be full when those are written back. It returns once the store has had the chance to
// remove the segments.
func copyOnAFillingDisk(t *testing.T, jobs int, settings string) (enginetest.TrimmedTopic, engine.Options) {
	o := enginetest.SmallOptions(t.TempDir())
	o.Shards, o.RetentionEvery, o.SegmentMaxBytes = 1, 30*time.Millisecond, 64<<10
	x := enginetest.TrimmedTopic{T: t, Engine: enginetest.MustOpen(t, o)}
	x.Configure(`{}`)
	x.Delay(jobs)
	x.Publish(0, enginetest.TrimmedKeys)
	p := enginetest.NewPeer(t, x.Engine)
	_, err := p.PublishN(p.Declare("other", 1).TopicID, 0, 1)
	enginetest.MustSucceed(t, err)
	enginetest.MustClose(t, x.Engine)

	f, faulty := &enginetest.Faults{}, o
	faulty.OpenDevice = f.DeviceOpener(t)
	x.Engine = enginetest.MustOpen(t, faulty)
	f.Held.Store(true) // the store must not learn of the full disk before the parcels are committed
	defer f.Held.Store(false)
	f.Set(enginetest.FullDisk)
	x.Configure(settings)
	await.True(t, "the trim is committed", func() bool { return x.Read(1<<40).Extent.Dense > enginetest.TrimmedKeys/2 })
	f.Held.Store(false)
	// Files are removed in the order of their trims.
	p = enginetest.NewPeer(t, x.Engine)
	_, err = p.Client.Answer(t, p.Post(enginetest.SettingsFrame("other", enginetest.KeepOneSecond)))
	enginetest.MustSucceed(t, err)
	await.True(t, "plain retention frees the full disk", func() bool {
		shard.Hooks(x.Engine.Control().Shards[0]).RequestSweep()
		return !enginetest.FirstSegmentExists(t, o.DataDir, "2")
	})
	return x, o
}

func TestTrims_DelayedJobsOutliveAFullDiskAndALostJournal(t *testing.T) {
	t.Parallel()
	const jobs = 45
	for name, settings := range map[string]string{"some segments": enginetest.KeepNewestSegment, "all segments": enginetest.KeepOneSecond} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			x, o := copyOnAFillingDisk(t, jobs, settings)
			enginetest.MustClose(t, x.Engine)
			enginetest.RemoveAll(t, filepath.Join(o.DataDir, engine.JournalDirName))
			setTrueTime(t, &o, 31*24*time.Hour)
			x.Engine = enginetest.MustOpen(t, o)
			defer enginetest.MustClose(t, x.Engine)
			x.WantKeys(enginetest.TrimmedKeys + 1) // the jobs have no key
			r := enginetest.NewPeer(t, x.Engine).Subscribe("g", 1)
			for left := jobs; left > 0; {
				m := r.Next()
				if string(m.Value) == "later" {
					left--
				}
				enginetest.MustSucceed(t, r.Ack(&m))
			}
		})
	}
}

func TestTrims_CompactedKeysOutliveAFullDiskAndALostJournal(t *testing.T) {
	t.Parallel()
	x, o := copyOnAFillingDisk(t, 0, enginetest.CompactNow)
	enginetest.MustClose(t, x.Engine)
	enginetest.RemoveAll(t, filepath.Join(o.DataDir, engine.JournalDirName))
	x.Engine = enginetest.MustOpen(t, o)
	defer enginetest.MustClose(t, x.Engine)
	x.WantKeys(enginetest.TrimmedKeys)
}

func TestTrims_APurgeFreesSegmentsThatWaitForTheirParcels(t *testing.T) {
	t.Parallel()
	for jobs, settings := range []string{enginetest.CompactNow, enginetest.KeepOneSecond} {
		x, o := copyOnAFillingDisk(t, jobs, settings)
		enginetest.NewPeer(t, x.Engine).PurgeBefore(uint64(jobs + enginetest.TrimmedKeys + 1))
		await.True(t, "the space is freed", func() bool { return enginetest.SegmentBytes(t, o) == 0 })
		enginetest.MustClose(t, x.Engine)
	}
}

func TestEngine_OneDelayedJobDoesNotKeepADiskFull(t *testing.T) {
	t.Parallel()
	f, o := &enginetest.Faults{}, enginetest.SmallOptions(t.TempDir())
	o.Shards, o.OpenDevice, o.RetentionEvery, o.SegmentMaxBytes = 1, f.DeviceOpener(t), 30*time.Millisecond, 64<<10
	x := enginetest.TrimmedTopic{T: t, Engine: enginetest.MustOpen(t, o)}
	defer enginetest.MustClose(t, x.Engine)
	x.Configure(`{}`)
	x.Delay(1)
	x.Publish(0, enginetest.TrimmedKeys)
	f.Free.Store(19 << 20)
	await.True(t, "the disk is full", func() bool {
		return x.SegmentBytes() > enginetest.TrimmedKeys*500 && x.Engine.Control().Shards.MinFreeDiskBytes() < 0
	})
	x.Configure(enginetest.KeepNewestSegment)
	await.True(t, "only the job and the newest segment are kept", func() bool {
		return x.SegmentBytes() < enginetest.TrimmedKeys*250 && enginetest.TimerStored(t, x.Engine, "t") == 1
	})
}
