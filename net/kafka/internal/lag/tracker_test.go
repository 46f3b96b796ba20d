package lag

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/mortarmq/mortarmq/engine/port"
	"github.com/mortarmq/mortarmq/internal/ctxtime"
	"github.com/mortarmq/mortarmq/internal/stat"
)

const (
	unknown = time.Duration(-1)
	end     = 100
)

// rig has a partition with one message for each of the seconds before its start.
type rig struct {
	t            *testing.T
	tracker      Tracker
	start        time.Time
	topic        port.Topic
	firstVisible uint64
	searchTime   time.Duration
	searched     []uint64
}

func runRig(t *testing.T, test func(*rig)) {
	synctest.Test(t, func(t *testing.T) { test(&rig{t: t, start: time.Now()}) })
}

func (r *rig) findAges(ctx context.Context, replicaGroup string, at []stat.LogPosition) ([]stat.MessageAge, error) {
	switch replicaGroup {
	case "old":
		return nil, nil
	case "hung":
		return nil, ctxtime.Sleep(ctx, time.Hour)
	}
	err := ctxtime.Sleep(ctx, r.searchTime)
	r.searched = append(r.searched, at[0].Sequence)
	seq := max(at[0].Sequence, r.firstVisible)
	if seq > end {
		return []stat.MessageAge{{Sequence: seq, AtEnd: true}}, err
	}
	age := time.Since(r.start) + time.Duration(end+1-seq)*time.Second
	return []stat.MessageAge{{Sequence: seq, Found: true, AgeMs: age.Milliseconds()}}, err
}

func (r *rig) want(replicaGroup string, committed int64, want time.Duration) {
	r.t.Helper()
	p := stat.KafkaPartition{Committed: committed, End: end, Lag: uint64(end - committed), ReplicaGroup: replicaGroup}
	read := stat.KafkaTopic{Partitions: []stat.KafkaPartition{p}, Unreachable: []stat.Unreachable{{ReplicaGroup: "down"}}}
	began := time.Now()
	r.tracker.Fill(r.t.Context(), []stat.KafkaGroup{{Topics: []stat.KafkaTopic{read}}}, Source{
		Context: r.t.Context(), Now: time.Now(), FindAges: r.findAges,
		Topic: func(string) (*port.Topic, bool) { return &r.topic, true },
	})
	got := unknown
	if ms := read.LagMs(); ms != nil {
		got = (time.Duration(*ms) * time.Millisecond).Truncate(time.Second)
	}
	if took := time.Since(began); got != want || took > refreshWait {
		r.t.Fatalf("at offset %d: got %v after %v, want %v", committed, got, took, want)
	}
}

func TestTracker_SearchesOncePerPosition(t *testing.T) {
	runRig(t, func(r *rig) {
		r.want("", 0, 100*time.Second)
		time.Sleep(100 * time.Second)
		r.want("", 0, 200*time.Second)
		r.want("", 90, 110*time.Second)
		r.want("", end, 0)
		if len(r.searched) != 2 || len(r.tracker.samples) != 0 {
			r.t.Errorf("searched at %v, and kept %v", r.searched, r.tracker.samples)
		}
	})
}

func TestTracker_ASlowSearchDoesNotDelayStatistics(t *testing.T) {
	runRig(t, func(r *rig) {
		r.searchTime = 5 * time.Second
		r.want("", 10, unknown)
		time.Sleep(10 * time.Second)
		r.want("", 10, 100*time.Second)
		r.want("", 50, 95*time.Second) // as of the sample
		r.want("", 0, unknown)         // after a reset, the sample would be too low
		time.Sleep(10 * time.Second)
		r.want("", 50, 70*time.Second)
	})
}

func TestTracker_NoticesThatAMessageIsGone(t *testing.T) {
	runRig(t, func(r *rig) {
		r.want("second", 0, 100*time.Second)
		r.firstVisible = end + 1
		for range 2 {
			time.Sleep(shortSampleLifetime)
			r.want("second", 0, 0)
		}
		if r.searched[2] != end+1 {
			r.t.Errorf("searched at %v", r.searched)
		}
		r.topic.Incarnation, r.start, r.firstVisible = 1, time.Now(), 0
		r.want("second", 0, 100*time.Second)
	})
}

func TestTracker_AReplicaGroupWithoutResultsAffectsNoOther(t *testing.T) {
	runRig(t, func(r *rig) {
		r.want("old", 0, unknown)
		r.want("hung", 0, unknown)
		r.want("down", end, unknown)
		r.want("", 0, 100*time.Second)
	})
}
