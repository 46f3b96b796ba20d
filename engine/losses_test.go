package engine

import (
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord"
	"github.com/mortarmq/mortarmq/engine/shard"
	"github.com/mortarmq/mortarmq/internal/testkit/await"
)

const jobsPerPartition = 20

// moveJobsToTimerStore returns a stopped broker of two shards. Retention has moved the delayed jobs of topic 1, "t", to
// the timer store, which is topic 2. Partition 0 is in shard 1, and partition 1 in shard 0.
func moveJobsToTimerStore(t *testing.T, keepsSegments bool) Options {
	o := testOptions(t.TempDir())
	o.Shards, o.RetentionEvery = 2, 30*time.Millisecond
	e := mustOpen(t, o)
	p := newPeer(t, e)
	p.declare("t", 2)
	for i := range uint16(2 * jobsPerPartition) {
		job := delayedPub(1, "later", monthMs)
		job.Partition = i % 2
		req := p.send(job)
		flush(p.in)
		_, err := p.result(req)
		mustSucceed(t, err)
	}
	_, err := p.c.answer(t, p.post(settingsFrame("t", keepOneSecond)))
	mustSucceed(t, err)
	await.True(t, "the jobs have left their segments", func() bool {
		return timerStored(t, e, "t") == 2*jobsPerPartition
	})
	_, err = p.c.answer(t, p.post(settingsFrame("t", `{"retention_ms":3600000}`)))
	mustSucceed(t, err)
	await.True(t, "the segments are removed", func() bool {
		for _, s := range e.shards {
			shard.Hooks(s).RequestSweep()
		}
		return !firstSegmentExists(t, e.shardDir(0), "1") && !firstSegmentExists(t, e.shardDir(1), "1")
	})
	if keepsSegments {
		publishTo(t, e, 1, 0, jobsPerPartition+1)
		publishTo(t, e, 1, 1, jobsPerPartition+1)
	}
	mustClose(t, e)
	return o
}

// wantLosses starts a broker, and checks what it reports and logs.
func wantLosses(t *testing.T, o Options, want ...coord.Loss) *Engine {
	t.Helper()
	said := &logLines{}
	o.Logger = slog.New(slog.NewTextHandler(said, nil))
	e := mustOpen(t, o)
	if got, logged := e.Losses(), said.count("storage.messages_lost"); !slices.Equal(got, want) || logged != len(want) {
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
				copyTree(t, intact.DataDir, o.DataDir)
				removeStamps(t, o.DataDir)
				for _, dir := range c.gone {
					removeAll(t, filepath.Join(o.DataDir, dir))
				}
				for range 2 {
					e := wantLosses(t, o, c.want...)
					for partition := range uint16(2) { // this commits after the record of the loss
						publishTo(t, e, 1, partition, 0)
					}
					mustClose(t, e)
				}
			})
		}
	}
}

func TestLosses_MessagesThatOnlyACursorRemembersAreReported(t *testing.T) {
	t.Parallel()
	o := testOptions(t.TempDir())
	e := mustOpen(t, o)
	publishFiveAckThree(t, e)
	mustClose(t, e)
	removeAll(t, filepath.Join(o.DataDir, "journal"), filepath.Join(o.DataDir, "topics", "1"))
	mustClose(t, wantLosses(t, o, coord.Loss{Topic: "orders", Before: 6}))
	mustClose(t, wantLosses(t, o))
}
