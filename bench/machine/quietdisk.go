package machine

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

const (
	// A disk is quiet if it moves at most quietBytes during quietWindow, and is busy for at most quietBusy. An idle
	// broker stays below both.
	quietWindow = 200 * time.Millisecond
	quietBytes  = 1 << 20
	quietBusy   = quietWindow / 5
)

// isRemovalDir recognizes the directories that exist while mortard removes files (docs/internals/formats.md).
func isRemovalDir(name string) bool {
	return strings.HasPrefix(name, ".deleted-") || strings.HasPrefix(name, ".trash-")
}

// diskState is the state of the disk of a run.
type diskState struct {
	// movedBytes were read, written or discarded, and busy is the time with requests in flight. Both only grow.
	movedBytes int64
	busy       time.Duration
	// removing says that a broker still has files of a deleted topic.
	removing bool
}

func (s diskState) quietSince(before diskState) bool {
	return !before.removing && !s.removing &&
		s.movedBytes-before.movedBytes <= quietBytes && s.busy-before.busy <= quietBusy
}

// DiskGate delays the turns of a latency row until the disk has finished earlier work. Freeing and discarding the
// blocks of a large topic can stall every writer for hundreds of milliseconds.
type DiskGate struct {
	flush func() error
	read  func() (diskState, error)
	now   func() time.Time
	sleep func(time.Duration)
	// limit bounds a wait. One below quietWindow turns the gate off.
	limit time.Duration
}

// NewDiskGate returns a gate for the disk that holds dir, below which all brokers have their data.
func NewDiskGate(dir string, limit time.Duration) *DiskGate {
	return &DiskGate{
		flush: func() error { return FlushFileSystem(dir) },
		read:  func() (diskState, error) { return readDiskState(dir) },
		now:   time.Now,
		sleep: time.Sleep,
		limit: limit,
	}
}

// Await waits until the disk is quiet, and reports whether it is still busy at the limit. After that has happened,
// later calls look only once, so that a disk which other programs use prolongs a row by one limit and not by many.
func (g *DiskGate) Await(ctx context.Context) (busy bool, err error) {
	if g.limit < quietWindow {
		return false, nil
	}
	for deadline := g.now().Add(g.limit); g.now().Before(deadline); {
		// A file system may discard freed blocks only when it commits their removal.
		if err := g.flush(); err != nil {
			return false, err
		}
		quiet, err := g.observe()
		if err != nil || quiet {
			return false, err
		}
		if err := ctx.Err(); err != nil {
			return false, err
		}
	}
	g.limit = quietWindow
	return true, nil
}

// observe watches the disk for one window.
func (g *DiskGate) observe() (quiet bool, err error) {
	before, err := g.read()
	if err != nil {
		return false, err
	}
	g.sleep(quietWindow)
	after, err := g.read()
	return after.quietSince(before), err
}

// readDiskState leaves the counters at 0 if dir is not on one block device, as on tmpfs or an overlay.
func readDiskState(dir string) (s diskState, err error) {
	s, err = readDeviceState(blockDevice(dir))
	if err != nil {
		return s, err
	}
	err = filepath.WalkDir(dir, func(_ string, entry fs.DirEntry, err error) error {
		if err == nil && entry.IsDir() && isRemovalDir(entry.Name()) { // a file may vanish meanwhile
			s.removing = true
			return fs.SkipAll
		}
		return nil
	})
	return s, err
}

// readDeviceState returns the counters of a block device, which are 0 if it has no name.
func readDeviceState(device string) (s diskState, err error) {
	if device == "" {
		return s, nil
	}
	path := filepath.Join("/sys/class/block", device, "stat")
	text, err := os.ReadFile(path)
	if err != nil {
		return s, err
	}
	s, err = parseDiskStat(string(text))
	if err != nil {
		return s, fmt.Errorf("parse %s: %w", path, err)
	}
	return s, nil
}

// parseDiskStat reads the statistics of a block device (the kernel's Documentation/block/stat.rst).
func parseDiskStat(text string) (s diskState, err error) {
	const readSectors, writtenSectors, busyMillis, discardedSectors, sectorBytes = 2, 6, 9, 13, 512
	for i, field := range strings.Fields(text) {
		n, err := strconv.ParseInt(field, 10, 64)
		if err != nil {
			return s, err
		}
		switch i {
		case readSectors, writtenSectors, discardedSectors:
			s.movedBytes += n * sectorBytes
		case busyMillis:
			s.busy = time.Duration(n) * time.Millisecond
		}
	}
	return s, nil
}
