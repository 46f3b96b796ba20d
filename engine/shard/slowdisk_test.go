package shard

import (
	"testing"
	"time"
)

func TestSlowDisk_RecoversEarlyOnlyFromAnIsolatedStall(t *testing.T) {
	var d slowDiskDetector
	now := time.Second
	write := func(what string, n int, takes time.Duration, want bool) {
		t.Helper()
		for range n {
			now += takes
			d.recordWrite(now-takes, now)
		}
		if d.isSlow.Load() != want {
			t.Fatalf("%s: slow is %t", what, !want)
		}
	}
	write("at the threshold", 3, slowFlushThreshold, false)
	write("a stall", 1, 2*slowFlushThreshold, true)
	now -= slowFlushThreshold
	write("the same stall in another shard", 1, 2*slowFlushThreshold, true)
	write("some fast writes", fastWriteCountToRecover-1, time.Millisecond, true)
	write("enough of them", 1, time.Millisecond, false)
	write("a second stall", 1, 2*slowFlushThreshold, true)
	write("many fast writes", int(slowDiskRecoveryDelay/time.Millisecond)-1, time.Millisecond, true)
	write("for long enough", 1, time.Millisecond, false)
}
