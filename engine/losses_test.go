package engine_test

import (
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine"
	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/internal/enginetest"
	"github.com/mortarmq/mortarmq/engine/shard"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

const jobsPerPartition = 20

// moveJobsToTimerStore returns a stopped broker of two shards. Retention has moved the delayed jobs of topic 1, "t", to
// the timer store, which is topic 2. Partition 0 is in shard 1, and partition 1 in shard 0.
func moveJobsToTimerStore(t *testing.T, keepsSegments bool) engine.Options {
	o := enginetest.SmallOptions(t.TempDir())
	o.Shards, o.RetentionEvery = 2, 30*time.Millisecond
	e := enginetest.MustOpen(t, o)
	p := enginetest.NewPeer(t, e)
	p.Declare("t", 2)
	for i := range uint16(2 * jobsPerPartition) {
		job := enginetest.DelayedPub(1, "later", enginetest.MonthMs)
		job.Partition = i % 2
		req := p.Send(job)
		enginetest.Flush(p.Ingress)
		_, err := p.Result(req)
		enginetest.MustSucceed(t, err)
	}
	_, err := p.Client.Answer(t, p.Post(enginetest.SettingsFrame("t", enginetest.KeepOneSecond)))
	enginetest.MustSucceed(t, err)
	await.True(t, "the jobs have left their segments", func() bool {
		return enginetest.TimerStored(t, e, "t") == 2*jobsPerPartition
	})
	_, err = p.Client.Answer(t, p.Post(enginetest.SettingsFrame("t", `{"retention_ms":3600000}`)))
	enginetest.MustSucceed(t, err)
	await.True(t, "the segments are removed", func() bool {
		for _, s := range e.Control().Shards {
			shard.Hooks(s).RequestSweep()
		}
		return !enginetest.FirstSegmentExists(t, e.Control().Options.ShardDir(0), "1") && !enginetest.FirstSegmentExists(t, e.Control().Options.ShardDir(1), "1")
	})
	if keepsSegments {
		publishTo(t, e, 1, 0, jobsPerPartition+1)
		publishTo(t, e, 1, 1, jobsPerPartition+1)
	}
	enginetest.MustClose(t, e)
	return o
}

// wantLosses starts a broker, and checks what it reports and logs.
func wantLosses(t *testing.T, o engine.Options, want ...coord.Loss) *engine.Engine {
	t.Helper()
	said := &enginetest.LogLines{}
	o.Logger = slog.New(slog.NewTextHandler(said, nil))
	e := enginetest.MustOpen(t, o)
	if got, logged := e.Losses(), said.Count("storage.messages_lost"); !slices.Equal(got, want) || logged != len(want) {
		t.Errorf("the report is %v with %d events, want %v", got, logged, want)
	}
	return e
}

func TestLosses_DelayedJobsOfALostShardAreReportedAtEveryStart(t *testing.T) {
	t.Parallel()
	inShard0 := coord.Loss{Topic: "t", Partition: 1, Before: jobsPerPartition + 1}
	inShard1 := coord.Loss{Topic: "t", Partition: 0, Before: jobsPerPartition + 1}
	for _, keepsSegments := range []bool{false, true} {
		intact := moveJobsToTimerStore(t, keepsSegments)
		for _, c := range []struct {
			gone []string
			want []coord.Loss
		}{
			{[]string{"journal", "shard-1/journal"}, nil},
			{[]string{"journal", "topics/2"}, []coord.Loss{inShard0}},
			{[]string{"journal", "topics/2", "ledger"}, []coord.Loss{inShard0}},
			{[]string{"shard-1/journal", "shard-1/topics/2", "shard-1/ledger"}, []coord.Loss{inShard1}},
			{[]string{"journal", "ledger", "shard-1/journal", "shard-1/ledger"}, []coord.Loss{inShard1, inShard0}},
		} {
			t.Run(fmt.Sprint(keepsSegments, c.gone), func(t *testing.T) {
				t.Parallel()
				o := intact
				o.DataDir = filepath.Join(t.TempDir(), "data")
				enginetest.CopyTree(t, intact.DataDir, o.DataDir)
				enginetest.RemoveStamps(t, o.DataDir)
				for _, dir := range c.gone {
					enginetest.RemoveAll(t, filepath.Join(o.DataDir, dir))
				}
				for range 2 {
					e := wantLosses(t, o, c.want...)
					for partition := range uint16(2) { // this commits after the record of the loss
						publishTo(t, e, 1, partition, 0)
					}
					enginetest.MustClose(t, e)
				}
			})
		}
	}
}

func TestLosses_MessagesThatOnlyACursorRemembersAreReported(t *testing.T) {
	t.Parallel()
	o := enginetest.SmallOptions(t.TempDir())
	e := enginetest.MustOpen(t, o)
	publishFiveAckThree(t, e)
	enginetest.MustClose(t, e)
	enginetest.RemoveAll(t, filepath.Join(o.DataDir, "journal"), filepath.Join(o.DataDir, "topics", "1"))
	enginetest.MustClose(t, wantLosses(t, o, coord.Loss{Topic: "orders", Before: 6}))
	enginetest.MustClose(t, wantLosses(t, o))
}
