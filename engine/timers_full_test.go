package engine

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/shard"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

// copyOnAFillingDisk stores delayed jobs and other messages in the topic "t", and applies settings that move some into
// parcels. The disk turns out to be full when those are written back. It returns once the store has had the chance to
// remove the segments.
func copyOnAFillingDisk(t *testing.T, jobs int, settings string) (TrimmedTopic, Options) {
	o := SmallOptions(t.TempDir())
	o.Shards, o.RetentionEvery, o.SegmentMaxBytes = 1, 30*time.Millisecond, 64<<10
	x := TrimmedTopic{T: t, Engine: MustOpen(t, o)}
	x.Configure(`{}`)
	x.Delay(jobs)
	x.Publish(0, TrimmedKeys)
	p := NewPeer(t, x.Engine)
	_, err := p.PublishN(p.Declare("other", 1).TopicID, 0, 1)
	MustSucceed(t, err)
	MustClose(t, x.Engine)

	f, faulty := &Faults{}, o
	faulty.OpenDevice = f.DeviceOpener(t)
	x.Engine = MustOpen(t, faulty)
	f.Held.Store(true) // the store must not learn of the full disk before the parcels are committed
	defer f.Held.Store(false)
	f.Set(FullDisk)
	x.Configure(settings)
	await.True(t, "the trim is committed", func() bool { return x.Read(1<<40).Extent.Dense > TrimmedKeys/2 })
	f.Held.Store(false)
	// Files are removed in the order of their trims.
	p = NewPeer(t, x.Engine)
	_, err = p.Client.Answer(t, p.Post(SettingsFrame("other", KeepOneSecond)))
	MustSucceed(t, err)
	await.True(t, "plain retention frees the full disk", func() bool {
		shard.Hooks(x.Engine.Control().Shards[0]).RequestSweep()
		return !FirstSegmentExists(t, o.DataDir, "2")
	})
	return x, o
}

func TestTrims_DelayedJobsOutliveAFullDiskAndALostJournal(t *testing.T) {
	t.Parallel()
	const jobs = 45
	for name, settings := range map[string]string{"some segments": KeepNewestSegment, "all segments": KeepOneSecond} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			x, o := copyOnAFillingDisk(t, jobs, settings)
			MustClose(t, x.Engine)
			RemoveAll(t, filepath.Join(o.DataDir, JournalDirName))
			setTrueTime(t, &o, 31*24*time.Hour)
			x.Engine = MustOpen(t, o)
			defer MustClose(t, x.Engine)
			x.WantKeys(TrimmedKeys + 1) // the jobs have no key
			r := NewPeer(t, x.Engine).Subscribe("g", 1)
			for left := jobs; left > 0; {
				m := r.Next()
				if string(m.Value) == "later" {
					left--
				}
				MustSucceed(t, r.Ack(&m))
			}
		})
	}
}

func TestTrims_CompactedKeysOutliveAFullDiskAndALostJournal(t *testing.T) {
	t.Parallel()
	x, o := copyOnAFillingDisk(t, 0, CompactNow)
	MustClose(t, x.Engine)
	RemoveAll(t, filepath.Join(o.DataDir, JournalDirName))
	x.Engine = MustOpen(t, o)
	defer MustClose(t, x.Engine)
	x.WantKeys(TrimmedKeys)
}

func TestTrims_APurgeFreesSegmentsThatWaitForTheirParcels(t *testing.T) {
	t.Parallel()
	for jobs, settings := range []string{CompactNow, KeepOneSecond} {
		x, o := copyOnAFillingDisk(t, jobs, settings)
		NewPeer(t, x.Engine).PurgeBefore(uint64(jobs + TrimmedKeys + 1))
		await.True(t, "the space is freed", func() bool { return SegmentBytes(t, o) == 0 })
		MustClose(t, x.Engine)
	}
}

func TestEngine_OneDelayedJobDoesNotKeepADiskFull(t *testing.T) {
	t.Parallel()
	f, o := &Faults{}, SmallOptions(t.TempDir())
	o.Shards, o.OpenDevice, o.RetentionEvery, o.SegmentMaxBytes = 1, f.DeviceOpener(t), 30*time.Millisecond, 64<<10
	x := TrimmedTopic{T: t, Engine: MustOpen(t, o)}
	defer MustClose(t, x.Engine)
	x.Configure(`{}`)
	x.Delay(1)
	x.Publish(0, TrimmedKeys)
	f.Free.Store(19 << 20)
	await.True(t, "the disk is full", func() bool {
		return x.SegmentBytes() > TrimmedKeys*500 && x.Engine.Control().Shards.MinFreeDiskBytes() < 0
	})
	x.Configure(KeepNewestSegment)
	await.True(t, "only the job and the newest segment are kept", func() bool {
		return x.SegmentBytes() < TrimmedKeys*250 && TimerStored(t, x.Engine, "t") == 1
	})
}
