package bench

import (
	"os"
	"testing"
	"time"
)

func TestThreadTimes_FindTheBusiestSinceAReading(t *testing.T) {
	before := threadTimes{"idle": time.Hour, "shard": time.Second, "ended": time.Minute}
	after := threadTimes{"idle": time.Hour, "shard": 4 * time.Second, "new": 2 * time.Second}
	if got := after.busiestSince(before); got != 3*time.Second {
		t.Errorf("the busiest thread ran for %v, want 3s", got)
	}
	if got := readThreadTimes([]int{os.Getpid()}).busiestSince(nil); got <= 0 {
		t.Errorf("this process's busiest thread has run for %v", got)
	}
}

func TestReadings_OfThisMachineAreUnderstood(t *testing.T) {
	busy, idle, stolen, err := machineTimes()
	if err != nil || busy <= 0 || idle < 0 || stolen < 0 {
		t.Errorf("busy %v, idle %v, stolen %v, %v", busy, idle, stolen, err)
	}
	if _, _, err := switches(os.Getpid()); err != nil {
		t.Error(err)
	}
	if free, err := freeBytes(t.TempDir()); err != nil || free <= 0 {
		t.Errorf("%d bytes free, %v", free, err)
	}
}
