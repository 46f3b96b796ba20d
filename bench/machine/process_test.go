package machine

import (
	"os"
	"testing"
	"time"
)

func TestThreadTimes_FindTheBusiestSinceAReading(t *testing.T) {
	before := ThreadTimes{"idle": time.Hour, "shard": time.Second, "ended": time.Minute}
	after := ThreadTimes{"idle": time.Hour, "shard": 4 * time.Second, "new": 2 * time.Second}
	if got := after.BusiestSince(before); got != 3*time.Second {
		t.Errorf("the busiest thread ran for %v, want 3s", got)
	}
	if got := ReadThreadTimes([]int{os.Getpid()}).BusiestSince(nil); got <= 0 {
		t.Errorf("this process's busiest thread has run for %v", got)
	}
}

func TestReadings_OfThisMachineAreUnderstood(t *testing.T) {
	busy, idle, stolen, err := Times()
	if err != nil || busy <= 0 || idle < 0 || stolen < 0 {
		t.Errorf("busy %v, idle %v, stolen %v, %v", busy, idle, stolen, err)
	}
	if _, _, err := Switches(os.Getpid()); err != nil {
		t.Error(err)
	}
	if free, err := FreeBytes(t.TempDir()); err != nil || free <= 0 {
		t.Errorf("%d bytes free, %v", free, err)
	}
}
