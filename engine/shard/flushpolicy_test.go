package shard

import (
	"slices"
	"testing"
	"time"

	"github.com/mortarmq/mortarmq/wal"
)

// Each detector has a workload that only it notices, and none reacts to a healthy one.
func TestFlushPolicy_NamesTheReasonForEachWorkload(t *testing.T) {
	const us, ms = time.Microsecond, time.Millisecond
	for _, c := range []struct {
		name                  string
		shardCount            int
		follows               bool
		takes, lastTakes, gap time.Duration
		want                  flushReason
	}{
		{"a light load", 4, true, 100 * us, 100 * us, ms, flushInline},
		{"one busy shard", 1, false, 500 * us, 500 * us, us, flushInline},
		{"one slower write", 1, false, 100 * us, slowFlushThreshold, ms, flushInline},
		{"one stall", 1, false, 100 * us, time.Minute, ms, flushStalledDisk},
		{"a network disk", 1, false, 2 * ms, 2 * ms, ms, flushSlowWrites},
		{"shards that queue for one thread", 4, false, 500 * us, 500 * us, us, flushContention},
		{"a follower that is slower than its leader", 1, true, 500 * us, 500 * us, us, flushFollowerBacklog},
	} {
		p := flushPolicy{slowDisk: new(slowDiskDetector), contention: new(writeContention)}
		now := time.Second
		for i, takes := range append(slices.Repeat([]time.Duration{c.takes}, 20), c.lastTakes) {
			p.shard = i % c.shardCount
			now += c.gap + takes
			p.recordWrite(now-takes, now, true, false)
			p.recordInlineTurn(now-takes, now, now, c.follows)
		}
		for conditions, want := range map[flushConditions]flushReason{
			{hasWrite: true}: c.want,
			{hasWrite: true, leads: true, unawaited: true}:   flushLeader,
			{hasWrite: true, leads: true}:                    flushLeader,
			{recovering: true}:                               flushRecovering,
			{streaming: true}:                                flushStreaming,
			{gatheredBytes: wal.DefaultInlineRoundBytes + 1}: flushLarge,
		} {
			conditions.now = now
			if got := p.decide(conditions); got != want {
				t.Errorf("%s, %+v: got %v, want %v", c.name, conditions, got, want)
			}
		}
		if paused := now < p.pausedUntil; paused != (c.want == flushSlowWrites) {
			t.Errorf("%s: paused for slow writes is %t", c.name, paused)
		}
	}
}
