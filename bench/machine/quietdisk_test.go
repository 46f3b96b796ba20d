package machine

import (
	"os"
	"path/filepath"
	"testing"
	"time"
)

// simulatedGate returns a gate with a limit of ten windows, whose disk is a function of the simulated time.
func simulatedGate(disk func(elapsed time.Duration) diskState) (*DiskGate, *time.Duration) {
	elapsed := new(time.Duration)
	return &DiskGate{
		flush: func() error { return nil },
		read:  func() (diskState, error) { return disk(*elapsed), nil },
		now:   func() time.Time { return time.Time{}.Add(*elapsed) },
		sleep: func(d time.Duration) { *elapsed += d },
		limit: 10 * quietWindow,
	}, elapsed
}

func TestDiskGate_WaitsUntilEarlierWorkHasEnded(t *testing.T) {
	const work = 3 * quietWindow
	for name, disk := range map[string]func(time.Duration) diskState{
		"writes":        func(at time.Duration) diskState { return diskState{movedBytes: int64(min(at, work))} },
		"slow requests": func(at time.Duration) diskState { return diskState{busy: min(at, work)} },
		"deleted files": func(at time.Duration) diskState { return diskState{removing: at < work} },
	} {
		gate, elapsed := simulatedGate(disk)
		if busy, err := gate.Await(t.Context()); busy || err != nil || *elapsed != work+quietWindow {
			t.Errorf("%s: busy is %v after %v: %v", name, busy, *elapsed, err)
		}
	}
}

func TestDiskGate_ReachesItsLimitOnlyOnce(t *testing.T) {
	gate, elapsed := simulatedGate(func(at time.Duration) diskState { return diskState{busy: at} })
	for _, want := range []time.Duration{10 * quietWindow, 11 * quietWindow} {
		if busy, err := gate.Await(t.Context()); !busy || err != nil || *elapsed != want {
			t.Errorf("busy is %v after %v, want true after %v: %v", busy, *elapsed, want, err)
		}
	}
}

func TestParseDiskStat_CountsReadsWritesAndDiscards(t *testing.T) {
	got, err := parseDiskStat("  9 9 1 9  9 9 2 9  0 70 9  9 9 4 9  9 9\n")
	if want := (diskState{movedBytes: 7 * 512, busy: 70 * time.Millisecond}); got != want || err != nil {
		t.Errorf("got %+v and %v, want %+v", got, err, want)
	}
}

func TestReadDiskState_FindsUnfinishedRemovals(t *testing.T) {
	for name, want := range map[string]bool{"bench1": false, ".trash-0": true, ".deleted-7-0-1": true} {
		dir := t.TempDir()
		if err := os.MkdirAll(filepath.Join(dir, "topics", name), 0o750); err != nil {
			t.Fatal(err)
		}
		if s, err := readDiskState(dir); err != nil || s.removing != want {
			t.Errorf("with %s: got %+v and %v", name, s, err)
		}
	}
}
