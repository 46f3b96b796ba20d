package delivery

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/engine/coord/metadata"
	"github.com/mortarmq/mortarmq/engine/delivery/ledger"
	"github.com/mortarmq/mortarmq/internal/batch"
	"github.com/mortarmq/mortarmq/internal/stat"
	"github.com/mortarmq/mortarmq/protocol"
	"github.com/mortarmq/mortarmq/wal"
)

const unknownLag = time.Duration(-1)

// wantTimeLag checks a group's lag, to the second.
func (r *rig) wantTimeLag(group uint16, want time.Duration) {
	r.t.Helper()
	g := GroupStats{ID: group, TopicID: rigTopic, Parts: make([]GroupPartitionStats, 2)}
	r.s.FillGroupStats(&g)
	got := unknownLag
	if g.LagMeasured {
		got = (time.Duration(g.LagMs) * time.Millisecond).Round(time.Second)
	}
	if got != want || g.LagMs != max(g.Parts[0].LagMs, g.Parts[1].LagMs) {
		r.t.Fatalf("group %d lags by %v, want %v; its partitions are %+v", group, got, want, g.Parts)
	}
}

// publishWithHeader commits a batch to partition 0, with a message for each value of the header.
func (r *rig) publishWithHeader(rec wal.Record, header string, values ...string) {
	var b batch.Builder
	for _, v := range values {
		b.Add(&batch.Message{Headers: batch.AppendHeader(batch.AppendHeaderCount(nil, 1), header, []byte(v))})
	}
	p := r.s.ensurePartition(rigTopic, 0)
	rec.Flags |= wal.FlagBatch
	rec.Sequence, rec.TimestampMs, rec.Value = p.Last+1, r.wallMs, b.Finish(nil, batch.None)
	r.store.records[0] = append(r.store.records[0], rec)
	r.round(wal.TestRun{Stream: p.Stream, Records: []wal.Record{rec}})
	r.turn()
}

func TestLag_FollowsAcknowledgementsAndRetriesAtOnce(t *testing.T) {
	r := newJobsRig(t, 2, metadata.GroupSettings{
		Lease: time.Hour, Retry: metadata.RetryList, Delays: []time.Duration{time.Minute},
	})
	c, _ := r.subscribe(jobsGroup, true, nil)
	r.wantTimeLag(jobsGroup, 0)
	for _, partition := range []uint16{0, 0, 1} {
		r.publishN(partition, 1, 1)
		r.settle(3 * time.Second)
	}
	r.wantTimeLag(jobsGroup, 9*time.Second)
	got := c.want(3)
	c.nack(&got[0], protocol.NackRetryLater)
	for i, want := range []time.Duration{6 * time.Second, 3 * time.Second} {
		r.settle(0)
		r.wantTimeLag(jobsGroup, want)
		c.ack(&got[i+1], 0)
	}
	r.settle(0)
	r.wantTimeLag(jobsGroup, 0)
	r.settle(61 * time.Second)
	r.wantTimeLag(jobsGroup, 70*time.Second)
}

func TestLag_IgnoresWhatTheGroupWillNotReceive(t *testing.T) {
	wanted := func(r *onceRig) { r.publishWithHeader(wal.Record{}, batch.TagHeader, "b", "a") }
	for name, c := range map[string]struct {
		tags    []string
		publish func(*onceRig)
	}{
		"other tags": {[]string{"a"}, func(r *onceRig) { r.publishWithHeader(wal.Record{}, batch.TagHeader, "b", "c") }},
		"not due":    {nil, func(r *onceRig) { r.publishDelayed(0, "later", time.Hour) }},
		"redriven for another": {nil, func(r *onceRig) {
			r.publishDelayed(0, "keeps the cursor from skipping on arrival", time.Hour)
			r.publishWithHeader(wal.Record{Flags: wal.FlagRedriven}, batch.GroupHeader, "another")
		}},
		"cancelled": {nil, func(r *onceRig) {
			r.publishN(0, 1, 1)
			r.settle(lagSweepInterval)
			r.cancel("", 1, nil)
		}},
		"purged": {nil, func(r *onceRig) {
			r.publishN(0, 1, 1)
			r.settle(lagSweepInterval)
			r.purgeBefore(2)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			r := newOnceRig(t, metadata.GroupSettings{Tags: c.tags})
			c.publish(r)
			r.settle(time.Minute)
			r.wantTimeLag(jobsGroup, 0)
			wanted(r)
			r.settle(10 * time.Second)
			r.wantTimeLag(jobsGroup, 10*time.Second)
			r.restart()
			r.passTime(time.Second)
			r.wantTimeLag(jobsGroup, 11*time.Second)
		})
	}
}

func TestLag_FollowsNewTagsAndAMaximumAge(t *testing.T) {
	r := newJobsRig(t, 1, metadata.GroupSettings{Tags: []string{"a"}})
	r.publishWithHeader(wal.Record{}, batch.TagHeader, "b")
	r.settle(time.Minute)
	r.wantTimeLag(jobsGroup, 0)
	r.reconfigure(metadata.GroupSettings{Tags: []string{"b"}})
	r.wantTimeLag(jobsGroup, time.Minute)
	r.reconfigure(metadata.GroupSettings{MaxAge: 10 * time.Second})
	r.wantTimeLag(jobsGroup, 10*time.Second)
	r.passTime(2 * time.Second)
	r.wantTimeLag(jobsGroup, 0)
}

func TestLag_OnDiskIsUnknownUntilItIsRead(t *testing.T) {
	r := newRig(t, 1, nil)
	r.publishN(0, 3, 1)
	r.settle(time.Minute)
	r.restart()
	r.store.err = errors.New("input/output error")
	r.passTime(time.Second)
	r.wantTimeLag(rigGroup, unknownLag)
	r.store.err = nil
	r.passTime(lagSweepInterval)
	r.wantTimeLag(rigGroup, 66*time.Second)

	r.resetTo(protocol.Reset{To: protocol.ResetLatest, Partition: protocol.AnyPartition})
	r.settle(10 * time.Second)
	r.wantTimeLag(rigGroup, 0)
	if r.s.groups.reader(rigGroup, 0, 0).lagSample != nil || r.d.lagSampler.nextDeadline() != 0 {
		t.Error("a group that has caught up still has a sample or a timer")
	}
	r.resetTo(protocol.Reset{To: protocol.ResetEarliest, Partition: protocol.AnyPartition})
	r.wantTimeLag(rigGroup, unknownLag)
	r.passTime(time.Second)
	r.wantTimeLag(rigGroup, 77*time.Second)
}

func TestLag_AnUnwantedJobDoesNotHideTheOthersInItsSpan(t *testing.T) {
	const reminders = 1100
	for _, first := range []string{"cancelled", "other tag", "wanted"} {
		t.Run(first, func(t *testing.T) {
			r := newOnceRig(t, metadata.GroupSettings{Shared: true, Tags: []string{"a"}})
			publish := func(delay time.Duration, tag string) {
				r.publishWithHeader(wal.Record{DelayMs: uint32(delay.Milliseconds())}, batch.TagHeader, tag)
			}
			r.workers(1, 1)
			for range reminders {
				publish(24*time.Hour, "a")
			}
			publish(2*time.Minute, map[bool]string{false: "a", true: "b"}[first == "other tag"])
			for range 9 {
				publish(3*time.Minute, "a")
			}
			r.settle(time.Second)
			if span, _ := r.jobsCursor().DueSpan(0); span.Sequence(span.Next) != reminders+1 {
				t.Fatalf("the jobs are not in the span %+v: %+v", span, r.jobsCursor().Stats())
			}
			seq, age := uint64(reminders+2), 71*time.Second
			switch first {
			case "cancelled":
				r.cancel("", reminders+1, nil)
			case "wanted":
				seq, age = seq-1, age+time.Minute
			}
			r.reconfigure(metadata.GroupSettings{Shared: true, Tags: []string{"a"}, Paused: true})
			r.settle(4 * time.Minute)
			r.wantOldestDue(seq, age, false)
			r.wantTimeLag(jobsGroup, age)
		})
	}
}

func TestLag_ManyGroupsShareALimitOnReadsAndReadOnce(t *testing.T) {
	const groups, readsPerSecond = 500, pacedBytesPerSecond / pacedReadBytes
	r := newRig(t, 1, nil)
	for id := uint16(rigGroup + 1); id <= groups; id++ {
		r.publishN(0, 1, pacedReadBytes/2) // a read returns only one
		r.settle(time.Second)
		r.addGroup(id, protocol.StartLatest)
	}
	r.publishN(0, 1, 1)
	r.restart()
	for second := 1; second <= 20; second++ {
		r.passTime(time.Second)
		if limit := min((second+1)*readsPerSecond, groups); r.store.done > limit {
			t.Fatalf("%d reads in %d s, want at most %d", r.store.done, second, limit)
		}
	}
	for id := uint16(rigGroup); id <= groups; id++ {
		r.wantTimeLag(id, time.Duration(20+groups-id)*time.Second)
	}
}

// ages is a tableReader that asks for the next message at every position.
func (r *sourceRig) ages() func() []wal.Sequence {
	req := &ageRequest{ctx: r.t.Context(), ages: make([]stat.MessageAge, tableLast), done: make(chan struct{}, 1)}
	for i := range tableLast {
		req.positions = append(req.positions, Position{Topic: rigTopic, Sequence: uint64(i + 1)})
		req.indexesLeft = append(req.indexesLeft, i)
	}
	r.d.ageFinder.add(req)
	return func() (found []wal.Sequence) {
		for _, age := range req.ages {
			if age.Found {
				found = append(found, wal.Sequence(age.Sequence))
			}
		}
		return slices.Compact(found)
	}
}

func TestLag_FindsTheOldestMessageInEverySource(t *testing.T) {
	for trim, want := range map[string]ledger.Sequence{noTrim: 1, toNothing: lastAborted + 1, toTimers: 2, toSurvivors: 2} {
		t.Run(trim, func(t *testing.T) {
			r := newSourceRig(t, pagedAborts)
			r.rig.settle(lagSweepInterval) // the trim outdates this sample
			commit := r.prepareTrim(trim)
			r.d.tailBudgetBytes = 0
			r.d.onRoundsWritten(r.journal.number)
			commit()
			r.passTime(2 * lagSweepInterval)
			if s := r.s.groups.reader(rigGroup, 0, 0).lagSample; s == nil || s.oldest.seq != want {
				t.Errorf("got %+v, want message %d", s, want)
			}
		})
	}
}
