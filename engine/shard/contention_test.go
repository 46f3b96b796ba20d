package shard

import (
	"testing"
	"time"
)

func TestContention_IsHighOnlyIfShardsDelayEachOther(t *testing.T) {
	const us = time.Microsecond
	for _, c := range []struct {
		name         string
		shards       int
		takes, gap   time.Duration
		inline, want bool
	}{
		{"queued for one thread", 8, 500 * us, 5 * us, true, true},
		{"queued on a faster disk", 8, 100 * us, 5 * us, true, true},
		{"overlapping on their own threads", 8, 500 * us, -100 * us, false, true},
		{"in turn on their own threads", 8, 500 * us, 5 * us, false, false},
		{"one waiting publisher", 8, 500 * us, 60 * us, true, false},
		{"writes that cost less than a wake-up", 8, 20 * us, 5 * us, true, false},
		{"one shard", 1, 500 * us, 5 * us, true, false},
	} {
		var x writeContention
		now := time.Second
		write := func(n int, gap time.Duration) {
			for i := range n {
				now += gap + c.takes
				x.recordWrite(i%c.shards, now-c.takes, now, c.inline)
			}
		}
		write(contentionWindowWriteCount, c.gap)
		if x.exceedsWakeupCost.Load() != c.want {
			t.Errorf("%s: high is %t", c.name, !c.want)
		}
		write(3*contentionWindowWriteCount, time.Millisecond)
		if x.exceedsWakeupCost.Load() {
			t.Errorf("%s: still high at low load", c.name)
		}
	}
}

func TestSocketBacklog_LastsWhileRoundsShareWrites(t *testing.T) {
	var b followerBacklogDetector
	for i := range 10 * waitCountToSuspendInline {
		b.addInlineWrite(i%waitCountToSuspendInline != 0)
	}
	b.addShardThreadWrite(true)
	if b.inlineSuspended() {
		t.Fatal("short bursts count as a backlog")
	}
	b.addInlineWrite(true)
	for i := range 10 * writeCountToResumeInline {
		b.addShardThreadWrite(i%writeCountToResumeInline == 0)
		if !b.inlineSuspended() {
			t.Fatalf("no backlog at write %d", i)
		}
	}
	b.addShardThreadWrite(false)
	if b.inlineSuspended() {
		t.Error("the backlog does not end")
	}
}
