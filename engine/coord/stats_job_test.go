package coord

import (
	"context"
	"fmt"
	"math"
	"reflect"
	"testing"

	"github.com/mortarmq/mortarmq/protocol"
)

// build collects statistics in one slice.
func (b *statsBuilder) build(q Query) (s *Stats) {
	j := statsJob{ctx: context.Background(), query: q, builder: b, done: func(result *Stats) { s = result }}
	j.runSlice(math.MaxInt)
	return s
}

const (
	manyPartitions = 1000
	manyGroups     = 50
	manyCursors    = manyPartitions * manyGroups // over three slices
)

// withManyCursors returns a leader with the topic "t" and its groups "g0", "g1" and so on.
func withManyCursors(t *testing.T) (*bench, *stubClient) {
	b, c := withTopic(t, manyPartitions)
	b.enableFeatures()
	b.deliver()
	for i := range manyGroups {
		b.want("a group", b.do(c, declareGroup("t", fmt.Sprint("g", i), "", 0)), "OK")
	}
	b.publish(1, 3)
	return b, c
}

// standbyOf returns a follower that has replayed what b has committed.
func standbyOf(b *bench) *Coordinator {
	c := New(Options{NodeID: 2, Standby: true}, &stubLog{}, &stubStore{}, func(uint16, uint16) int { return 0 }, 1)
	for i := range b.records {
		if err := c.ReplayMetadata(&b.records[i]); err != nil {
			b.t.Fatal(err)
		}
	}
	for i := range b.ledger {
		if err := c.ReplayLedger(0, &b.ledger[i]); err != nil {
			b.t.Fatal(err)
		}
	}
	c.SetBounds(1, 0, 1, 3)
	c.Begin()
	return c
}

// startStats queues a request for statistics, and returns where its result will be.
func startStats(ctx context.Context, c *Coordinator, q Query) **Stats {
	result := new(*Stats)
	c.statsScheduler.submit(&statsJob{ctx: ctx, query: q, done: func(s *Stats) { *result = s }})
	return result
}

func TestStats_ALargeRequestLetsOtherWorkThrough(t *testing.T) {
	b, _ := withManyCursors(t)
	for _, c := range []*Coordinator{b.c, standbyOf(b)} {
		large := startStats(t.Context(), c, Everything)
		c.runCoordinatorTurn()
		small := startStats(t.Context(), c, Query{Groups: true, Topic: "t", Group: "g7"})
		c.runCoordinatorTurn()
		if *large != nil || *small == nil || c.loops.Paused() {
			t.Fatalf("after two turns: large %t, small %t, paused %t", *large != nil, *small != nil, c.loops.Paused())
		}
		c.runTurn()
		want := c.statsBuilder.build(Everything)
		if !reflect.DeepEqual(*large, want) || len(want.Groups) != manyGroups || want.Topics[0].Parts[0].Depth != 3 {
			t.Errorf("the slices give another result than one pass, or not %d groups with a backlog of 3", manyGroups)
		}
	}
}

func TestStats_ChangesBetweenSlicesLeaveAMatchingResult(t *testing.T) {
	b, c := withManyCursors(t)
	var got *Stats
	j := statsJob{ctx: t.Context(), query: Everything, builder: b.c.statsBuilder, done: func(s *Stats) { got = s }}
	j.runSlice(statsSliceCost)
	for _, name := range []string{"g0", fmt.Sprint("g", manyGroups-1)} { // one is collected already
		b.want("a deletion", b.do(c, declareGroup("t", name, "", protocol.DeclareFlagDelete)), "OK")
	}
	b.want("growth", b.do(c, declare("t", manyPartitions+1, protocol.DeclareFlagGrow)), "OK")
	j.runSlice(math.MaxInt)
	if len(got.Groups) != manyGroups-2 || len(got.Topics[0].Parts) != manyPartitions+1 {
		t.Fatalf("%d groups, %d partitions", len(got.Groups), len(got.Topics[0].Parts))
	}
	for _, g := range got.Groups {
		if len(g.Parts) != manyPartitions+1 {
			t.Errorf("group %q has %d partitions", g.Name, len(g.Parts))
		}
	}
}

func TestCoordinator_DoesNoWorkThatNobodyAwaits(t *testing.T) {
	b, _ := withManyCursors(t)
	ctx, cancel := context.WithCancel(t.Context())
	stats := startStats(ctx, b.c, Everything)
	b.c.runCoordinatorTurn()
	var snapshotErr error
	b.c.SnapshotContext(ctx, 0, func(_ Snapshots, err error) { snapshotErr = err })
	cancel()
	b.c.runTurn()
	if *stats != nil || len(b.c.statsScheduler.unfinished) > 0 || snapshotErr == nil {
		t.Errorf("statistics were collected: %t; the snapshot's error is %v", *stats != nil, snapshotErr)
	}
}

func TestCoordinator_WalksThroughAllCursorsShowProgress(t *testing.T) {
	b, client := withManyCursors(t)
	standby := standbyOf(b)
	for _, work := range []struct {
		name  string
		c     *Coordinator
		start func(c *Coordinator)
	}{
		{"a follower's statistics", standby, func(c *Coordinator) { startStats(t.Context(), c, Everything) }},
		{"taking the lead", standby, func(c *Coordinator) { c.Lead(2, func(error) {}) }},
		{"a leader's statistics", b.c, func(c *Coordinator) { startStats(t.Context(), c, Everything) }},
		{"a catch-up's snapshot", b.c, func(c *Coordinator) { c.Snapshot(0, func(Snapshots, error) {}) }},
		{"a backup's cut", b.c, func(c *Coordinator) { c.Cut(func(*Cut, error) {}) }},
		{"sampling waits", b.c, func(c *Coordinator) { c.pauser.ensurePaused().SampleWaits() }},
		{"deleting the topic", b.c, func(*Coordinator) { b.do(client, declare("t", 0, protocol.DeclareFlagDelete)) }},
	} {
		before := work.c.loops.CoordinatorPulse.Beats()
		work.start(work.c)
		work.c.runTurn()
		if beats := work.c.loops.CoordinatorPulse.Beats() - before; beats < manyCursors {
			t.Errorf("%s: %d beats for %d cursors", work.name, beats, manyCursors)
		}
	}
}

func TestCoordinator_LongWorkNeverRunsOnABorrowedThread(t *testing.T) {
	b, c := withTopic(t, 1)
	b.c.runGoroutineAsleep = true
	stats := startStats(t.Context(), b.c, Everything)
	b.c.Lend()
	if *stats != nil {
		t.Fatal("statistics were collected inline")
	}
	b.c.runTurn()
	op, payload, _, _ := protocol.ParseFrameV2(declare("t", 0, protocol.DeclareFlagLookup))
	b.c.Submit(c.request(op, payload))
	b.c.Lend()
	b.want("a request after it runs inline", c.answers[c.next], "OK DECLARE")
}
